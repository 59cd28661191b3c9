//! Finds the schema with the tables, and runs the migrations that it needs.
//!
//! Each migration is one transaction under an advisory lock, so nodes can start together. It is sent as one message of
//! the simple protocol, so no lock waits for a client. `store/migrations.rs` decides which migrations are pending.

mod amendments;
mod floors;
mod repair;
mod view;

use std::fmt;

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::errors::describe;
use super::row_security::CHECK_CATALOG;
use crate::store::migrations::{Catalog, Migration, NewStore};
use crate::store::{StoreError, StoreErrorKind, leftovers};

/// Append a new migration here, and never edit a released one. Its SQL must be repeatable, and insert its own number
/// into `durable_migrations`.
pub(super) static MIGRATIONS: [Migration; 8] = [
    Migration { file: "0001_format_1.sql", sql: include_str!("../../../migrations/postgres/0001_format_1.sql") },
    Migration {
        file: "0002_proven_reads.sql",
        sql: include_str!("../../../migrations/postgres/0002_proven_reads.sql"),
    },
    Migration { file: "0003_mailboxes.sql", sql: include_str!("../../../migrations/postgres/0003_mailboxes.sql") },
    Migration { file: "0004_arbiter.sql", sql: include_str!("../../../migrations/postgres/0004_arbiter.sql") },
    Migration { file: "0005_services.sql", sql: include_str!("../../../migrations/postgres/0005_services.sql") },
    Migration {
        file: "0006_bounded_calls.sql",
        sql: include_str!("../../../migrations/postgres/0006_bounded_calls.sql"),
    },
    Migration { file: "0007_floors.sql", sql: include_str!("../../../migrations/postgres/0007_floors.sql") },
    Migration {
        file: "0008_named_timers.sql",
        sql: include_str!("../../../migrations/postgres/0008_named_timers.sql"),
    },
];

/// PostgreSQL would cut a longer name.
const NAME_LEN_MAX: usize = 63;

/// How long a migration waits for a lock, while other statements queue behind it.
const LOCK_TIMEOUT: &str = "2s";

/// `pg_dump` leaves an empty path in a pooler's session. This gives the transaction the one with which the session began.
pub(super) const RESET_EMPTY_PATH: &str =
    "DO $$ BEGIN IF current_setting('search_path') = '' THEN SET LOCAL search_path TO DEFAULT; END IF; END $$;";

/// The tables and routines in the first schema of the path.
const OBJECTS: &str =
    "SELECT relname AS name FROM pg_class, pg_namespace n WHERE relnamespace = n.oid AND nspname = current_schema()
        AND relname LIKE 'durable%'
    UNION SELECT proname FROM pg_proc, pg_namespace n WHERE pronamespace = n.oid AND nspname = current_schema()
        AND proname LIKE 'durable%'";

/// The first schema of the path that the user may use or that has the tables. A second row has the grant, if the user
/// lacks it. PostgreSQL leaves a closed schema out of the path in silence, so only the setting's text shows it.
const FIRST_IN_PATH: &str = r#"
    SELECT unnest(ARRAY[name::text, CASE WHEN NOT is_open THEN format('GRANT USAGE ON SCHEMA %I TO %I', name, current_user) END])
    FROM (SELECT CASE WHEN has_tables THEN nspname ELSE current_schema() END AS name, is_open
        FROM regexp_matches(current_setting('search_path'), '"((?:[^"]|"")*)"|([^",[:space:]]+)', 'g') WITH ORDINALITY AS p (part, rank)
        JOIN pg_namespace n ON nspname = coalesce(nullif(coalesce(replace(part[1], '""', '"'), lower(part[2])), '$user'), current_user),
        has_schema_privilege(n.oid, 'USAGE') AS is_open,
        LATERAL (SELECT EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid AND relname = 'durable_format')) AS t (has_tables)
        WHERE is_open OR has_tables ORDER BY rank LIMIT 1) AS earliest"#;

/// The name of a schema, which is printed as a quoted identifier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Schema(String);

impl Schema {
    pub(super) fn new(name: String) -> Result<Self, String> {
        if name.len() > NAME_LEN_MAX {
            return Err(format!("its schema must have at most {NAME_LEN_MAX} bytes"));
        }
        Ok(Self(name))
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.replace('"', "\"\""))
    }
}

/// The names of all that the migrations create.
pub(super) fn objects() -> impl Iterator<Item = &'static str> {
    MIGRATIONS.iter().flat_map(Migration::objects)
}

/// The first column of a query's rows, without NULLs, from the primary also behind a pooler that balances reads.
pub(super) async fn texts(client: &Client, path: Option<&Schema>, query: &str) -> Result<Vec<String>, StoreError> {
    let set = path.map(|schema| format!("SET LOCAL search_path = {schema};")).unwrap_or_default();
    let messages = client.simple_query(&format!("DO $$ BEGIN END $$; {set} {query}")).await.map_err(describe)?;
    let text = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
        _ => None,
    };
    Ok(messages.iter().filter_map(text).collect())
}

/// Whether the `chosen` schema, or else the user's path, has any of the first tables. It takes one round trip, and leaves
/// the rest to [`migrate`]. So it counts a schema that is closed to the user, for which that names the grant.
pub(super) async fn has_tables(client: &Client, chosen: Option<&Schema>) -> Result<bool, StoreError> {
    let is_meant = match chosen {
        Some(Schema(name)) => format!("nspname = E'{}'", name.replace('\\', "\\\\").replace('\'', "''")),
        None => "nspname = ANY (current_schemas(false)) OR NOT has_schema_privilege(n.oid, 'USAGE')".to_owned(),
    };
    let tables = Vec::from_iter(MIGRATIONS[0].objects()).join(",");
    let query = format!(
        "{RESET_EMPTY_PATH} SELECT relname FROM pg_class, pg_namespace n
         WHERE relnamespace = n.oid AND relname = ANY ('{{{tables}}}') AND ({is_meant}) LIMIT 1"
    );
    Ok(!texts(client, None, &query).await?.is_empty())
}

pub(super) async fn catalog(client: &Client, schema: &Schema) -> Result<Catalog, StoreError> {
    let path = Some(schema);
    let mut catalog = Catalog(texts(client, path, OBJECTS).await?.into_iter().collect());
    let query = format!("{CHECK_CATALOG} {}", catalog.query());
    let rows = texts(client, path, &query).await.map_err(|error| match error.kind() {
        StoreErrorKind::Denied => error.advising("\"Tables and rights\" in docs/durable/databases.md has the grants"),
        _ => error,
    })?;
    catalog.0.extend(rows);
    // The rows may record a migration that another node has run meanwhile, whose tables would then seem lost.
    catalog.0.extend(texts(client, path, OBJECTS).await?);
    Ok(catalog)
}

pub(super) async fn migrate(client: &Client, schema: Schema, store: &str, new: NewStore) -> Result<(), StoreError> {
    let path = Some(&schema);
    let catalog = catalog(client, &schema).await?;
    let database = texts(client, None, "SELECT current_database()").await?.concat();
    let check =
        |catalog: &Catalog| catalog.pending(&MIGRATIONS).map_err(|error| error.at(&format!("the schema {schema}")));
    let pending = check(&catalog)?;
    for (done, migration) in pending.iter().enumerate() {
        let is_missing = done == 0 && texts(client, path, "SELECT current_schema()").await?.is_empty();
        if is_missing && let Some(leftover) = leftovers::find(&schema.0) {
            return Err(StoreErrorKind::Invalid.with(format!(
                "the schema {schema} does not exist, and is not created because its name {leftover}: correct the URL, or \
                 create the schema if you mean that name"
            )));
        }
        let outcome = client.batch_execute(&script(migration, &catalog, &schema, is_missing)).await;
        match outcome.map_err(describe) {
            Err(error) if error.code() == Some(SqlState::LOCK_NOT_AVAILABLE.code()) => {
                let holders = lock_holders(client, &schema).await;
                return Err(error.advising(&format!("{} needs a lock{holders}", migration.file)));
            }
            outcome => outcome.map_err(|error| explain(error, &schema, is_missing, &pending[done..]))?,
        }
    }
    let mut is_view_postponed = view::is_postponed(&catalog);
    if let Some(last) = pending.last() {
        // A closed schema looks empty. If it has been opened meanwhile, its tables have not been checked yet.
        let migrated = self::catalog(client, &schema).await?;
        check(&migrated)?;
        is_view_postponed = view::is_postponed(&migrated);
        if !catalog.is_new() || new == NewStore::Unexpected {
            tracing::warn!(
                store,
                database,
                schema = schema.0,
                is_new = catalog.is_new(),
                migration = last.file,
                "created tables and procedures in the store"
            );
        }
    }
    if is_view_postponed {
        view::replace_or_warn(client, &schema, store, &pending).await;
    }
    floors::add_trigger_or_warn(client, &schema, store, &pending).await?;
    amendments::apply_or_warn(client, &schema, store, &catalog).await;
    floors::warn_of_missing_grants(client, &schema, store).await?;
    floors::warn_of_unsafe_settings(client, &schema, store).await?;
    view::warn_if_row_security_is_bypassed(client, &schema, store).await?;
    tracing::info!(store, database, schema = schema.0, "the store is PostgreSQL");
    Ok(())
}

/// The first schema of the user's path that has the tables, or else the one in which PostgreSQL would create them.
/// Also says whether the path begins with that schema.
pub(super) async fn find_in_path(client: &Client, store: &str) -> Result<(Schema, bool), StoreError> {
    let tables = Vec::from_iter(MIGRATIONS[0].objects()).join(",");
    let query = format!(
        "{RESET_EMPTY_PATH} SELECT nspname FROM unnest('{{{tables}}}'::text[]) WITH ORDINALITY AS t (name, rank), pg_class c, pg_namespace n
         WHERE c.oid = to_regclass(name) AND relnamespace = n.oid ORDER BY rank LIMIT 1"
    );
    let Some(used) = texts(client, None, &query).await?.pop() else { return Ok((first_in_path(client).await?, true)) };
    let first = texts(client, None, &format!("{RESET_EMPTY_PATH} SELECT current_schema()")).await?.pop();
    let earlier = first.filter(|first| *first != used);
    if let Some(first) = &earlier {
        let problem = format!(
            "the search_path begins with {first:?}, but the tables in {used:?} are used: add `schema={first}` to the URL for tables \
             of your own, or `schema={used}` to keep these"
        );
        tracing::warn!(store, problem, "the store may be that of another program");
    }
    Ok((Schema(used), earlier.is_none()))
}

/// The schema for a user who has seen no tables. One statement both chooses it and checks the right, because a grant
/// between two statements would let the tables be created again in a later schema.
async fn first_in_path(client: &Client) -> Result<Schema, StoreError> {
    let nowhere = || StoreErrorKind::Invalid.with("no schema of its search_path exists: add `schema=NAME` to the URL");
    match &texts(client, None, FIRST_IN_PATH).await?[..] {
        [] => current_schema(client).await?.map(Schema).ok_or_else(nowhere),
        [name] => Ok(Schema(name.clone())),
        [.., grant] => {
            let mut error = StoreErrorKind::Denied.with(format!(
                "the schema of its search_path that has the tables is closed to this user: have its owner run `{grant}`, or \
                 add `schema=NAME` to the URL for tables of your own"
            ));
            error.code = Some(SqlState::INSUFFICIENT_PRIVILEGE.code().to_owned());
            Err(error)
        }
    }
}

async fn current_schema(client: &Client) -> Result<Option<String>, StoreError> {
    Ok(texts(client, None, "SELECT current_schema()").await?.pop())
}

/// Wraps a migration in its lock. Nodes that start together take turns, and all but the first find the work done.
fn script(migration: &Migration, catalog: &Catalog, schema: &Schema, is_missing: bool) -> String {
    // A repair always runs, since that of an earlier migration may have brought back an older form of the lost object.
    let is_repair = catalog.records(migration);
    let objects = Vec::from_iter(migration.objects());
    let record = match migration.number() {
        1 => "durable_format".to_owned(),
        number => format!("durable_migrations WHERE number = {number}"),
    };
    // Even with IF NOT EXISTS, creating a schema needs a right that few users have.
    let create = if is_missing { format!("CREATE SCHEMA IF NOT EXISTS {schema};") } else { String::new() };
    let block = format!(
        "DO $migration$ BEGIN
            IF (SELECT count(*) FROM ({OBJECTS}) AS found WHERE name = ANY ('{{{}}}')) = {} THEN
                IF NOT {is_repair} AND EXISTS (SELECT FROM {record}) THEN RETURN; END IF;
            END IF;
            {}
        END $migration$",
        objects.join(","),
        objects.len(),
        repair::needed_sql(migration, catalog)
    );
    in_transaction(schema, &create, &block)
}

/// Puts statements into the schema, under the lock of all migrations. `create` may create the schema first.
fn in_transaction(schema: &Schema, create: &str, statements: &str) -> String {
    // The lock's number is "durable" in ASCII.
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        SELECT pg_advisory_xact_lock(x'64757261626c65'::bigint);
        SET LOCAL lock_timeout = '{LOCK_TIMEOUT}';
        {create}
        SET LOCAL search_path = {schema};
        {statements}"
    )
}

/// Repeats the step with which a migration ends, and which it skips if it gets no lock.
async fn run_last_block(client: &Client, schema: &Schema, Migration { sql, .. }: &Migration) -> Result<(), StoreError> {
    let block = &sql[sql.rfind("\nDO ").expect("the file ends with a block")..];
    client.batch_execute(&in_transaction(schema, "", block)).await.map_err(describe)
}

/// A clause that names the sessions which can have made a lock time out, or nothing if none is found.
async fn lock_holders(client: &Client, schema: &Schema) -> String {
    // Without `pg_read_all_stats`, the start of another user's transaction is hidden.
    let query = format!(
        "SELECT DISTINCT format('process %s (%s)', pid, concat_ws(', ', nullif(application_name, ''), 'user ' || usename))
         FROM pg_locks JOIN pg_stat_activity USING (pid) JOIN pg_class c ON c.oid = relation JOIN pg_namespace n ON n.oid = relnamespace
         WHERE granted AND database = datid AND datname = current_database() AND nspname = current_schema()
            AND relname LIKE 'durable%' AND coalesce(xact_start < now() - interval '{LOCK_TIMEOUT}', true)
         ORDER BY 1 LIMIT 5"
    );
    match texts(client, Some(schema), &query).await.unwrap_or_default().join(", ") {
        holders if holders.is_empty() => holders,
        holders => format!(", and must wait for the transaction of {holders}"),
    }
}

/// Tells a user who may not migrate what to ask of the schema's owner.
fn explain(error: StoreError, schema: &Schema, is_missing: bool, pending: &[&Migration]) -> StoreError {
    if error.kind() != StoreErrorKind::Denied {
        return error;
    }
    if is_missing {
        return error.advising(&format!(
            "the schema is missing, or closed to this user: have the database's owner run `CREATE SCHEMA {schema} AUTHORIZATION` with the user's name"
        ));
    }
    let files = Vec::from_iter(pending.iter().map(|migration| migration.file)).join(" and ");
    error.advising(&format!(
        "let this user create in the schema {schema}, or have its owner run {files} from cluster-durable's migrations/postgres there"
    ))
}
