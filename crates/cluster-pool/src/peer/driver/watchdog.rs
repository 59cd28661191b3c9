//! Watches a peer's queue and inbox while they hold messages, and reports those that do not move.
//!
//! Both functions run beside the driver, and never return. They poll once a second, but only while there are messages,
//! so an idle peer has no timer. A stall is listed for as long as its guard is held.
//!
//! `Stalls::hold` logs a new stall, lists it in `Router::stalls`, and returns its guard. Each poll takes the new guards
//! before it drops the old ones, so a stall that lasts is logged only once. A *flow* is the messages of one priority,
//! or of one key.
//!
//! These are more than reports. A sender that waits for room gives up if a stall of incoming messages is listed and its
//! own flow does not move. And nothing else expires the inbox, or offers room again while the queue stands still.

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
            // Room that was set aside for a waiting sender, and has not been used, goes to the next one.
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
            // The inbox gives up its messages if its first reader has not come in time, which may be sooner on a node
            // that has handlers for messages. Each must be settled in the delivery log of the lane that brought it,
            // which tells its sender. `unserved` counts and logs the refusal, and returns its code and reason.
            for arrived in inbox.expire(router.handles_messages()) {
                arrived.deliveries.handle(arrived.number).ended(router.unserved(node, arrived.received.channel));
            }
        }
    }
}
