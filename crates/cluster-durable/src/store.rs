//! Where the state is kept. Most programs need only [`connect`]; the rest is for those who bring another database.

mod conformance;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sim")]
mod simulated;
#[cfg(feature = "sqlite")]
mod sqlite;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

pub use async_trait::async_trait;
pub use bytes::Bytes;

use crate::error::DurableError;
pub use conformance::check_conformance;
#[cfg(feature = "sim")]
pub use simulated::Tables;

/// Opens a database, and creates its tables if they are missing. Several groups can share the result.
///
/// - `sqlite:PATH` is a file, which the processes of one machine can share.
/// - `postgres://USER:PASSWORD@HOST/DATABASE` uses up to four connections. Unless the host is this machine or the URL
///   ends in `?sslmode=disable`, it needs TLS 1.3 and a certificate for the host's name. That must come from one of the
///   system's authorities, or from one in the file that `?sslrootcert=PATH` names.
///
/// # Errors
/// The URL is wrong, its store's feature is off, the database cannot be reached, or its tables have a newer format. No
/// error shows the password.
#[cfg_attr(not(any(feature = "postgres", feature = "sqlite")), expect(clippy::unused_async))]
pub async fn connect(url: &str) -> Result<Arc<dyn Store>, DurableError> {
    let url = url.trim();
    let lacks = |feature| io::Error::other(format!("build cluster-durable with its feature `{feature}`"));
    let connected = match url.split_once(':') {
        #[cfg(feature = "postgres")]
        Some(("postgres" | "postgresql", _)) => postgres::connect(url).await,
        #[cfg(feature = "sqlite")]
        Some(("sqlite", path)) => sqlite::connect(path.strip_prefix("//").unwrap_or(path)).await,
        _ if url.starts_with("postgres:") || url.starts_with("postgresql:") => Err(lacks("postgres")),
        _ if url.starts_with("sqlite:") => Err(lacks("sqlite")),
        _ => Err(io::Error::other("its URL must be `postgres://USER:PASSWORD@HOST/DATABASE` or `sqlite:PATH`")),
    };
    connected.map_err(DurableError::Store)
}

#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn check_format(found: i32) -> io::Result<()> {
    if found == 1 {
        return Ok(());
    }
    Err(io::Error::other(format!("its tables have format {found}, and this program knows only 1: upgrade the program")))
}

/// A database with transactions. Test yours with [`check_conformance`].
///
/// A method that has returned is durable, and every later call sees its effect. One that fails or is dropped may take
/// effect all the same, also later. No lock should outlast a process that is stopped in the middle of a call. All
/// numbers are below 2<sup>63</sup>.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Creates a group, with the default [`Head`] for each shard, unless it exists. Returns it as it is stored.
    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group>;

    /// Raises a shard's token to at least `token`, and returns its head from just before.
    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head>;

    /// Returns what is stored for each look-up, in their order.
    async fn read(&self, group: Group, lookups: &[Lookup]) -> io::Result<Vec<Option<Bytes>>>;

    /// Applies, as a whole, each commit whose shard has its token and the expected sequence, and skips the others.
    /// Returns the heads afterwards. The commits are for different shards, in ascending order.
    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>>;

    /// For each position, returns the first `limit` messages after it in its shard that are due by `now`, in any order.
    async fn due(&self, group: Group, after: &[Position], now: u64, limit: u32) -> io::Result<Vec<Message>>;

    /// Deletes up to `limit` receipts of these shards that expire before their shard's clock, and returns how many.
    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32>;
}

/// A group in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group {
    /// Chosen by the store.
    pub id: u32,
    /// The number of its shards.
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

/// The changes of one shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Commit {
    /// The shard.
    pub shard: u32,
    /// The sequence that its head must have.
    pub expected: u64,
    /// Its head afterwards. It must have this token already.
    pub head: Head,
    /// By key, which may hold any character. `None` deletes the state.
    pub states: BTreeMap<String, Option<Bytes>>,
    /// By an id that the group does not have yet.
    pub receipts: BTreeMap<Bytes, Receipt>,
    /// New messages, for any shard of the group.
    pub sent: Vec<Message>,
    /// The messages to delete.
    pub consumed: Vec<Position>,
}

impl Commit {
    pub(crate) fn after(shard: u32, head: Head) -> Self {
        Self { shard, expected: head.sequence, head, ..Self::default() }
    }
}

/// The proof that a request was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// On its shard's [clock](Head::clock).
    pub expires: u64,
    /// Holds the reply.
    pub body: Bytes,
}

/// Identifies a message, and orders it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The receiver's shard.
    pub shard: u32,
    /// In milliseconds since 1970.
    pub due: u64,
    /// Compared byte by byte.
    pub id: Bytes,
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
