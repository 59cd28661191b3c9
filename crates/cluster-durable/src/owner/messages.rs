//! The loops that bring stored messages to their handlers: the relay of a transactional outbox.
//!
//! The `poller` asks which shards have due messages, the `fetcher` reads them, and `delivery` runs them. The `survey`
//! finds the failing and held messages of a new shard. These loops only do the I/O.
//! What to read or run next is decided by the `scheduler`, so change a policy there.

pub(crate) mod delivery;
pub(crate) mod fetcher;
mod outcome;
pub(crate) mod poller;
pub(crate) mod survey;
