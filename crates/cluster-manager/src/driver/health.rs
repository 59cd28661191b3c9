//! Assembles the node's health from all components that know a part of it.

use cluster_pool::transport::Way;

use super::Driver;
use crate::report::health::Health;

impl Driver {
    pub(super) fn health(&self) -> Health {
        let (gaps, gaps_total) = self.gaps;
        let without_lifeline = self.lifelines.missing();
        let (withheld, withheld_total) = (self.withheld.lately(), self.withheld.total());
        let held_up = Health { gaps, gaps_total, withheld, withheld_total, ..self.engine.health() };
        let held_up = self.leases.complete_health(self.clock.now(), &self.engine, held_up);
        let name_lost = self.has_lost_name();
        let ways = self.links.values().map(|link| (link.node().clone(), link.way()));
        let detours = ways.filter(|(_, way)| *way != Way::Usual).collect();
        Health {
            name_lost,
            lifelines: self.lifelines.count_held(),
            lifelines_missing: without_lifeline.len(),
            without_lifeline,
            detours,
            remembers_others: !self.whereabouts.absentees.places().is_empty(),
            address_gone: self.reach.own_gone(),
            not_reached: self.reach.not_reached(),
            unreached_by: self.reach.unreached_by(),
            ..held_up
        }
    }
}
