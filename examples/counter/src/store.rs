//! What the counters need of a database, and a model of one.

use std::collections::BTreeMap;
use std::io;

/// The counters of one shard.
pub type Counts = BTreeMap<String, u64>;

/// A connection to a database that checks fencing tokens.
pub trait Store: Send + Sync + 'static {
    /// Refuses lower tokens for this shard from now on.
    fn fence(&self, shard: u32, token: u64) -> impl Future<Output = io::Result<()>> + Send;

    /// All counters of a shard.
    fn read(&self, shard: u32) -> impl Future<Output = io::Result<Counts>> + Send;

    /// Checks the token and sets a counter, in one transaction.
    fn write(&self, shard: u32, token: u64, key: &str, value: u64) -> impl Future<Output = io::Result<()>> + Send;
}

/// Such a database in memory, for the demonstration and the tests.
#[derive(Debug, Default)]
pub struct Database {
    tokens: BTreeMap<u32, u64>,
    counts: BTreeMap<u32, Counts>,
}

impl Database {
    /// See [`Store::fence`].
    ///
    /// # Errors
    /// The shard has a later owner.
    pub fn fence(&mut self, shard: u32, token: u64) -> io::Result<()> {
        let highest = self.tokens.entry(shard).or_default();
        if token < *highest {
            return Err(io::Error::other(format!("shard {shard} has a later owner: token {token} is below {highest}")));
        }
        *highest = token;
        Ok(())
    }

    /// See [`Store::read`].
    #[must_use]
    pub fn read(&self, shard: u32) -> Counts {
        self.counts.get(&shard).cloned().unwrap_or_default()
    }

    /// See [`Store::write`]. Returns the former value.
    ///
    /// # Errors
    /// The shard has a later owner.
    pub fn write(&mut self, shard: u32, token: u64, key: &str, value: u64) -> io::Result<u64> {
        self.fence(shard, token)?;
        Ok(self.counts.entry(shard).or_default().insert(key.to_owned(), value).unwrap_or(0))
    }
}
