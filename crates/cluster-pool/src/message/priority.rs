//! The rotation of priorities. While all three have messages waiting, six of ten are high, three normal and one low, so
//! that none starves.

/// The order while all three priorities have messages waiting: indices of [`Priority::ALL`].
const ORDER: [usize; 10] = [0, 1, 0, 0, 1, 0, 2, 0, 1, 0];

/// The position in the rotation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PriorityRotation(usize);

impl PriorityRotation {
    /// The next of the priorities that are ready, by index.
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
