//! The acknowledgements of this node's leave.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

/// The pause before a leave is sent again to members that have not acknowledged it: a few round trips in a local
/// network.
const RESEND: Duration = Duration::from_millis(100);

/// Members that have not acknowledged after this time, although another one has, will hear of the leave from others.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Leave {
    asked: BTreeSet<NodeId>,
    acknowledged: usize,
    waiting: BTreeSet<NodeId>,
    next_send: Instant,
    /// Until then, every member is waited for, even if others have acknowledged.
    alone_until: Instant,
}

impl Leave {
    pub(crate) fn new(now: Instant, waiting: BTreeSet<NodeId>) -> Self {
        Self { asked: waiting.clone(), acknowledged: 0, waiting, next_send: now, alone_until: now + ACK_TIMEOUT }
    }

    /// Tells one more peer, unless it was asked before.
    pub(crate) fn add(&mut self, now: Instant, node: &NodeId) {
        if self.asked.insert(node.clone()) {
            self.waiting.insert(node.clone());
            self.next_send = now;
            self.alone_until = now + ACK_TIMEOUT;
        }
    }

    pub(crate) fn progress(&self) -> LeaveProgress {
        LeaveProgress { asked: self.asked.len(), acknowledged: self.acknowledged, waiting: self.waiting.len() }
    }

    /// The members to send the leave to now.
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<NodeId> {
        if now < self.next_send {
            return Vec::new();
        }
        self.next_send = now + RESEND;
        if self.acknowledged > 0 && now >= self.alone_until {
            // A link may be closed on the other side only, or the member is gone itself.
            self.waiting.clear();
        }
        self.waiting.iter().cloned().collect()
    }

    pub(crate) fn note_acked(&mut self, from: &NodeId) {
        self.acknowledged += usize::from(self.waiting.remove(from));
    }

    /// A member that was waited for is gone, so it need not be told any more.
    pub(crate) fn stop_waiting_for(&mut self, node: &NodeId) {
        self.waiting.remove(node);
    }

    /// When the leave is sent again, if an acknowledgement is missing.
    pub(crate) fn next_send(&self) -> Option<Instant> {
        (!self.waiting.is_empty()).then_some(self.next_send)
    }
}

/// The progress of a leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaveProgress {
    /// How many members were told directly.
    pub asked: usize,
    /// How many of these have acknowledged, or are leaving themselves.
    pub acknowledged: usize,
    /// How many of these are still waited for.
    pub waiting: usize,
}
