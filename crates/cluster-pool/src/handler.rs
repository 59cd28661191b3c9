//! The application's handlers: their traits, what they are told, where they run, and the record of what they have
//! handled. The router, one layer up, reads the streams and calls them.
//!
//! | file | what it does |
//! |---|---|
//! | `traits` | defines the handlers of messages, requests and streams |
//! | `context` | tells a handler its sender and deadline, and passes these on to its own calls |
//! | `placement`, `threads` | chooses between running a handler inline, in a task, or off tokio's workers |
//! | `spawned` | runs handlers on another runtime, if the application asks for it |
//! | `panics` | contains a panic, and times each poll |
//! | `inbox` | queues the messages that have no handler, for `Peer::receive` |
//! | `delivery_log` | recognises resent messages, and keeps their outcomes |
//!
//! # Terms
//!
//! - A *channel* is the number that selects a handler.
//! - A *lane* is a stream that carries many messages or requests of one sender, and is read by one task. After a
//!   reconnect, a new lane continues the numbering of the old one.
//! - A message is *settled* once it has an *outcome*: a code that says whether it was taken. A *detail* is the reason
//!   for a refusal, or the reply to a request with an order key. A *report* takes both back to the sender.
//! - A *peer* is the local handle for another node.

pub mod context;
pub(crate) mod delivery_log;
pub(crate) mod inbox;
pub(crate) mod panics;
pub(crate) mod placement;
pub(crate) mod spawned;
mod threads;
pub(crate) mod traits;
