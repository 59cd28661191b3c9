//! The application's handlers: their traits, what they are told, where they run, and the record of what they have
//! handled. The router, one layer up, reads the streams and calls them.
//!
//! | file | what it does |
//! |---|---|
//! | `traits` | defines the handlers of messages, requests and streams |
//! | `context` | tells a handler its sender and deadline, and passes these on to its own calls |
//! | `placement` | decides whether a handler runs in the task that calls it, or spawns and drives one for it |
//! | `threads` | keeps the long polls of such tasks from taking all workers |
//! | `spawned` | runs handlers on another runtime, if the application asks for it |
//! | `panics` | contains a panic, and times each poll |
//! | `inbox` | queues the messages that have no handler, for `Peer::receive` |
//! | `delivery_log` | recognises resent messages, and keeps their outcomes |
//!
//! # Where a handler runs
//!
//! 1. `placement` decides whether the handler gets a task at once or only when it yields, for each request, and each
//!    message that has a key or comes from the node itself. The other messages always run in their lane's task, and
//!    streams have no placement.
//! 2. `threads` is used only by `placement`, within the tasks that it has made. It decides for each poll whether that
//!    may stay on its worker. Both keep their state for each channel, and use the current runtime.
//! 3. `spawned` is independent of both, and applies to all three kinds of handlers. The router wraps a handler in it
//!    when the handler is added. The first two steps then place and time only the wrapper, which waits for the result.
//!
//! # The way of a message
//!
//! 1. The lane asks the sender's delivery log whether the message is new, and skips it if not.
//! 2. If its channel has a handler, the router makes a context, and runs the handler with its panics caught. Otherwise
//!    the message waits in the sender's inbox.
//! 3. The handler's result, or the application's taking it from the inbox, settles the message in the log.
//! 4. The lane writes the log's next report to the sender, which keeps the message until then.
//!
//! Every accepted message must be settled exactly once, or its sender waits for the outcome in vain.

pub(crate) mod context;
pub(crate) mod delivery_log;
pub(crate) mod inbox;
pub(crate) mod panics;
pub(crate) mod placement;
pub(crate) mod spawned;
mod threads;
pub(crate) mod traits;
