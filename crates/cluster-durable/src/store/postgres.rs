//! PostgreSQL. Each call is one unnamed statement in one round trip, so it also passes a pooler in transaction mode.
//! The statements' bodies are in `postgres/schema.sql`.

mod connector;
mod url;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::pool::in_words;
use deadpool_postgres::tokio_postgres::types::{FromSql, ToSql, Type};
use deadpool_postgres::tokio_postgres::{self, CancelToken, Row};
use deadpool_postgres::{Manager, ManagerConfig, Object, Pool, PoolError, QueueMode};
use tokio::time::timeout;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{Bytes, Commit, Group, Head, Lookup, Message, Position, Store, async_trait, check_format};
use crate::lock;
use connector::Connector;
use url::Url;

/// One each for commits, reads, messages and expiry.
const CONNECTIONS: usize = 4;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

const CANCEL_TIMEOUT: Duration = Duration::from_millis(500);

struct Postgres {
    pool: Pool,
    /// Begins each error.
    name: String,
    tls: MakeRustlsConnect,
    /// The statements of dropped calls. The server does not notice a closed connection while one waits for a standby.
    abandoned: Mutex<Vec<CancelToken>>,
}

/// Closes its connection unless it is taken out. After a call that failed or was dropped, the next would wait behind it.
struct InUse<'a> {
    store: &'a Postgres,
    connection: Option<Object>,
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            lock(&self.store.abandoned).push(Object::take(connection).cancel_token());
        }
    }
}

/// The arguments of a statement, with their types.
#[derive(Default)]
struct Arguments<'a>(Vec<(Box<dyn ToSql + Send + Sync + 'a>, Type)>);

impl<'a> Arguments<'a> {
    fn with(mut self, value: impl ToSql + Send + Sync + 'a, kind: Type) -> Self {
        self.0.push((Box::new(value), kind));
        self
    }

    fn of(group: Group) -> Self {
        Self::default().int(group.id)
    }

    fn int(self, value: u32) -> Self {
        self.with(value as i32, Type::INT4)
    }

    fn bigint(self, value: u64) -> Self {
        self.with(value as i64, Type::INT8)
    }

    fn ints(self, values: impl Iterator<Item = u32>) -> Self {
        self.with(Vec::from_iter(values.map(|value| value as i32)), Type::INT4_ARRAY)
    }

    fn bigints(self, values: impl Iterator<Item = u64>) -> Self {
        self.with(Vec::from_iter(values.map(|value| value as i64)), Type::INT8_ARRAY)
    }

    fn byteas(self, values: impl Iterator<Item = impl Into<Option<&'a [u8]>>>) -> Self {
        self.with(Vec::from_iter(values.map(Into::into)), Type::BYTEA_ARRAY)
    }
}

pub(super) async fn connect(url: &str) -> io::Result<Arc<dyn Store>> {
    let url = Url::parse(url).map_err(|why| io::Error::other(format!("the URL of PostgreSQL is wrong: {why}")))?;
    let tls = MakeRustlsConnect::new(url.tls().map_err(io::Error::other)?);
    let connector = Connector { servers: url.servers.clone(), tls: tls.clone() };
    let manager = Manager::from_connect(tokio_postgres::Config::new(), connector, ManagerConfig::default());
    // The server process that was used last is still in the processor's caches.
    let pool = Pool::builder(manager).max_size(CONNECTIONS).queue_mode(QueueMode::Lifo).build();
    let name = format!("PostgreSQL at {}", url.hosts());
    let store = Postgres { pool: pool.map_err(io::Error::other)?, name, tls, abandoned: Mutex::default() };
    let problem = match timeout(CONNECT_TIMEOUT, store.create_tables()).await {
        Ok(Ok(())) => return Ok(Arc::new(store)),
        Ok(Err(error)) => error.to_string(),
        Err(_elapsed) => format!("no answer within {CONNECT_TIMEOUT:?}"),
    };
    let advice = if problem.contains("TLS") { "; see sslrootcert and sslmode in the URL" } else { "" };
    Err(io::Error::other(format!("{}: {problem}{advice}", store.name)))
}

/// Without the server's details, which can hold the values of a row.
fn describe(error: tokio_postgres::Error) -> io::Error {
    match error.as_db_error() {
        Some(refusal) => io::Error::other(refusal.message().to_owned()),
        None => io::Error::other(in_words(&error)),
    }
}

fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> io::Result<T> {
    row.try_get(name).map_err(describe)
}

fn heads(numbers: &[i64]) -> Vec<Head> {
    let head = |[token, sequence, clock]: [u64; 3]| Head { token, sequence, clock };
    numbers.as_chunks().0.iter().map(|three| head(three.map(|number| number as u64))).collect()
}

/// The rows of one kind in all commits, each with the index of its commit, counted from 1.
fn rows<'a, I: IntoIterator>(commits: &'a [Arc<Commit>], of: impl Fn(&'a Commit) -> I) -> (Vec<u32>, Vec<I::Item>) {
    (1..).zip(commits).flat_map(|(index, commit)| of(commit).into_iter().map(move |row| (index, row))).unzip()
}

fn commit_arguments(group: Group, commits: &[Arc<Commit>]) -> Arguments<'_> {
    let (state_of, states) = rows(commits, |commit| &commit.states);
    let (receipt_of, receipts) = rows(commits, |commit| &commit.receipts);
    let (consumed_of, consumed) = rows(commits, |commit| &commit.consumed);
    let (sent_of, sent) = rows(commits, |commit| &commit.sent);
    Arguments::of(group)
        .ints(commits.iter().map(|commit| commit.shard))
        .bigints(commits.iter().map(|commit| commit.head.token))
        .bigints(commits.iter().map(|commit| commit.expected))
        .bigints(commits.iter().map(|commit| commit.head.sequence))
        .bigints(commits.iter().map(|commit| commit.head.clock))
        .ints(state_of.into_iter())
        .byteas(states.iter().map(|(key, _)| key.as_bytes()))
        .byteas(states.iter().map(|(_, state)| state.as_deref()))
        .ints(receipt_of.into_iter())
        .bigints(receipts.iter().map(|(_, receipt)| receipt.expires))
        .byteas(receipts.iter().map(|(id, _)| &id[..]))
        .byteas(receipts.iter().map(|(_, receipt)| &receipt.body[..]))
        .ints(consumed_of.into_iter())
        .bigints(consumed.iter().map(|position| position.due))
        .byteas(consumed.iter().map(|position| &position.id[..]))
        .ints(sent_of.into_iter())
        .ints(sent.iter().map(|message| message.position.shard))
        .bigints(sent.iter().map(|message| message.position.due))
        .byteas(sent.iter().map(|message| &message.position.id[..]))
        .byteas(sent.iter().map(|message| message.key.as_bytes()))
        .ints(sent.iter().map(|message| message.failures))
        .byteas(sent.iter().map(|message| &message.body[..]))
}

fn message(row: &Row) -> io::Result<Message> {
    let position = Position {
        shard: column::<i32>(row, "shard")? as u32,
        due: column::<i64>(row, "due")? as u64,
        id: Bytes::copy_from_slice(column(row, "id")?),
    };
    Ok(Message {
        position,
        key: String::from_utf8_lossy(column(row, "key")?).into_owned(),
        failures: column::<i32>(row, "failures")? as u32,
        body: Bytes::copy_from_slice(column(row, "body")?),
    })
}

impl Postgres {
    async fn connection(&self) -> io::Result<Object> {
        let abandoned = lock(&self.abandoned).pop();
        if let Some(statement) = abandoned {
            let _ = timeout(CANCEL_TIMEOUT, statement.cancel_query(self.tls.clone())).await;
        }
        self.pool.get().await.map_err(|error| match error {
            PoolError::Backend(error) => describe(error),
            other => io::Error::other(other),
        })
    }

    async fn create_tables(&self) -> io::Result<()> {
        let connection = self.connection().await?;
        connection.batch_execute(include_str!("postgres/schema.sql")).await.map_err(describe)?;
        let row = connection.query_typed_one("SELECT version FROM durable_format", &[]).await.map_err(describe)?;
        check_format(column(&row, "version")?)
    }

    async fn query(&self, statement: &str, arguments: Arguments<'_>) -> io::Result<Vec<Row>> {
        let typed = Vec::from_iter(arguments.0.iter().map(|(value, kind)| (&**value as _, kind.clone())));
        let mut in_use = InUse { store: self, connection: None };
        let named = |error| io::Error::other(format!("{}: {error}", self.name));
        let connection = in_use.connection.insert(self.connection().await.map_err(named)?);
        let rows = connection.query_typed(statement, &typed).await.map_err(describe).map_err(named)?;
        drop(in_use.connection.take());
        Ok(rows)
    }

    async fn query_one(&self, statement: &str, arguments: Arguments<'_>) -> io::Result<Row> {
        let row = self.query(statement, arguments).await?.pop();
        row.ok_or_else(|| io::Error::other(format!("`{statement}` returned no row")))
    }
}

#[async_trait]
impl Store for Postgres {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        let arguments = Arguments::default().with(name, Type::TEXT).int(shards).bigint(origin);
        let row = self.query_one("CALL durable_open($1, $2, $3, NULL)", arguments).await?;
        Ok(Group {
            id: column::<i32>(&row, "_group")? as u32,
            shards: column::<i32>(&row, "_shards")? as u32,
            origin: column::<i64>(&row, "_origin")? as u64,
        })
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        let arguments = Arguments::of(group).int(shard).bigint(token);
        let row = self.query_one("CALL durable_fence($1, $2, $3, NULL)", arguments).await?;
        heads(&column::<Vec<i64>>(&row, "_head")?).pop().ok_or_else(|| io::Error::other("the shard has no row"))
    }

    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>> {
        let is_state = Vec::from_iter(lookups.iter().map(|lookup| matches!(lookup, Lookup::State(_))));
        let names = lookups.iter().map(|lookup| match lookup {
            Lookup::State(key) => key.as_bytes(),
            Lookup::Receipt(id) => id,
        });
        let arguments = Arguments::of(group).with(is_state, Type::BOOL_ARRAY).byteas(names);
        let row = self.query_one("SELECT durable_read($1, $2, $3) AS bodies", arguments).await?;
        let bodies: Vec<Option<&[u8]>> = column(&row, "bodies")?;
        Ok(bodies.into_iter().map(|body| body.map(Bytes::copy_from_slice)).collect())
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let statement = "CALL durable_commit($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, \
                         $17, $18, $19, $20, $21, $22, $23, '{}')";
        let row = self.query_one(statement, commit_arguments(group, commits)).await?;
        Ok(heads(&column::<Vec<i64>>(&row, "_heads")?))
    }

    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>> {
        let arguments = Arguments::of(group)
            .ints(after.iter().map(|position| position.shard))
            .bigints(after.iter().map(|position| position.due))
            .byteas(after.iter().map(|position| &position.id[..]))
            .bigint(now)
            .int(limit);
        self.query("SELECT * FROM durable_due($1, $2, $3, $4, $5, $6)", arguments).await?.iter().map(message).collect()
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let arguments = Arguments::of(group).ints(shards.iter().copied()).int(limit);
        let row = self.query_one("CALL durable_expire($1, $2, $3, NULL)", arguments).await?;
        Ok(column::<i32>(&row, "_count")? as u32)
    }
}
