//! What a node holds back until it knows its cluster.
//!
//! Members dial a restarted node at once, and its application asks at once. Until the node has another member's list,
//! "no keys" and "not a member" would be guesses. So they are again while it is isolated.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_pool::internal::ClientHold;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long members' calls wait in all.
const HOLD_MAX: Duration = ClientHold::WAIT_MAX;

/// Written by the loop after it has published the members.
#[derive(Debug, Default)]
pub(crate) struct FirstJoin {
    is_pending: AtomicBool,
    /// How often the node has lost or regained touch with its cluster: odd while it is out of touch.
    contact_changes: AtomicU64,
    /// Notified when either of the two above has changed.
    changed: Notify,
    calls_released: CancellationToken,
    loop_ended: CancellationToken,
}

impl FirstJoin {
    /// Whether the node was told of other members, and does not know them yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// Returns whether that is a change.
    pub(crate) fn set_pending(&self, is_pending: bool) -> bool {
        let is_change = self.is_pending.swap(is_pending, Ordering::AcqRel) != is_pending;
        if is_change {
            self.changed.notify_waiters();
        }
        is_change
    }

    /// Waits until no first join is pending. Returns `false` if the node has ended before that. Cancel safe.
    pub(crate) async fn over(&self) -> bool {
        loop {
            let changed = self.changed.notified();
            if !self.is_pending() {
                return true;
            }
            if self.loop_ended.run_until_cancelled(changed).await.is_none() {
                return false;
            }
        }
    }

    pub(crate) fn note_loop_ended(&self) {
        self.loop_ended.cancel();
    }

    pub(crate) fn contact_epoch(&self) -> Option<u64> {
        let changes = self.contact_changes.load(Ordering::Acquire);
        changes.is_multiple_of(2).then_some(changes / 2)
    }

    /// Returns whether that is a change.
    pub(crate) fn set_out_of_touch(&self, is_out_of_touch: bool) -> bool {
        let is_change = self.contact_epoch().is_none() != is_out_of_touch;
        if is_change {
            self.contact_changes.fetch_add(1, Ordering::AcqRel);
            self.changed.notify_waiters();
        }
        is_change
    }

    /// Whether the node knows its cluster, and has not been out of touch since this [epoch](Self::contact_epoch) began.
    pub(crate) fn is_in_touch_since(&self, epoch: u64) -> bool {
        !self.is_pending() && self.contact_epoch() == Some(epoch)
    }

    /// Waits until [`is_in_touch_since`](Self::is_in_touch_since) is false.
    pub(crate) async fn contact_lost(&self, epoch: u64) {
        loop {
            let changed = self.changed.notified();
            if !self.is_in_touch_since(epoch) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn release_calls(&self) {
        self.calls_released.cancel();
    }

    /// Waits until a handler would find the members that its caller knows. The caller shows that there is a cluster, even
    /// if this node has not been told to join yet.
    pub(crate) async fn hold_call(&self) {
        if !self.calls_released.is_cancelled() {
            let _in_time = tokio::time::timeout(HOLD_MAX, self.calls_released.cancelled()).await;
            self.release_calls();
        }
    }
}
