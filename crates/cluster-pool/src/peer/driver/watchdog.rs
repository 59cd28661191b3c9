//! Watches a peer's queue and inbox while they hold messages, and reports those that do not move.
//!
//! Both functions run beside the driver, and never return. They poll every `STALL_TIMEOUT`, one second, but only while
//! there are messages, so an idle peer has no timer. A *flow* is the messages of one priority, or of one order key.
//!
//! `Stalls::hold` logs a new stall, and lists it in `Router::stalls` until its guard is dropped. Each poll takes the
//! new guards before it drops the old ones, so a stall that lasts is logged only once.
//!
//! Three waits depend on these polls to end. Each has its own time limit, and may last up to one interval longer:
//!
//! - Senders wait in order for *room*, which is free capacity in the queue. Room is set aside for a sender when it is
//!   woken. If its future is not polled, those behind it wait until `offer_room` takes that room back, after a second.
//!   While no sender comes or goes and the queue stands still, only the watchdog calls that.
//! - Messages in an inbox that has never been read are refused after 60 s, or after 5 s if there are 100 or more. The
//!   limit is 1 s if the node has handlers for messages, and the peer was made only to send.
//! - A stalled handler or reader of this node may be waiting for a sender that waits for room. So while a stall of
//!   incoming messages is listed, a sender whose flow has not moved for ten seconds uses the queue's reserve instead.
//!   The router lists the stalls of handlers, and `watch_inbox` those of the inbox.

use std::convert::Infallible;

use crate::flow::read_budget::STALL_TIMEOUT;
use crate::flow::stalls::{REPORT_AFTER, StallGuard, StallKind};
use crate::peer::shared::Shared;
use crate::planted::Loss;

/// Reports the flows whose messages get no outcomes.
pub(super) async fn watch_queue(shared: &Shared) -> Infallible {
    let stalls = &shared.router.activity().stalls;
    loop {
        // Notified when a message is queued and none was outstanding, or a sender begins to wait for room.
        shared.queued.notified().await;
        let mut _stalled: Vec<StallGuard<'_>> = Vec::new();
        while shared.state.lock().has_messages() {
            tokio::time::sleep(STALL_TIMEOUT).await;
            shared.offer_room();
            let now = shared.now();
            // `heads` gives the channel of each flow's oldest message, and since when the receiver has settled none of
            // that flow.
            let still: Vec<_> =
                shared.state.lock().flows.heads().filter(|(_, at)| now.since(*at) >= REPORT_AFTER).collect();
            let hold = |(channel, at)| stalls.hold(StallKind::OutgoingMessages, &shared.node, channel, shared.at(at));
            _stalled = still.into_iter().map(hold).collect();
        }
    }
}

/// Reports an inbox that is not read, and refuses the messages for which no reader has come.
pub(super) async fn watch_inbox(shared: &Shared) -> Infallible {
    let Shared { inbox, router, node, .. } = shared;
    loop {
        inbox.filled().await;
        let mut _stalled = None;
        // `filled` returns when a message has been added. `unread` is `None` once the inbox is empty, and `since` is
        // when a message was last taken, or the first came.
        while let Some((channel, since)) = inbox.unread() {
            let hold = || router.activity().stalls.hold(StallKind::IncomingMessages, node, channel, since);
            _stalled = (since.elapsed() >= REPORT_AFTER).then(hold);
            tokio::time::sleep(STALL_TIMEOUT).await;
            if shared.pool.has_loss(Loss::InboxWaitsForEver) {
                continue;
            }
            // Each expired message must be settled in its `deliveries`, the log of outcomes that this node reports to
            // the sender, or the sender gets none. `unserved` counts and logs the refusal, and returns its detail.
            for arrived in inbox.expire(router.handles_messages()) {
                arrived.deliveries.handle(arrived.number).ended(router.unserved(node, arrived.received.channel));
            }
        }
    }
}
