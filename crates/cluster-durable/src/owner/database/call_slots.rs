//! Lets a batch wait for a store's connection before it is gathered, for all groups that a node serves from that store.
//!
//! Each group has loops that read and commit, and together they outnumber the connections. A batch that queued inside
//! the store would miss all work that arrives meanwhile. So each loop takes a *slot* first, and gathers its batch then.
//! Under load, that gives fewer and larger calls.
//!
//! Slots only save time. The store still limits its own calls, and a loop that gets no slot soon goes on without one.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// This is the time of many calls to a sound store. It is also short beside a call's timeout, which has not begun yet.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Nothing waits until the store has told its number of calls.
#[derive(Default)]
pub(super) struct CallSlots(OnceLock<Arc<Semaphore>>);

/// Dropping it lets the next loop gather its batch.
pub(crate) struct CallSlot {
    _permit: Option<OwnedSemaphorePermit>,
}

impl CallSlots {
    pub(super) fn learn(&self, count: usize) {
        self.0.get_or_init(|| Arc::new(Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS))));
    }

    pub(super) async fn acquire(&self) -> CallSlot {
        let Some(slots) = self.0.get() else { return CallSlot { _permit: None } };
        let permit = timeout(WAIT_MAX, Arc::clone(slots).acquire_owned()).await;
        CallSlot { _permit: permit.ok().and_then(Result::ok) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_that_hangs_delays_the_next_only_briefly() {
        let slots = CallSlots::default();
        let began = Instant::now();
        slots.learn(1);
        let hanging = slots.acquire().await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let _without_slot = slots.acquire().await;
        assert_eq!(began.elapsed(), WAIT_MAX);
        drop(hanging);
        let _next = slots.acquire().await;
        assert_eq!(began.elapsed(), WAIT_MAX);
    }
}
