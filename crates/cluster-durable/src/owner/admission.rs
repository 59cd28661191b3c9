//! Admission control: what a request or a message must hold before it may work, and for how long it waits for that.
//!
//! | module | decides |
//! |---|---|
//! | `deadlines` | when a waiting request is refused |
//! | `key_locks` | whose turn it is at a key |
//! | `byte_budget` | how many bytes may be in handlers, or wait for a commit |
//! | `fair_queue` | in which order those that wait are served |
//! | `batch_size` | how large a call to the store may be |
//!
//! These types know nothing of shards or the store. `turn` combines them.
//!
//! A *request* has a caller that waits for the answer. A *message* was left in the store by a handler, and has no
//! caller.

pub(crate) mod batch_size;
pub(crate) mod byte_budget;
pub(crate) mod deadlines;
pub(crate) mod fair_queue;
pub(crate) mod key_locks;
