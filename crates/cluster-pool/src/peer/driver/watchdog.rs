//! Watches a peer's queue and inbox while they hold messages, and reports those that do not move.
//!
//! Both functions run beside the driver, and never return. They poll every `STALL_TIMEOUT`, one second, but only while
//! there are messages, so an idle peer has no timer.
//!
//! Each poll takes the new guards before it drops the old ones, so a stall that lasts is logged only once.
//!
//! Three waits depend on these polls to end. Each has its own time limit, and may last up to one interval longer:
//!
//! - Senders behind one that is not polled wait for `WaitList::revoke_unused`. While no sender comes or goes and the
//!   queue stands still, only the watchdog has that called.
//! - Messages in an inbox that has never been read wait for `Inbox::expire`.
//! - A sender that a stuck reader of this node may be waiting for gets its `Bypass` only once `watch_inbox` has listed
//!   the stall.

use std::convert::Infallible;

use cluster_sites::planted;

use crate::flow::read_budget::STALL_TIMEOUT;
use crate::flow::stalls::{REPORT_AFTER, StallGuard, StallKind};
use crate::peer::shared::Shared;

/// Reports the flows whose messages get no outcomes.
pub(super) async fn watch_queue(shared: &Shared) -> Infallible {
    let stalls = &shared.router.activity().stalls;
    loop {
        shared.queued.notified().await;
        let mut _stalled: Vec<StallGuard<'_>> = Vec::new();
        while shared.state.lock().has_messages() {
            tokio::time::sleep(STALL_TIMEOUT).await;
            shared.offer_room();
            let now = shared.now();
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
        while let Some((channel, since)) = inbox.unread() {
            let hold = || router.activity().stalls.hold(StallKind::IncomingMessages, node, channel, since);
            _stalled = (since.elapsed() >= REPORT_AFTER).then(hold);
            tokio::time::sleep(STALL_TIMEOUT).await;
            if planted!(InboxWaitsForEver) {
                continue;
            }
            // Each expired message must be settled in its `deliveries`, the log of outcomes that this node reports to
            // the sender, or the sender gets none.
            for arrived in inbox.expire(router.handles_messages()) {
                arrived.deliveries.handle(arrived.number).ended(router.unserved(node, arrived.received.channel));
            }
        }
    }
}
