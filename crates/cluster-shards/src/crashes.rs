//! Remembers which members crash again and again. Each crash takes a member's shards out of service, so such a member
//! is offered none until it has stayed up for a while. Time is counted in ticks of one pause budget.

use std::collections::BTreeMap;

use cluster_manager::NodeId;

/// The wait is 2 ticks after the second crash, and doubles this often in all.
const DOUBLINGS_MAX: u32 = 4;

/// Longer than the five minutes for which Kubernetes may hold back a restart.
const REMEMBERED_TICKS: u32 = 64;

#[derive(Debug, Default)]
pub(crate) struct Crashes(BTreeMap<NodeId, Record>);

#[derive(Debug, Default)]
struct Record {
    crashes: u32,
    /// Since the last crash or start.
    ticks: u32,
}

impl Crashes {
    pub(crate) fn handle_crash(&mut self, member: &NodeId) {
        let record = self.0.entry(member.clone()).or_default();
        record.crashes = record.crashes.saturating_add(1);
        record.ticks = 0;
    }

    pub(crate) fn handle_start(&mut self, member: &NodeId) {
        if let Some(record) = self.0.get_mut(member) {
            record.ticks = 0;
        }
    }

    pub(crate) fn tick(&mut self) {
        self.0.retain(|_, record| {
            record.ticks += 1;
            record.ticks < REMEMBERED_TICKS
        });
    }

    pub(crate) fn is_backing_off(&self, member: &NodeId) -> bool {
        let Some(record) = self.0.get(member) else { return false };
        record.crashes > 1 && record.ticks < 1 << (record.crashes - 1).min(DOUBLINGS_MAX)
    }
}
