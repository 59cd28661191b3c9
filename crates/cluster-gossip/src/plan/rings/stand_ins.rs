//! Who observes a member when too many of its observers are suspected.

use cluster_sites::reachable;
use cluster_types::{Instant, NodeId};

use super::{IMPAIRED_MIN, RingPlan};
use crate::sites;

impl RingPlan {
    /// The rings whose observers are suspected, if the other observers are fewer than two thirds.
    fn too_many_impaired(&self, observers: &[u32]) -> Option<Vec<usize>> {
        let is_impaired = |r: &usize| self.members.at(observers[*r]).is_some_and(|place| place.impaired);
        let impaired = (0..observers.len()).filter(is_impaired);
        (self.impaired >= IMPAIRED_MIN && impaired.clone().count() * 3 > observers.len()).then(|| impaired.collect())
    }

    /// The stand-ins for a subject's suspected observers, if too many are suspected: the next healthy nodes on the same
    /// rings. A stand-in has to open links, so a single suspicion does not call for one.
    pub(super) fn stand_ins(&self, subject: &NodeId, observers: &[u32]) -> Vec<u32> {
        let Some(impaired) = self.too_many_impaired(observers) else { return Vec::new() };
        reachable!(sites::STAND_INS);
        let seeks = (subject, self.hash_of(subject));
        let mut chosen = observers.to_vec();
        // An isolated node suspects all others: it must not search whole rings for stand-ins that do not exist.
        let is_healthy = |node| self.members.get(node).is_some_and(|place| !place.impaired);
        let healthy = self.members.len() - self.impaired;
        let free = healthy - (observers.len() - impaired.len()) - usize::from(is_healthy(subject));
        if healthy == 1 && is_healthy(&self.own) {
            return self.members.find(&self.own).into_iter().take(free).collect();
        }
        for r in impaired.into_iter().take(free) {
            chosen.extend(self.next_on(&self.rings[r], seeks, &chosen, usize::MAX, |place| !place.impaired));
        }
        chosen.split_off(observers.len())
    }

    /// If too many of a subject's observers are suspected, the others do not wait for the turns of ten.
    pub(super) fn hasten_turns(&mut self, now: Instant) {
        if self.impaired < IMPAIRED_MIN {
            return;
        }
        let scarce = |subject: &NodeId| self.too_many_impaired(&self.walk(subject)).is_some();
        let scarce: Vec<NodeId> = self.turns.subjects().filter(|subject| scarce(subject)).cloned().collect();
        for subject in scarce {
            // A quarter of a period: these subjects were assigned to this node only after their observers had been
            // suspected, which took time already.
            let by = now + self.period.mul_f64(self.draws.fraction() / 4.0);
            self.turns.hasten(&subject, by);
        }
    }
}
