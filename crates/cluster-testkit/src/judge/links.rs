//! The control links that existed, derived from the nodes' reports. An open path alone is no contact: after a verdict
//! the link is gone and has to be dialled again.

use std::collections::BTreeMap;

use cluster_types::EventKind;

use super::history::{ms, subject};
use super::reach::Reach;
use super::truth::Truth;
use crate::world::Reported;

/// When a node reported a link as up (`true`) or down.
type Changes = Vec<(u64, bool)>;

/// The control links of a run.
#[derive(Debug, Default)]
pub(super) struct Links {
    changes: BTreeMap<(usize, usize), Changes>,
}

impl Links {
    pub(super) fn of(truth: &Truth, reports: &[Reported]) -> Self {
        let mut links = Self::default();
        for reported in reports {
            let (up, Some(about)) = (matches!(reported.kind, EventKind::LinkUp { .. }), subject(reported)) else {
                continue;
            };
            if up || matches!(reported.kind, EventKind::LinkDown { .. }) {
                links.changes.entry((reported.by, about)).or_default().push((ms(reported), up));
            }
        }
        // A new process has no links yet.
        for node in 0..truth.nodes() {
            for process in truth.processes(node) {
                for (_, changes) in links.changes.range_mut((node, 0)..(node + 1, 0)) {
                    let place = changes.partition_point(|(at, _)| *at < process.ran.from);
                    changes.insert(place, (process.ran.from, false));
                }
            }
        }
        links
    }

    /// Since when a node has had a link to another, if it has one at this time.
    fn of_one(&self, node: usize, peer: usize, at: u64) -> Option<u64> {
        let changes = self.changes.get(&(node, peer))?;
        let before = &changes[..changes.partition_point(|(then, _)| *then <= at)];
        let ups = before.iter().rev().take_while(|(_, up)| *up);
        ups.last().map(|(since, _)| *since)
    }

    /// Since when two nodes have had a link over an open path, if they have one at this time.
    fn linked_since(&self, reach: &Reach<'_>, a: usize, b: usize, at: u64) -> Option<u64> {
        let (here, there) = (self.of_one(a, b, at)?, self.of_one(b, a, at)?);
        Some(here.max(there).max(reach.hear_each_other_since(a, b, at)?))
    }

    /// Since when one node could probe the other, directly or through one helper, if it can at this time. A probe does
    /// the same.
    pub(super) fn in_contact_since(&self, reach: &Reach<'_>, a: usize, b: usize, at: u64) -> Option<u64> {
        let direct = self.linked_since(reach, a, b, at);
        let over = (0..reach.nodes()).filter(|helper| ![a, b].contains(helper)).filter_map(|helper| {
            let (to, on) = (self.linked_since(reach, a, helper, at)?, self.linked_since(reach, helper, b, at)?);
            Some(to.max(on))
        });
        direct.into_iter().chain(over).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{Act, Scenario};
    use crate::world::name_of;
    use cluster_types::{Incarnation, Instant};
    use std::time::Duration;

    fn says(at: u64, by: usize, about: usize, up: bool) -> Reported {
        let (node, incarnation, at) =
            (name_of(about), Incarnation::from_raw(1), Instant::after_origin(Duration::from_millis(at)));
        let addr = ([10, 0, 0, 1], 1).into();
        let down = EventKind::LinkDown { node: node.clone(), incarnation, reason: String::new() };
        Reported { at, by, kind: if up { EventKind::LinkUp { node, incarnation, addr } } else { down } }
    }

    #[test]
    fn a_contact_is_an_open_path_with_a_link_or_two_of_them() {
        let s = Duration::from_secs;
        let scenario = Scenario::new("x")
            .cluster(3)
            .at(s(10), Act::Split(vec![0], vec![1]))
            .at(s(20), Act::Heal)
            .then_quiet(s(60));
        let truth = Truth::of(&scenario);
        let reach = Reach::of(&truth);
        let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
        let mut reports: Vec<Reported> = pairs.iter().map(|(a, b)| says(5, *a, *b, true)).collect();
        reports.extend([says(15_000, 2, 1, false), says(25_000, 0, 1, false), says(26_000, 0, 1, true)]);
        let links = Links::of(&truth, &reports);
        let since = |a, b, at| links.in_contact_since(&reach, a, b, at);
        assert_eq!(
            [since(0, 1, 9_000), since(0, 1, 12_000), since(0, 1, 16_000)],
            [Some(5), Some(5), None],
            "over 2, and then not"
        );
        assert_eq!([since(0, 1, 22_000), since(0, 1, 25_500), since(0, 1, 27_000)], [Some(20_000), None, Some(26_000)]);
    }
}
