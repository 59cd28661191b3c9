//! The arbiter's times, as shares of the *failure timeout*: the longest pause of a process that the cluster tolerates.
//!
//! A *heartbeat* renews a process's *row* in the store's membership table, and its *terms* as the owner of shards.
//!
//! `docs/operations/durable-services.md` and the rustdoc of `start` promise times that follow from these shares.

use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// For how long a term lasts, and a heartbeat may stand still.
    pub(super) budget: Duration,
}

impl Timing {
    /// The time between two heartbeats at rest.
    pub(super) fn interval(self) -> Duration {
        self.budget / 12
    }

    /// The time between two heartbeats while a change is expected.
    pub(super) fn short_interval(self) -> Duration {
        self.interval() / 4
    }

    /// The time between two heartbeats while the last has left work undone.
    pub(super) fn least_interval(self) -> Duration {
        self.interval() / 32
    }

    /// A row whose heartbeat has stood still for this long has no say in who serves.
    pub(super) fn late(self) -> Duration {
        3 * self.interval()
    }

    /// The timeout of one heartbeat. At half the budget, a second heartbeat can still renew the terms.
    pub(super) fn call_timeout(self) -> Duration {
        (self.budget / 2).clamp(Duration::from_secs(2), Duration::from_secs(5))
    }
}
