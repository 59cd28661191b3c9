//! Leases in the engine world: what each node's lease starts with, and a disk for its record.

use std::collections::BTreeMap;

use cluster_lease::{Lease, Record};
use cluster_manager::internal::Engine;
use cluster_manager::internal::engine::LeaseSetup;
use cluster_types::Instant;

use super::EngineWorld;

/// The settings and the disks of all leases. A write takes no time.
#[derive(Debug, Default)]
pub(super) struct Leases {
    setup: Option<LeaseSetup>,
    disks: BTreeMap<usize, Record>,
}

impl Leases {
    pub(super) fn set_up(&self, now: Instant, i: usize, engine: &mut Engine) {
        if let Some(mut setup) = self.setup.clone() {
            setup.saved = self.disks.get(&i).cloned().unwrap_or_default();
            engine.set_up_lease(now, setup);
        }
    }

    pub(super) fn save(&mut self, now: Instant, i: usize, engine: &mut Engine) {
        while let Some(record) = engine.poll_lease_record() {
            self.disks.insert(i, record.clone());
            engine.change_lease(now, |lease| lease.handle_saved(now, record));
        }
    }
}

/// What the project's own tests need of [`EngineWorld`].
pub trait EngineWorldInternals {
    /// The engine of node `i`.
    #[must_use]
    fn engine(&self, i: usize) -> &Engine;

    /// Sets what the lease of every node that is started from now on begins with.
    fn set_lease_setup(&mut self, setup: LeaseSetup);

    /// Gives the lease of node `i` an input.
    fn change_lease(&mut self, i: usize, change: impl FnOnce(&mut Lease));
}

impl EngineWorldInternals for EngineWorld {
    fn engine(&self, i: usize) -> &Engine {
        &self.nodes[i].engine
    }

    fn set_lease_setup(&mut self, setup: LeaseSetup) {
        self.leases.setup = Some(setup);
    }

    fn change_lease(&mut self, i: usize, change: impl FnOnce(&mut Lease)) {
        self.nodes[i].engine.change_lease(self.now, change);
        self.dispatch(i);
    }
}
