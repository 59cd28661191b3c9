//! Priorities, the lanes that they map to, and the weighted round robin among them. While all three have messages
//! waiting, six of ten are high, three normal and one low, so that none starves.
//!
//! The rotation is used where messages of several priorities wait: in a sender's queue, and in a receiver's inbox. A
//! priority's index is on the wire and selects its lane, so the order of [`Priority::ALL`] must not change.
//!
//! The shares are the counts in [`ORDER`]. They are not on the wire, so each node may have its own. Every index must
//! occur there, or `next` would loop for ever.

use cluster_transport::StreamPriority;

/// Which messages go first. Messages of the same priority are sent in order.
///
/// When the network is the bottleneck, a link sends high-priority messages first. Then come requests and replies,
/// normal messages, low-priority messages and finally streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Priority {
    /// The smallest share: while all priorities have messages waiting, one in ten is low.
    Low,
    /// The default; three in ten.
    #[default]
    Normal,
    /// Sent before the others; six in ten.
    High,
}

impl Priority {
    /// All priorities, the highest first.
    pub const ALL: [Self; 3] = [Self::High, Self::Normal, Self::Low];

    /// Its index in [`ALL`](Self::ALL), which is its number on the wire.
    pub(crate) const fn index(self) -> usize {
        match self {
            Self::High => 0,
            Self::Normal => 1,
            Self::Low => 2,
        }
    }

    /// The priority of its stream among the other streams of a link.
    pub(crate) const fn of_stream(self) -> StreamPriority {
        match self {
            Self::High => StreamPriority::High,
            Self::Normal => StreamPriority::Normal,
            Self::Low => StreamPriority::Low,
        }
    }
}

/// The index of the lane for items with a key, after those of the priorities.
pub(crate) const KEYED_LANE: usize = Priority::ALL.len();
/// The number of lanes from one sender to one receiver.
pub(crate) const LANES: usize = KEYED_LANE + 1;

/// The order while all three priorities have messages waiting: indices of [`Priority::ALL`].
const ORDER: [usize; 10] = [0, 1, 0, 0, 1, 0, 2, 0, 1, 0];

/// The position in the rotation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PriorityRotation(usize);

impl PriorityRotation {
    /// The index of the priority to serve next, or `None` if none is ready. `ready` says by index which have a message
    /// waiting. The turns of the others are skipped.
    pub(crate) fn next(&mut self, ready: [bool; 3]) -> Option<usize> {
        if !ready.contains(&true) {
            return None;
        }
        loop {
            let lane = ORDER[self.0];
            self.0 = (self.0 + 1) % ORDER.len();
            if ready[lane] {
                return Some(lane);
            }
        }
    }
}
