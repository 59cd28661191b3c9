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
//! | `finisher` | handlers whose callers have gone, for a shutdown to wait for | receiver |
//! | `handler_lock` | one handler at a time, for a node's messages to itself | the node itself |
//! | `activity`, `stalls` | what a node is doing, and what makes no progress | both |
//!
//! # Rules
//!
//! - Whatever is counted is given back when its guard is dropped, so a cancelled future leaks nothing. Whoever holds
//!   the guard decides how long it counts.
//! - No mutex is held across an await.
//! - Time comes from tokio's clock, which tests and simulations control.

pub(crate) mod activity;
pub(crate) mod buffer_pool;
pub(crate) mod client_hold;
pub(crate) mod finisher;
pub(crate) mod handler_lock;
pub(crate) mod key_order;
pub(crate) mod limiter;
pub(crate) mod read_budget;
pub(crate) mod reply_backlog;
pub(crate) mod stalls;
pub(crate) mod start_limit;
