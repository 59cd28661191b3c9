//! What a driver asks of the engine about leases and the node's standing.

use cluster_gossip::MajorityStanding;
use cluster_lease::{Lease, Record};
use cluster_types::Instant;

use super::Engine;
use super::leases::{LeaseSetup, Leases};

impl Engine {
    /// Replaces the lease. Must come before the first input.
    pub fn set_up_lease(&mut self, now: Instant, setup: LeaseSetup) {
        self.swim.expect(setup.expect.unwrap_or(0));
        self.leases = Leases::new(now, &self.swim, setup);
    }

    /// The lease, and a number that rises whenever it may have changed.
    #[must_use]
    pub const fn lease(&self) -> (&Lease, u64) {
        self.leases.lease()
    }

    /// Gives the lease an input: a roster, a name to campaign for or to resign from, a record that was saved.
    pub fn change_lease(&mut self, now: Instant, change: impl FnOnce(&mut Lease)) {
        change(self.leases.lease_mut());
        self.drain_swim(now);
    }

    /// The lease, for taking what it has to report. Inputs go through [`change_lease`](Self::change_lease).
    pub(crate) const fn lease_outputs(&mut self) -> &mut Lease {
        self.leases.outputs()
    }

    /// A record of the lease to write to disk; see [`Lease::poll_save`].
    pub fn poll_lease_record(&mut self) -> Option<Record> {
        self.leases.poll_save()
    }

    /// This node's standing; not good while the node still looks for the members that it was told of.
    #[must_use]
    pub fn standing(&self, now: Instant) -> MajorityStanding {
        self.leases.standing(now, &self.swim, self.is_joining())
    }

    /// Keeps the standing up to date from now on.
    pub fn keep_standing(&mut self, now: Instant) {
        self.swim.keep_standing(now);
        self.leases.keep_standing();
        self.drain_swim(now);
    }
}
