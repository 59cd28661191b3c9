//! The session of the program `cluster-durable` on PostgreSQL. `store/session.rs` has each method's contract.
//!
//! All settings and prepared statements end with their transaction, so a session passes a pooler in transaction mode.
//! For the same reason it can reconnect between transactions, when the server or a pooler has ended an idle connection.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use futures_util::{TryFutureExt as _, TryStreamExt as _};
use tokio::time::timeout;
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::{ToSql, Type};

use super::connector::{Connection, Connector};
use super::errors::describe;
use super::fields::Fields;
use super::pool::ATTEMPT_TIMEOUT;
use super::progress::Progress;
use super::row_security::CHECK_EXEMPTION;
use super::schema::{self, Schema};
use super::statements;
use crate::store::migrations::NewStore;
use crate::store::sql::{Purpose, Row, Statement, Survey, Transaction, Value};
use crate::store::{StoreError, StoreErrorKind};

/// The timeout is long, because one statement counts, sorts or deletes all rows of a table.
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// A role's timeouts are meant for the service. With row security, a backup would silently lack rows. The connection
/// needs the warning that a standby may lack a commit.
const SETTINGS: &str = "SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0;
    SET LOCAL lock_timeout = 0;
    SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('transaction_timeout', true) IS NOT NULL;
    SET LOCAL row_security = off; SET LOCAL jit = off; SET LOCAL client_min_messages = warning;
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// Nodes queue behind a lock, so neither the wait for it nor a program that is stopped while it has it may last.
const LOCK_LIMITS: &str = "SET LOCAL lock_timeout = '4s'; SET LOCAL idle_in_transaction_session_timeout = '30s'";

pub(crate) struct Session {
    connector: Connector,
    /// The lock is held only to take or to replace it.
    connection: Mutex<Arc<Connection>>,
    /// When the server has started. Another one, as after a failover, may lack this session's commits.
    server_start: String,
    schema: Schema,
    name: String,
}

async fn within<T>(limit: Duration, name: &str, call: impl Future<Output = Result<T, StoreError>>) -> io::Result<T> {
    let silence = |_elapsed| Err(StoreErrorKind::Unreachable.with(format!("no answer within {limit:?}")));
    timeout(limit, call).await.unwrap_or_else(silence).map_err(|error| error.at(name).into())
}

async fn start_of_server(connection: &Connection) -> Result<String, StoreError> {
    Ok(schema::texts(&connection.client, None, "SELECT extract(epoch FROM pg_postmaster_start_time())").await?.concat())
}

pub(crate) fn has_password(url: &str) -> bool {
    let secrets = |fields: Fields| [fields.each("password"), fields.each("sslpassword")].concat();
    Fields::parse(url).map(secrets).is_ok_and(|secrets| secrets.iter().any(|secret| !secret.is_empty()))
}

impl Session {
    pub(crate) async fn open(url: &str, purpose: Purpose) -> io::Result<(Self, Survey)> {
        let (mut target, server) = super::target_of(url)?;
        let chosen = target.schema.take();
        // Two servers can have their sockets in one directory.
        let server = match &target.servers[..] {
            [only] if only.is_socket() => format!("{server}, port {}", only.port),
            _ => server,
        };
        let is_url_ambiguous = target.is_ambiguous;
        let open = async {
            let mut connector = Connector::new(target).await?;
            let connection = match connector.connect(&Progress::default()).await {
                Err(error) if purpose == Purpose::Read && error.kind() == StoreErrorKind::ReadOnly => {
                    connector.accepts_read_only = true;
                    connector.connect(&Progress::default()).await?
                }
                connected => connected?,
            };
            let client = &connection.client;
            let (schema, is_first_in_path) = match chosen {
                Some(schema) => (schema, true),
                None => schema::find_in_path(client, &server).await?,
            };
            let database = schema::texts(client, None, "SELECT current_database()").await?.concat();
            let name = format!("{server}, database {database:?}, schema {schema}");
            schema::texts(client, Some(&schema), CHECK_EXEMPTION).await?;
            let catalog = schema::catalog(client, &schema).await?;
            catalog.pending(&schema::MIGRATIONS)?;
            let is_ambiguous = is_url_ambiguous || !is_first_in_path;
            let later_migration = catalog.later_than(&schema::MIGRATIONS);
            let survey = Survey { name: name.clone(), is_ambiguous, later_migration, objects: catalog.0 };
            let server_start = start_of_server(&connection).await?;
            Ok((Self { connector, connection: Mutex::new(Arc::new(connection)), server_start, schema, name }, survey))
        };
        within(ATTEMPT_TIMEOUT, &server, open).await
    }

    fn connection(&self) -> Arc<Connection> {
        Arc::clone(&self.connection.lock())
    }

    async fn reconnect(&self) -> Result<(), StoreError> {
        let connection = self.connector.connect(&Progress::default()).await?;
        if start_of_server(&connection).await? != self.server_start {
            return Err(StoreErrorKind::Unavailable.with("it has restarted or failed over meanwhile: run this again"));
        }
        *self.connection.lock() = Arc::new(connection);
        Ok(())
    }

    async fn call<T>(&self, call: impl Future<Output = Result<T, tokio_postgres::Error>>) -> io::Result<T> {
        within(TIMEOUT, &self.name, call.map_err(describe)).await
    }

    pub(crate) async fn migrate(&self, new: NewStore) -> io::Result<()> {
        within(TIMEOUT, &self.name, schema::migrate(&self.connection().client, self.schema.clone(), &self.name, new))
            .await
    }

    pub(crate) async fn begin(&self, kind: Transaction) -> io::Result<()> {
        let isolation = if kind == Transaction::Snapshot { "REPEATABLE READ, READ ONLY" } else { "READ COMMITTED" };
        // After a `DO`, a pooler that balances reads sends the rest to the primary.
        let begin = format!("BEGIN ISOLATION LEVEL {isolation}; DO $$ BEGIN END $$");
        let begin = format!("{begin}; SET LOCAL search_path = {}; {SETTINGS}", self.schema);
        if self.execute(&begin).await.is_err() {
            within(ATTEMPT_TIMEOUT, &self.name, self.reconnect()).await?;
            self.execute(&begin).await?;
        }
        let locks = match kind {
            Transaction::Snapshot | Transaction::Write => return Ok(()),
            Transaction::LockNames => "LOCK durable_groups IN SHARE ROW EXCLUSIVE MODE",
            // A commit reads its receivers' rows before it writes its head, so the first lock must stop readers too.
            Transaction::LockCommits => "LOCK durable_groups; LOCK durable_shards IN EXCLUSIVE MODE",
        };
        let locks = format!("{LOCK_LIMITS}; {locks}");
        let advice = "run this as the owner of the tables, and while no backup or other long transaction uses them";
        let connection = self.connection();
        let locked = connection.client.batch_execute(&locks).map_err(|error| describe(error).advising(advice));
        within(TIMEOUT, &self.name, locked).await
    }

    pub(crate) async fn execute(&self, statements: &str) -> io::Result<()> {
        self.call(self.connection().client.batch_execute(statements)).await
    }

    pub(crate) async fn query(&self, statement: Statement) -> io::Result<Vec<Row>> {
        within(TIMEOUT, &self.name, statements::run(&self.connection().client, statement)).await
    }

    pub(crate) async fn stream(&self, query: &str, mut each: impl AsyncFnMut(Row) -> io::Result<()>) -> io::Result<()> {
        let connection = self.connection();
        let rows = connection.client.query_typed_raw(query, std::iter::empty::<(i32, Type)>());
        let mut rows = pin!(self.call(rows).await?);
        while let Some(row) = self.call(rows.try_next()).await? {
            each(statements::convert(&row).map_err(describe)?).await?;
        }
        Ok(())
    }

    pub(crate) async fn load(&self, table: &str, columns: &str, rows: impl Iterator<Item = Row>) -> io::Result<()> {
        let connection = self.connection();
        let client = &connection.client;
        let copy = async {
            let described = client.prepare(&format!("SELECT {columns} FROM {table}")).await?;
            let types = Vec::from_iter(described.columns().iter().map(|column| column.type_().clone()));
            let sink = client.copy_in(&format!("COPY {table} ({columns}) FROM STDIN (FORMAT binary)")).await?;
            let mut writer = pin!(BinaryCopyInWriter::new(sink, &types));
            for Row(values) in rows {
                writer.as_mut().write_raw(values.iter().zip(&types).map(|(value, kind)| field(value, kind))).await?;
            }
            writer.finish().await
        };
        self.call(copy).await.map(drop)
    }
}

/// A binary `COPY` converts nothing, so a number must have the width of its column.
fn field<'a>(value: &'a Value, kind: &Type) -> Box<dyn ToSql + Sync + 'a> {
    match value {
        Value::Number(number) if *kind == Type::INT4 => Box::new(*number as i32),
        Value::Number(number) => Box::new(*number as i64),
        Value::Text(text) => Box::new(text),
        Value::Blob(bytes) | Value::Key(bytes) => Box::new(&bytes[..]),
    }
}
