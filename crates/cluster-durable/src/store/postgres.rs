//! The store on PostgreSQL: a small pool of connections, which call the stored procedures in `migrations/postgres`.
//!
//! Each call but an operator's is one unnamed `CALL` in one round trip, and leaves no state in the session. So it
//! passes a pooler in transaction mode, and a pooler that balances reads sends it to the primary. Each procedure
//! commits by itself, so a client that is stopped holds no lock.
//!
//! [`Store`] has each method's contract. To change a call's parameters, add a procedure in a new migration, since the
//! last release still calls the old one. List that in `schema.rs`, and adapt `arguments.rs`, `answers.rs` and the count of
//! outputs here, and `row_security.rs`. `packed.rs` has both directions of polls and heartbeats.

mod answers;
mod arguments;
mod bulkhead;
mod connector;
mod errors;
mod fields;
pub(crate) mod fuzzing;
mod inspection;
mod packed;
mod password;
mod pool;
mod probe;
mod progress;
mod rights;
mod row_security;
mod schema;
mod search_path;
mod server;
#[cfg(feature = "tool")]
pub(super) mod session;
mod statements;
mod target;
mod tls;
mod verifier;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::types::internal::sync::Mutex;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::migrations::NewStore;
use super::sql::{self, Dialect, Sql, Statement};
use super::{
    Commit, Found, Group, Head, Heartbeat, Lookup, Now, Options, PROBE_LEN, Page, Polled, Position, Proven, Ruling,
    Scans, Selected, Selection, Store, StoreError, StoreErrorKind, async_trait,
};
use answers::{column, heads};
use arguments::Arguments;
use bulkhead::Bulkhead;
use connector::Connector;
use errors::describe;
use inspection::Inspection;
use pool::{InUse, Pool};
use probe::SharedProbe;
use schema::Schema;
use search_path::SearchPath;
use target::Target;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The time for inspecting the tables and running their migrations. Those that have ended by then are not repeated.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(30);

type Migrating = Shared<BoxFuture<'static, Result<SearchPath, StoreError>>>;

struct Postgres {
    pool: Arc<Pool>,
    bulkhead: Bulkhead,
    /// Admits one transaction of operators at a time, so that they leave the other connections to commits.
    scans: Semaphore,
    probe: SharedProbe,
    /// What the polls have learned about a missing index or an old snapshot, for health.
    inspection: Mutex<Inspection>,
    /// The store's name, with which each error begins.
    name: String,
    /// The schema that the URL selects. Otherwise the user's `search_path` decides, once.
    schema: Option<Schema>,
    /// Whether calls name their procedure's schema. They do once the session's own path has failed to find one.
    qualifies_calls: AtomicBool,
    /// Where `psql` would read the URL in another way, which may explain a failed start.
    warnings: Vec<String>,
    migrated: OnceCell<SearchPath>,
    /// Migrating takes many round trips, so the next call resumes it if its own is dropped.
    migrating: Mutex<Option<Migrating>>,
    /// The checks before an `open` that have passed, so that a retry on a slow connection gets further.
    has_tables: AtomicBool,
    has_rights: AtomicBool,
    accepts_commits: AtomicBool,
}

/// Parses a URL and logs its warnings. Also returns the store's name.
fn target_of(url: &str) -> Result<(Target, String), StoreError> {
    let wrong = |why| StoreErrorKind::Invalid.with(format!("the URL of PostgreSQL is wrong: {why}"));
    let target = Target::parse(url, &|name| std::env::var(name).ok()).map_err(wrong)?;
    let name = format!("PostgreSQL at {}", target.hosts());
    for warning in &target.warnings {
        tracing::warn!(store = name, warning, "psql would read the store's URL differently");
    }
    Ok((target, name))
}

pub(super) async fn connect(url: &str, options: Options) -> Result<Arc<dyn Sql>, StoreError> {
    let (mut target, name) = target_of(url)?;
    target.password.callback = options.password;
    let schema = target.schema.take();
    let warnings = std::mem::take(&mut target.warnings);
    let store = Postgres {
        pool: Pool::new(name.clone(), Connector::new(target).await?),
        bulkhead: Bulkhead::new(),
        scans: Semaphore::new(1),
        probe: SharedProbe::new(),
        inspection: Mutex::default(),
        name,
        qualifies_calls: AtomicBool::new(schema.is_some()),
        schema,
        warnings,
        migrated: OnceCell::new(),
        migrating: Mutex::default(),
        has_tables: AtomicBool::new(false),
        has_rights: AtomicBool::new(false),
        accepts_commits: AtomicBool::new(false),
    };
    if !options.is_lazy {
        let silence = |_elapsed| {
            let cause = store.pool.slow_attempt().map(|cause| format!(": {cause}")).unwrap_or_default();
            StoreErrorKind::Unreachable.with(format!("no answer within {CONNECT_TIMEOUT:?}{cause}")).at(&store.name)
        };
        timeout(CONNECT_TIMEOUT, store.migrate()).await.map_err(silence)??;
    }
    Ok(Arc::new(store))
}

/// The URL's hosts on other machines, with their ports. The list is empty if the URL is wrong.
#[cfg(feature = "node")]
pub(super) fn remote_hosts(url: &str) -> Vec<String> {
    let target = Target::parse(url, &|name| std::env::var(name).ok());
    let remote = target.into_iter().flat_map(|target| target.servers).filter(|server| !server.is_local());
    let name = |server: server::Server| match server.address.or_else(|| server.host.parse().ok()) {
        Some(ip) => std::net::SocketAddr::new(ip, server.port).to_string(),
        None => format!("{}:{}", server.host, server.port),
    };
    remote.map(name).collect()
}

impl Postgres {
    /// Returns the path to the tables. Only the first call that succeeds does any work.
    async fn migrate(&self) -> Result<&SearchPath, StoreError> {
        let migrate = || async {
            let unfinished = self.migrating.lock().clone();
            let migrating = match unfinished {
                Some(migrating) => migrating,
                None => self.begin_migrating(self.pool.acquire().await?),
            };
            let outcome = migrating.await;
            *self.migrating.lock() = None;
            outcome
        };
        let migrated = self.pool.explaining(self.migrated.get_or_try_init(migrate)).await;
        migrated.map_err(|error| self.with_warnings(error))
    }

    fn begin_migrating(&self, in_use: InUse) -> Migrating {
        let schema = self.schema.clone();
        let name = self.name.clone();
        let migrate = async move {
            let work = async {
                let path = SearchPath::find(in_use.client(), schema, &name).await?;
                schema::migrate(in_use.client(), path.schema.clone(), &name, NewStore::Unexpected).await.map(|()| path)
            };
            let ended = timeout(MIGRATION_TIMEOUT, work).await;
            let silence =
                format!("its tables were not migrated within {MIGRATION_TIMEOUT:?}: see its load and its locks");
            in_use.end(ended.unwrap_or_else(|_elapsed| Err(StoreErrorKind::Unreachable.with(silence))))
        };
        self.migrating.lock().insert(migrate.boxed().shared()).clone()
    }

    /// Fails if a migration would make a new store.
    async fn check_tables(&self) -> Result<(), StoreError> {
        if self.migrated.initialized() || self.has_tables.load(Ordering::Relaxed) {
            return Ok(());
        }
        let look = async {
            let in_use = self.pool.acquire().await?.for_one_statement();
            let outcome = schema::has_tables(in_use.client(), self.schema.as_ref()).await;
            in_use.end(outcome)
        };
        let checked = match self.pool.explaining(look).await {
            Ok(false) => Err(StoreError::missing("it has no tables of durable state").at(&self.name)),
            looked => looked.map(|_| self.has_tables.store(true, Ordering::Relaxed)),
        };
        checked.map_err(|error| self.with_warnings(error))
    }

    fn with_warnings(&self, error: StoreError) -> StoreError {
        self.warnings.iter().fold(error, |error, warning| error.advising(warning))
    }

    async fn check_rights(&self) -> Result<(), StoreError> {
        let path = self.migrate().await?;
        if self.has_rights.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _admitted = self.bulkhead.admit_ordinary_call().await;
        let in_use = self.pool.acquire().await?.for_one_statement();
        let outcome = rights::check(in_use.client(), &path.schema).await;
        in_use.end(outcome).map(|()| self.has_rights.store(true, Ordering::Relaxed))
    }

    async fn call_read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> Result<Row, StoreError> {
        let is_state = Vec::from_iter(lookups.iter().map(|lookup| matches!(lookup, Lookup::State(_))));
        let names = lookups.iter().map(|lookup| match lookup {
            Lookup::State(key) => key.as_bytes(),
            Lookup::Receipt(id) => id,
        });
        let arguments =
            Arguments::of(group).ints(shards.iter().copied()).with(is_state, Type::BOOL_ARRAY).byteas(names);
        self.call("durable_read_checked", arguments.int(len_max.min(i32::MAX as usize) as u32), 3).await
    }

    async fn call_commit(&self, group: Group, commits: &[Arc<Commit>]) -> Result<Row, StoreError> {
        self.call("durable_commit_ranged", arguments::of_commits(group, commits), 1).await
    }

    async fn read_and_commit_nothing(&self, group: Group) -> Result<(), StoreError> {
        // Each look-up takes about 8 bytes in both directions. No entity has the empty key, so no row's versions are read.
        let lookups = vec![Lookup::State(String::new()); PROBE_LEN / 8];
        // Together, so that the probe is as prompt as a single call is. Both must end, because dropping a statement in
        // flight retires all connections.
        let (read, commit) =
            tokio::join!(biased; self.call_read(group, &[], &lookups, 0), self.call_commit(group, &[]));
        read?;
        match commit {
            // The way has carried the commit, and the lock stops all nodes. The probe of 0.9.0 passes then, so a failure
            // here would give such a node this one's shards.
            Err(error) if errors::has_waited_too_long(&error) => Ok(()),
            commit => commit.map(drop),
        }
    }

    /// Makes an *ordinary* call, which is any but a heartbeat. `outputs` counts the parameters that only return values.
    async fn call(&self, procedure: &str, arguments: Arguments<'_>, outputs: usize) -> Result<Row, StoreError> {
        let _admitted = self.pool.explaining(self.bulkhead.admit_ordinary_call()).await;
        self.call_now(procedure, arguments, outputs).await
    }

    /// Calls a procedure without queueing behind ordinary calls, and passes NULL for the procedure's last `outputs`
    /// parameters.
    async fn call_now(&self, procedure: &str, arguments: Arguments<'_>, outputs: usize) -> Result<Row, StoreError> {
        let SearchPath { schema, setting } = self.migrate().await?;
        // The procedures find their tables by the path, which is set while their first argument is evaluated.
        let rest = String::from_iter((2..=arguments.0.len()).map(|number| format!(", ${number}")));
        let first = match row_security::tables_of(procedure) {
            [] => format!("CASE WHEN {setting} <> '' THEN $1 END"),
            tables => {
                format!("CASE WHEN {setting} = '' THEN NULL WHEN {} THEN $1 END", row_security::check(schema, tables))
            }
        };
        let call = format!("{procedure}({first}{rest}{})", ", NULL".repeat(outputs));
        let typed = Vec::from_iter(arguments.0.iter().map(|(value, kind)| (&**value as _, kind.clone())));
        let rows = loop {
            let is_qualified = self.qualifies_calls.load(Ordering::Relaxed);
            let statement = if is_qualified { format!("CALL {schema}.{call}") } else { format!("CALL {call}") };
            let in_use = self.pool.acquire().await?.for_one_statement();
            let rows = in_use.client().query_typed(&statement, &typed).await.map_err(describe);
            match in_use.end(rows) {
                Err(error) if !is_qualified && errors::is_unknown_routine(&error) => {
                    self.qualifies_calls.store(true, Ordering::Relaxed);
                }
                rows => break rows,
            }
        };
        rows?.pop().ok_or_else(|| StoreErrorKind::Other.with(format!("`{procedure}` returned no row")))
    }
}

#[async_trait]
impl Sql for Postgres {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    async fn transact(&self, all: Vec<Statement>) -> io::Result<Vec<Vec<sql::Row>>> {
        let path = self.migrate().await?;
        let _only_scan = self.scans.acquire().await;
        let _admitted = self.bulkhead.admit_ordinary_call().await;
        let in_use = self.pool.acquire().await?;
        let rows = statements::transact(in_use.client(), path, all).await;
        Ok(in_use.end(rows)?)
    }
}

#[async_trait]
impl Store for Postgres {
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.check_rights().await?;
        // Even an empty commit for no group runs its inserts, and so finds tables that refuse them for another reason.
        if !self.accepts_commits.load(Ordering::Relaxed) {
            self.commit(Group { id: 0, shards, origin }, &[]).await?;
            self.accepts_commits.store(true, Ordering::Relaxed);
        }
        let row = self
            .call("durable_open", Arguments::default().with(name, Type::TEXT).int(shards).bigint(origin), 1)
            .await?;
        Ok(answers::group(&row)?)
    }

    async fn expects_group(&self, name: &str) -> io::Result<bool> {
        self.check_tables().await?;
        self.check_rights().await?;
        // `find` fails if row security hides the groups, which must not be taken for their absence.
        Ok(self.find(name).await?.is_some() || sql::expects_group(self, name).await?)
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        let row = self.call("durable_fence", Arguments::of(group).int(shard).bigint(token), 1).await?;
        heads(&row, "_head")?.pop().ok_or_else(|| io::Error::other("the shard has no row"))
    }

    async fn read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        let row = self.call_read(group, shards, lookups, len_max).await?;
        Ok(Proven::new(answers::found(&row)?, heads(&row, "_heads")?))
    }

    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let row = self.call_commit(group, commits).await?;
        let heads = heads(&row, "_heads")?;
        let have_all_applied = heads.is_empty();
        Ok(if have_all_applied { commits.iter().map(|commit| commit.head).collect() } else { heads })
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        let row = self.call("durable_due_from_floors", arguments::of_scans(group, scans), 10).await?;
        Ok(Proven::new(answers::pages(&row, scans)?, heads(&row, "_heads")?))
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        let inspects = self.inspection.lock().is_due(Instant::now());
        let procedure = if inspects { "durable_inspect" } else { "durable_due_packed" };
        let row = self.call(procedure, packed::encode_poll(inspects, after, now), 1).await?;
        let answer = packed::decode_poll(column(&row, "a")?, inspects, after)?;
        let mut inspection = self.inspection.lock();
        if let Some(findings) = answer.findings {
            inspection.handle_findings(Instant::now(), findings);
        }
        let hindrance = self.pool.hindrance().into_iter().chain(inspection.hindrance()).reduce(|a, b| a + "; " + &b);
        Ok(Polled {
            first: answer.first,
            clock: Some(answer.clock),
            hindrance: hindrance.map(|text| format!("{}: {text}", self.name)),
            calls_at_once: Some(self.bulkhead.ordinary_calls_max()),
        })
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        let row = self.call("durable_sweep", Arguments::of(group).ints(shards.iter().copied()).int(limit), 1).await?;
        Ok(column::<i32>(&row, "_count")? as u32)
    }

    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>> {
        let row = self.call("durable_find_proven", Arguments::default().with(name, Type::TEXT), 4).await?;
        if column::<Option<i32>>(&row, "_shards")?.is_none_or(|shards| shards == 0) {
            return Ok(None);
        }
        Ok(Some((answers::group(&row)?, column::<i64>(&row, "_version")? as u32)))
    }

    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>> {
        let arguments = Arguments::of(group).int(shard).with(from.as_bytes(), Type::BYTEA).int(limit);
        let row = self.call("durable_list", arguments, 2).await?;
        Ok(Proven::new(answers::keys(&row)?, heads(&row, "_heads")?))
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        sql::select_messages(self, group, selection).await
    }

    async fn has_withdrawn_group(&self, group: Group) -> io::Result<bool> {
        sql::has_withdrawn_group(self, group).await
    }

    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()> {
        Ok(self.probe.run(self.read_and_commit_nothing(group)).await?)
    }

    fn reconnect(&self) {
        self.pool.retire_connections();
    }

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        self.bulkhead.reserve_for_heartbeats();
        let row = self.call_now("durable_arbitrate_packed", packed::encode_heartbeat(heartbeat), 1).await?;
        Ok(packed::decode_ruling(column(&row, "a")?, heartbeat)?)
    }
}
