//! Flow control: the limits on memory and concurrency, and the queues in which work waits for them. These are building
//! blocks without I/O, which links, handlers, the router and peers put to use. `docs/dev/links.md` has the whole
//! argument.
//!
//! Backpressure alone can deadlock, because a handler may call a node that is waiting for that very handler. So a wait
//! here either cannot be circular, or is given up when nothing moves.
//!
//! | file | what it limits or records | on which side |
//! |---|---|---|
//! | `limiter` | any weight, as a semaphore that sheds its queue | both |
//! | `key_order` | the order of work with the same key | both |
//! | `read_budget` | the memory of long bodies that are read but not handled | receiver |
//! | `buffer_pool` | the buffers of such bodies, for reuse | both |
//! | `start_limit` | handlers that are spawned but have not begun | receiver |
//! | `reply_backlog` | replies that wait to be sent | receiver |
//! | `handler_lock` | one handler at a time, for a node's messages to itself | the node itself |
//! | `activity`, `stalls` | what a node is doing, and what makes no progress | both |
//!
//! # Terms
//!
//! - A *channel* is the number that selects a handler. A *lane* is the queue or stream for the messages of one
//!   priority, or for all that have an order key.
//! - A body is *short* up to 4 KiB, and *long* above.
//! - A *weight* is what something counts against a limit, usually its bytes plus an overhead.
//! - To *shed* a waiter is to refuse it with an error that is safe to retry.
//! - A *stall* is work that has made no progress for ten seconds.
//! - A wait is *circular* if what it waits for is itself waiting for the waiter, perhaps through other nodes.
//! - A *link* is a connection to another node, and a *frame* is one unit of data on one of its streams. The *router*
//!   reads the frames that arrive and calls the handlers. A *peer* is the local handle that sends to one node.
//! - A *member* is a node of the cluster. A *client* calls members without being one.
//! - An *item* is a message or request with an *order key*. One sender's items with one key are handled in order.
//! - A *ticket* is the future through which a sender awaits the outcome of a message.
//!
//! # Rules
//!
//! - Whatever is counted is given back when its guard is dropped, so a cancelled future leaks nothing. Whoever holds
//!   the guard decides how long it counts.
//! - No mutex is held across an await.
//! - Time comes from tokio's clock, which tests and simulations control.
//! - A `Gauge` is an atomic count, which `raise` increases until its guard is dropped. It limits and wakes nothing.
//! - `reachable!` marks a branch that the simulations must reach. It does not change what the code does.

pub(crate) mod activity;
pub(crate) mod buffer_pool;
pub(crate) mod client_hold;
pub(crate) mod handler_lock;
pub(crate) mod key_order;
#[doc(hidden)]
pub mod limiter;
pub(crate) mod read_budget;
pub(crate) mod reply_backlog;
pub(crate) mod stalls;
pub(crate) mod start_limit;
