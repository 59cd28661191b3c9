//! What this node keeps in memory for the shards that it owns: a write-back cache with a journal.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit.
//!
//! A turn stages its `effects` in the `journal` of its `loaded` shard, which then waits in the `commit_queue`. The
//! `cache` spares later turns a read. The `registry` lists the loaded shards, and `freshness` compares an answer of the
//! store with what a shard has committed. Nothing here calls the store.

pub(crate) mod cache;
pub(crate) mod commit_queue;
pub(crate) mod effects;
pub(crate) mod freshness;
pub(crate) mod journal;
pub(crate) mod loaded;
pub(crate) mod registry;
