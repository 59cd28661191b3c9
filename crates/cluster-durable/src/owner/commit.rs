//! The loops that write to the store.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit.
//!
//! The `writer` commits what the turns have staged, and then `hints` tells the receivers of new messages. The `sweeper`
//! deletes expired receipts. `owner::start` runs each as a task. `timer_bounds` shortens the store's search for the
//! timers that a commit replaces.

pub(crate) mod hints;
pub(crate) mod sweeper;
mod timer_bounds;
pub(crate) mod writer;
