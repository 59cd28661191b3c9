//! Draws that the drawn campaigns share.

use std::time::Duration;

use cluster_types::Rng;

pub(crate) fn pick<T: Copy>(draws: &mut Rng, among: &[T]) -> T {
    among[draws.below(among.len() as u64) as usize]
}

/// In whole milliseconds, as schedules are.
pub(crate) fn up_to(draws: &mut Rng, max: Duration) -> Duration {
    Duration::from_millis(draws.below(max.as_millis() as u64))
}
