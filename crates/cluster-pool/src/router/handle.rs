//! The handle of a router. Its methods lie in the parent module and beside this one.

use std::sync::Arc;

use super::Table;
use crate::flow::activity::Activity;
use crate::handler::context::Owner;

/// Serves what peers send. Cheap to clone; clones are the same router.
///
/// Only members reach a handler, until its channel is [opened to clients](Router::open_to_clients).
///
/// # Where handlers run
/// Handlers run on the runtime of the links, which is yours unless you set `[links] threads`. One sender's requests
/// use all its threads. A running handler never waits for another's reply to be written.
///
/// Concurrency limits apply only before a handler starts, so they cannot deadlock it. For example, it may await while
/// it holds a connection for which others wait in `block_in_place`. Handlers that block must mind three things:
///
/// - **Starts are limited** on a channel whose handlers block or compute for 2 ms or more without yielding. With N
///   worker threads, at most N + 1 such handlers run before their first yield. So a handler must yield before it
///   blocks to wait for a later call on its channel. A new channel begins with this limit.
/// - **Quick handlers begin in a shared task**, one for each sender, and get their own when they first yield. One that
///   blocks before that delays the sender's other calls. So if a handler blocks only rarely, use `spawn_blocking`.
/// - **Handlers that await and then block take a thread each.** If they take all of tokio's `max_blocking_threads`,
///   512 by default, the runtime stands still. Keep them below that number with [`Router::answer_limited`].
///
/// If handlers keep all threads of your runtime busy, move them to another runtime with [`RouterBuilder::run_on`](super::builder::RouterBuilder::run_on).
///
/// # When a caller goes
/// A request's handler that has begun runs to its end, even if its caller times out, drops the call or loses its link.
/// The caller gets its timeout on time, and [`Context::cancellation`](crate::handler::context::Context::cancellation) tells the handler. A handler that has not begun
/// by then never does.
///
/// The handler keeps its order key, its memory and its place in [a limit](Self::answer_limited). It and its own calls
/// get 30 s more. After that it is dropped, which is logged and [counted](super::stats::RouterStats::cut_short). A shutdown waits for
/// it, but only within its own timeout.
///
/// For a long poll or a pure read, that work is wasted, so call [`cancel_on_drop`](Self::cancel_on_drop). The handlers
/// of streams, streaming calls and gRPC are always dropped at their deadline.
///
/// # Calls to the node itself
/// Such a call has the same order, priorities, time to live and cancellation as any other, with two differences:
///
/// - Messages without an order key are handled one at a time, whatever their priorities. A handler may still send the
///   node a message of another priority and await its ticket. That message and the earlier ones of its priority then
///   run meanwhile. Waiting for such a message in any other way deadlocks, unless the message has an order key.
/// - The handler of a request may or may not run in its caller's task, so do not rely on task-locals.
///
/// # Deadlocks
/// Handlers may forward requests, call back, send messages and hold long polls. Their calls have separate budgets in
/// bytes. Beyond those, a call fails instead of waiting, and `is_overloaded()` is true for its error. A task that a
/// handler spawns gets these budgets only within [`Context::run`](crate::Context::run). Without that, the node takes up
/// to about 10 s to notice a circular wait.
///
/// Your own code can still deadlock, unless it keeps to these rules:
///
/// - A message handler must not wait for anything that depends on a later message of the same sender and priority, or
///   of the same order key. That message is handled only after the handler returns.
/// - A handler must not block its thread to wait for a handler that has not begun.
/// - Two nodes must not each await the outcome of their own message before they take the other's.
/// - If you use [`Peer::receive`](crate::Peer::receive), read from all peers concurrently. A message in an inbox holds
///   its memory until it is taken.
/// - Poll a request's future, or drop it. Until then it holds its part of the budget.
///
/// # Overload
/// An overloaded node sheds load, so that its handlers work for callers that are still waiting. It never starts a
/// request whose deadline has passed. It also refuses one that has spent four fifths of its timeout in a link's queue.
///
/// If handlers share something scarce, such as connections to a database, limit them with [`Router::answer_limited`].
/// Do not use a semaphore of your own, because the node cannot shed its queue. If a request that was queued for such a
/// limit times out after 1 s, the node rejects all queued requests that have under 2 s left.
///
/// If messages get no outcome for 10 s, or a channel's requests keep timing out for that long, the node logs a
/// [`Stall`](crate::flow::stalls::Stall). Its health report names the member and the channel, and the metric `cluster_stuck` counts it. Long polls
/// that merely wait do not count. The node stays ready, because the cause may be another node.
///
/// # Messages without a handler
/// A message on a channel without a handler is refused with a warning in the log, unless the application reads it with
/// [`Peer::receive`](crate::Peer::receive). Before the first call of `receive`, the message waits for one second. If
/// the application has already taken that sender's `Peer`, or has no message handlers, it waits as long as `receive`
/// says.
///
/// Move blocking work into `spawn_blocking`. Code that blocks all threads of its runtime holds up the data links, and
/// peers close those after 7 s.
#[derive(Debug, Clone, Default)]
pub struct Router(
    pub(super) Arc<Table>,
    /// The value given to `owned_by`, if any.
    pub(super) Owner,
    /// Not in the table, because `owned_by` begins a new one: nodes that share handlers keep their stalls, their counts
    /// of running work and the order of their keys apart.
    pub(super) Arc<Activity>,
);
