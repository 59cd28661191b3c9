//! Where the state is kept. Most programs need only [`connect`]; the rest is for those who bring another database.
//!
//! For each [`Group`], a [`Store`] holds the states of its keys, a [`Receipt`] for each recent request, the pending
//! [`Message`]s, and a [`Head`] for each shard. A [`Commit`] is a compare-and-set on that head, whose fencing token
//! keeps out the shard's former owners. The store never interprets a body.
//!
//! A *request* has a caller who waits for its reply. A *message* is a request that a handler has left in the store for
//! later.

// No method of `Store` has a default, because a wrapper would inherit that in silence. Implement a new one in
// `postgres.rs`, `sqlite.rs` and `simulated.rs` under `store/`, and check it in `conformance.rs`.

pub(crate) mod calls;
pub(crate) mod closure;
mod conformance;
mod error;
mod heartbeat;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod leftovers;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod migrations;
mod options;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) mod pointers;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod scans;
mod selection;
#[cfg(feature = "tool")]
pub(crate) mod session;
#[cfg(feature = "sim")]
pub(crate) mod simulated;
#[cfg_attr(not(feature = "tool"), allow(dead_code, reason = "which parts are used depends on the stores"))]
pub(crate) mod sql;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

pub use async_trait::async_trait;
pub use bytes::Bytes;

use crate::error::DurableError;
pub use conformance::check_conformance;
pub use error::{StoreError, StoreErrorKind};
pub use heartbeat::{Arbiter, Claim, Heartbeat, NodeRow, Ruling};
pub use options::Options;
pub use scans::{Floor, Now, Page, Polled, Scan, Scans};
pub use selection::{Selected, Selection};
#[cfg(feature = "sim")]
pub use simulated::Tables;

/// The bytes of a probe's question or answer, which are more than even a jumbo frame holds.
#[cfg(any(feature = "postgres", feature = "sqlite", feature = "sim"))]
const PROBE_LEN: usize = 16 * 1024;

/// The probe of a store that has no separate ways for long answers and for commits.
#[cfg(any(feature = "sqlite", feature = "sim"))]
async fn look_up_long_keys(store: &impl Store, group: Group) -> io::Result<()> {
    let lookups: Vec<_> = (0..PROBE_LEN / 1024).map(|number| Lookup::State(format!("{number:01024}"))).collect();
    store.read(group, &[], &lookups, 0).await.map(drop)
}

/// Opens a database, and creates or migrates its tables. Several groups can share the result.
///
/// - `sqlite:PATH` is a file, which the processes of one machine can share. With `?mode=rw`, it must exist.
/// - `postgres://USER:PASSWORD@HOST/DATABASE`, or any other form that `psql` takes, uses up to four connections. Unless the
///   host is this machine or the URL ends in `?sslmode=disable`, it needs TLS and a certificate for the host's name. That
///   must come from one of the system's authorities, or from one in the file that `?sslrootcert=PATH` names. With
///   `uselibpqcompat=true`, `sslmode` and variables such as `PGHOST` mean what they mean to `psql`.
///
/// # TLS and libpq's variables
///
/// | In the string | By default | With `uselibpqcompat=true` |
/// |---|---|---|
/// | no `sslmode` | A host on this machine is reached without TLS, unless there is an `sslrootcert` or an `sslcert`. Any other is reached as with `verify-full`. | It means `prefer`. |
/// | `sslmode=verify-full` | The certificate must have the host's name, and come from a trusted authority. | The same. |
/// | `sslmode=verify-ca` | It means `verify-full`. | The name is not checked. |
/// | `sslmode=require` | It means `verify-full`. | **Nothing is checked**, unless there is an `sslrootcert`. |
/// | `sslmode=prefer` or `allow` | It is refused. | TLS is optional. |
/// | `sslmode=disable` | There is no TLS. | The same. |
/// | a URL with both a host and `?host=` | Both are dialled, with a warning. | The last one counts. |
///
/// TLS 1.2 and 1.3 work. A self-signed certificate can be its own `sslrootcert`.
///
/// By default, the files in `~/.postgresql` and variables such as `PGHOST` are not read, and such a variable causes a
/// warning. If the variable would choose the server, the database, the user or `options`, the string is refused unless
/// it is a URL with a host. With `uselibpqcompat=true`, those files and variables supply what the string lacks.
/// The options below mean the same with and without it.
///
/// # Other options of PostgreSQL
///
/// - With several hosts, the one that accepts writes is used, whatever `target_session_attrs` says. If several accept
///   writes, the one that was promoted last is used.
/// - `hostaddr=IP` is the address to dial. The host is then only the name that its certificate must have.
/// - `schema=NAME` creates that schema if it is missing and the user may create it. It is not an option of libpq, and
///   neither are `password_file` and `uselibpqcompat`, so leave all three out of a URL for `pg_dump`.
/// - The options for service files, revocation lists, Kerberos, OAuth and replication are refused. So are
///   `require_auth`, `requirepeer`, and any `sslcertmode` but `allow`. Most other options of libpq are accepted.
///
/// # Passwords
///
/// The password comes from the first of these that is given: [`Options::password`], the string, `password_file`,
/// `PGPASSWORD`, or libpq's password file. That file is `passfile`, `PGPASSFILE` or `~/.pgpass`. Unlike libpq, a node
/// also reads a password file that others may read. A password that was refused is tried again after a pause that grows
/// to 8 s. A new password is tried within half a second.
///
/// # Slow connections
///
/// One connection is enough if the server refuses the others. Opening one may take a minute, although a call waits for
/// at most five seconds. After a slow look-up or login, the node goes on with the first connection that opens, and
/// health names the slowest step. Up to four slow attempts run beside newer ones, and so add to the four connections.
/// Only TCP's handshake has a shorter limit, which is the string's `connect_timeout`, 2 s by default.
///
/// If new connections fail, as with a wrong password, a node keeps using its open ones, and health reports
/// `durable_store_hindered`. Fix the cause soon. Once a call times out, the node closes all its connections, and cannot
/// serve until it can connect again. A running node outlasts an outage of the database, however it was started.
///
/// A node's commits are synchronous even if `synchronous_commit` is `off` or `local`.
///
/// # Row-level security
///
/// On each table with row security, the user needs a permissive policy that admits all rows. The policy must cover each
/// command that the user is granted, and `SELECT` on `durable_migrations`. A table's owner needs a policy only under
/// `FORCE ROW LEVEL SECURITY`.
///
/// If no permissive policy applies to the user, a starting node refuses to serve, and names the table. A running node's
/// calls fail instead. **A node may not notice a policy that hides only some rows**, such as a restrictive one.
///
/// The view `durable_json_states` gets `security_invoker` when it is created, or at the first start under row security.
/// A value that you have set stays. A starting node warns if the view still bypasses row security, as when the user does
/// not own it, or before PostgreSQL 15.
///
/// # Files of SQLite
///
/// A `%` in the path is not decoded. The `-wal` file grows for as long as a reader such as a backup stays open, and the
/// next commits cut it back to 8 MiB.
///
/// If the file or its `-wal` file is deleted or replaced, no write succeeds until you restart the nodes. Before you put
/// a copy of the file under the same name, remove the old `-wal` and `-shm` files.
///
/// Do not run `ANALYZE` or `PRAGMA optimize`, whose statistics can make statements scan whole tables. If you have run
/// either, run `DELETE FROM sqlite_stat1 WHERE tbl LIKE 'durable%'` and restart the nodes.
///
/// A file is not created if its name has what an env file can leave behind. That is a comment, an unexpanded variable,
/// an invisible character, a quote or a space at either end, or a final separator. If you mean such a name, add
/// `?mode=rwc`. A file that exists is used whatever its name. A `schema` of PostgreSQL with such a name must exist too.
///
/// # Errors
/// The URL is wrong, its store's feature is off, the database cannot be reached, or its tables are incomplete or have a
/// newer format. [`StoreError::find`] tells which. No error shows the password.
pub async fn connect(url: &str) -> Result<Arc<dyn Store>, DurableError> {
    connect_with(url, Options::default()).await
}

/// Like [`connect`], with what a URL cannot say.
///
/// # Errors
/// As for [`connect`].
pub async fn connect_with(url: &str, options: Options) -> Result<Arc<dyn Store>, DurableError> {
    Ok(connect_sql(url, options).await?)
}

#[cfg_attr(not(any(feature = "postgres", feature = "sqlite")), expect(clippy::unused_async))]
#[cfg_attr(not(any(feature = "postgres", feature = "sqlite")), expect(unused_variables))]
async fn connect_sql(url: &str, options: Options) -> Result<Arc<dyn sql::Sql>, DurableError> {
    let url = unquoted(url);
    let invalid = |text: &str| Err(StoreErrorKind::Invalid.with(text));
    let connected = match url.strip_prefix("sqlite:") {
        #[cfg(feature = "sqlite")]
        Some(path) => sqlite::connect(path.strip_prefix("//").unwrap_or(path), options.is_lazy).await,
        #[cfg(not(feature = "sqlite"))]
        Some(_) => invalid("build cluster-durable with its feature `sqlite`"),
        #[cfg(feature = "postgres")]
        None if is_postgres(url) => postgres::connect(url, options).await,
        #[cfg(not(feature = "postgres"))]
        None if is_postgres(url) => invalid("build cluster-durable with its feature `postgres`"),
        None => invalid(why_unknown(url)),
    };
    connected.map_err(|error| DurableError::Store(error.into()))
}

/// Explains a URL that is of neither store.
fn why_unknown(url: &str) -> &'static str {
    if url.starts_with(['"', '\'']) {
        "its URL begins with a quote but does not end with one: close the quote, and remove any comment after it"
    } else {
        "its URL must be `postgres://USER:PASSWORD@HOST/DATABASE` or `sqlite:PATH`"
    }
}

/// Removes the spaces and quotes around a URL. Docker's `--env-file` leaves the quotes in a value.
pub(crate) fn unquoted(url: &str) -> &str {
    let url = url.trim();
    ['"', '\''].into_iter().find_map(|quote| url.strip_prefix(quote)?.strip_suffix(quote)).map_or(url, str::trim)
}

fn is_postgres(url: &str) -> bool {
    url.starts_with("postgres:") || url.starts_with("postgresql:") || has_keywords(url)
}

/// Where a URL leads, as far as the start of a node depends on it.
#[cfg(feature = "node")]
pub(crate) enum Place {
    File(String),
    /// A database server, with those of its hosts that are on other machines.
    Server(Vec<String>),
}

#[cfg(feature = "node")]
pub(crate) fn is_blank(url: &str) -> bool {
    unquoted(url).is_empty()
}

/// Tells a file from a server, given a URL that [`connect`] would accept.
#[cfg(feature = "node")]
pub(crate) fn place_of(url: &str) -> Place {
    let url = unquoted(url);
    match url.strip_prefix("sqlite:") {
        Some(path) => Place::File(sqlite::path_of(path.strip_prefix("//").unwrap_or(path)).to_owned()),
        #[cfg(feature = "postgres")]
        None => Place::Server(postgres::remote_hosts(url)),
        #[cfg(not(feature = "postgres"))]
        None => Place::Server(Vec::new()),
    }
}

/// Whether the text begins like libpq's `host=db user=app`.
fn has_keywords(url: &str) -> bool {
    url.split_once('=').is_some_and(|(word, _)| word.trim_end().chars().all(|c| c.is_ascii_lowercase() || c == '_'))
}

/// A database with transactions. Test yours with [`check_conformance`].
///
/// A method that has returned is durable, and every later call sees its effect. One that fails or is dropped may take
/// effect all the same, also later. No lock should outlast a process that is stopped in the middle of a call. All
/// numbers are below 2<sup>63</sup>.
///
/// A [`Head`] and the rows of its commit must become visible together, also after a call that has failed. Two-phase commit
/// without a snapshot across servers does not ensure that, and a new owner would overwrite acknowledged changes. The check
/// injects no faults, so a store can pass it and still break this rule.
///
/// A read returns the heads of its shards as a [proof](Proven). By that, an owner tells the answer of a standby or a former
/// primary from a current one. A store that wraps another must pass on each call and its whole answer.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Creates a group, with the default [`Head`] for each shard, unless it exists. Returns it as it is stored.
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group>;

    /// Whether the store has a group of this name, even a closed one, or awaits a new service after `cluster-durable init`
    /// and has not had such a group removed. A node in production asks this before it [opens](Self::open) its first group.
    /// That program works only on PostgreSQL and SQLite, so a store of another kind returns `true`, or has a step of its own.
    ///
    /// Where the tables do not exist, it creates none, and fails with [`StoreErrorKind::Missing`].
    async fn expects_group(&self, name: &str) -> io::Result<bool>;

    /// Raises a shard's token to at least `token`, and returns its head from just before.
    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head>;

    /// Returns what is stored for each look-up, in their order, and the heads of these shards. It may leave out bodies of
    /// more than `len_max` bytes, and should, since a call can have hundreds of look-ups.
    async fn read(&self, group: Group, shards: &[u32], lookups: &[Lookup], len_max: usize)
    -> io::Result<Proven<Found>>;

    /// Applies, as a whole, each commit whose shard has its token and the expected sequence, and skips the others.
    /// Returns the heads afterwards. The commits are for different shards, in ascending order.
    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>>;

    /// Returns a page of due messages and a head for each scan. The scans are of different shards until a page has been
    /// [by key](Page::is_by_key). No head shows whether a message of another shard counts, so return one only if no
    /// fail-over can lose it any more.
    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>>;

    /// Says which shards have a message that is due, for all groups of a node in one call. No body is read, and no proof
    /// is needed. The positions of a group follow each other, and are of different shards.
    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled>;

    /// Deletes up to `limit` receipts of these shards that expire before their shard's clock, and returns how many.
    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32>;

    /// Returns a group without creating it, and the highest [version](Commit::version) that it has, which is at least 1.
    ///
    /// A server that may lack acknowledged commits should fail instead of returning `None`. A message whose handler
    /// sends to the group keeps its place after an error, and is postponed after `None`.
    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>>;

    /// Returns the first `limit` keys with a state from `from` on, in the order of their bytes. They are of all shards, and the
    /// head is that of `shard`.
    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>>;

    /// Lists and counts messages, for an operator or for the new owner of some shards. It may scan them. An answer that
    /// lacks acknowledged commits can let a message overtake a failing one, so do not ask a standby.
    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected>;

    /// Whether the program `cluster-durable` has taken this very group out of service here, as a restore does. That program
    /// works only on PostgreSQL and SQLite, so a store of another kind returns `false`.
    async fn has_withdrawn_group(&self, group: Group) -> io::Result<bool>;

    /// Tests whether this node's way to the database carries its reads and commits, and changes no row. A node calls it after
    /// a timeout, and leaves its shards to other nodes while only its own probe fails. So it must not depend on any one row.
    ///
    /// Send 16 KiB, get as much back, and make an empty commit, as the store of PostgreSQL does. A node keeps its shards
    /// while it loses only what the probe leaves out.
    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()>;

    /// Says that an answer was out of date, so that later calls should use new connections. A store with only one server
    /// has nothing to do.
    fn reconnect(&self);

    /// Acts as the [arbiter](Arbiter::Store) of groups. Each node calls it about twice a second, one call at a time. It should
    /// not wait behind the other calls, since a node whose heartbeats are late loses its shards. It is never called for a
    /// group with voters.
    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling>;
}

/// The rows of a read, and the proof of how current they are. An owner discards those of a shard whose head lacks one of
/// its commits.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proven<T> {
    /// What was read.
    pub rows: Vec<T>,
    /// The heads of the shards that were named, in their order.
    pub heads: Vec<Head>,
}

impl<T> Proven<T> {
    /// Read the heads on the same server as the rows: in the same snapshot, or before them.
    #[must_use]
    pub const fn new(rows: Vec<T>, heads: Vec<Head>) -> Self {
        Self { rows, heads }
    }
}

/// A group in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group {
    /// The number that the store has chosen for the group.
    pub id: u32,
    /// The number of its shards. It is 0 while the program `cluster-durable` keeps the group's name closed, as during a
    /// move. [`Store::find`] does not return such a group.
    pub shards: u32,
    /// Identifies the process that created it, so that members can tell different databases apart.
    pub origin: u64,
}

/// The row that decides whose work on a shard counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Head {
    /// The fencing token of the latest owner.
    pub token: u64,
    /// Rises with every commit.
    pub sequence: u64,
    /// For how many milliseconds the shard has been served. Receipts expire by this clock.
    pub clock: u64,
}

/// Something to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The state of a key.
    State(String),
    /// The body of the receipt with this id.
    Receipt(Bytes),
}

/// The answer to a [`Lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The store has no such row.
    Nothing,
    /// The row's body.
    Body(Bytes),
    /// The length of a body that was too long to be returned.
    Length(usize),
}

impl Found {
    pub(crate) fn into_body(self) -> Option<Bytes> {
        if let Self::Body(body) = self { Some(body) } else { None }
    }
}

/// The changes of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The shard.
    pub shard: u32,
    /// The sequence that its head must have.
    pub expected: u64,
    /// The shard's head afterwards. The stored head must have this token already.
    pub head: Head,
    /// The new states by their key, which may hold any character. `None` deletes the state.
    pub states: BTreeMap<String, Option<Bytes>>,
    /// The new receipts, each under an id that the group does not have yet.
    pub receipts: BTreeMap<Bytes, Receipt>,
    /// New messages, for any shard of the group.
    pub sent: Vec<Message>,
    /// The messages to delete.
    pub consumed: Vec<Position>,
    /// New messages for other groups. The call fails unless the store has each of those as it is given here.
    pub forwarded: Vec<(Group, Message)>,
    /// Each deletes the messages of a key whose ids begin with these bytes, before the new ones are added.
    pub cancelled: BTreeSet<(String, Bytes)>,
    /// For some named timers in `cancelled`, an id before which the timer has no row.
    pub(crate) cancelled_from: BTreeMap<Bytes, Vec<u8>>,
    /// Each deletes all messages of a key, and empties the bodies of its receipts, before the new ones are added. If there are
    /// thousands of receipts, [`Store::expire`] may finish that.
    pub erased: BTreeSet<String>,
    /// By their ids, the keys of those new receipts that an erasure has to find.
    pub receipt_keys: BTreeMap<Bytes, String>,
    /// The [version](crate::Entity::VERSION) of its states and new messages, or 0.
    pub version: u32,
}

impl Commit {
    /// An empty commit that expects this head, and leaves it as it is.
    pub(crate) fn after(shard: u32, head: Head) -> Self {
        Self { shard, expected: head.sequence, head, ..Self::default() }
    }

    /// The keys whose messages are deleted, each with the prefix of those messages' ids.
    pub(crate) fn withdrawn(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let erased = self.erased.iter().map(|key| (&**key, &[][..]));
        erased.chain(self.cancelled.iter().map(|(key, prefix)| (&**key, &prefix[..])))
    }

    /// If a withdrawn prefix is that of a named timer, the ids among which its rows are.
    #[cfg(any(feature = "postgres", feature = "sqlite"))]
    pub(crate) fn settings_of(&self, prefix: &[u8]) -> Option<std::ops::Range<Vec<u8>>> {
        let end = crate::encoding::message_id::after_settings(prefix)?;
        Some(self.cancelled_from.get(prefix).map_or(prefix, Vec::as_slice).to_vec()..end)
    }

    /// All new messages, each with its receiver's group.
    pub(crate) fn messages(&self, own: Group) -> impl Iterator<Item = (Group, &Message)> {
        let forwarded = self.forwarded.iter().map(|(group, message)| (*group, message));
        self.sent.iter().map(move |message| (own, message)).chain(forwarded)
    }
}

/// The proof that a request was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The time after which the receipt may be deleted, on its shard's [clock](Head::clock).
    pub expires: u64,
    /// Holds the reply.
    pub body: Bytes,
}

/// Identifies a message, and orders it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The receiver's shard.
    pub shard: u32,
    /// The time at which the message is due, in milliseconds since 1970.
    pub due: u64,
    /// The message's id. Ids are compared byte by byte.
    pub id: Bytes,
}

impl Position {
    /// Whether its message was left with [`Turn::send`](crate::Turn::send), and is no timer. Its id then begins with a 3.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.id.first() == Some(&crate::encoding::message_id::PLAIN_MESSAGE)
    }

    /// The position before all messages of a shard that are due at this time or later.
    pub(crate) fn before(shard: u32, due: u64) -> Self {
        Self { shard, due, id: Bytes::new() }
    }
}

/// A message that has not been applied yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Its primary key within the group.
    pub position: Position,
    /// The receiver.
    pub key: String,
    /// How often its handler has failed.
    pub failures: u32,
    /// Holds the request.
    pub body: Bytes,
}

fn body_bytes(messages: &[Message]) -> usize {
    messages.iter().map(|message| message.body.len()).sum()
}
