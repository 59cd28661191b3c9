//! Decides which features may be used: those of this node's own features that every member supports, also those
//! that are away, have failed or are known only from the state file.
//!
//! During an upgrade, a cluster contains nodes of two versions. A feature is turned on when the last member without it
//! has left, is forgotten or has come back with it, and nothing has changed about that for the length of the failure
//! timeout: a node that restarts is gone for a moment, and a newcomer does not know all members yet.
//!
//! It is turned off at once when a member without it appears. Each member decides from its own view, and the views
//! differ at any moment: there is no vote, so no feature is on "for good" for all. An application must not start
//! anything irreversible before it is sure that no older node will return.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_gossip::internal::keys::KEYS;
use cluster_gossip::internal::seal::PROOFS;
use cluster_types::{EventKind, Facts, Feature, Features, Instant, Member, NodeId, State};

use super::leases::LEASES;
use crate::report::health::FeatureBlock;
use crate::services::keys::ANNOUNCEMENTS;

/// The features of a node as the application sees them. [`PROOFS`] is not among them: if it went off when a member
/// lacks it, a liar could switch it off. Nor are [`KEYS`] and [`ANNOUNCEMENTS`], which neighbours use without waiting for
/// others, or [`LEASES`], which concerns the voters alone.
pub(crate) fn reported_features(facts: &Facts) -> Features {
    facts.features().without(Features::NONE.with(PROOFS).with(KEYS).with(LEASES).with(ANNOUNCEMENTS))
}

/// One node's view of the features of all members.
#[derive(Debug)]
pub(super) struct FeatureWatch {
    own: Features,
    /// How long all members must have supported a feature before it is on.
    hold: Duration,
    /// Members that have not left and lack features of this node. Empty except during an upgrade.
    lacking: BTreeMap<NodeId, Lack>,
    on: Features,
    /// Features that all members support but that are not on yet, with the time when they will be. At most 64.
    due: BTreeMap<Feature, Instant>,
}

/// What one member lacks.
#[derive(Debug)]
struct Lack {
    features: Features,
    /// `None` if the member is known only from the state file.
    state: Option<State>,
    is_logged: bool,
}

impl Lack {
    /// Whether an upgrade of the running nodes will not end it.
    fn is_stuck(&self) -> bool {
        !self.state.is_some_and(State::keeps_its_place)
    }
}

impl FeatureWatch {
    pub(super) const fn new(own: Features, hold: Duration) -> Self {
        Self { own, hold, lacking: BTreeMap::new(), on: Features::NONE, due: BTreeMap::new() }
    }

    /// Takes over the present claim of a member, and returns the features that this turns off.
    ///
    /// A failed member counts even if it is not proven: the proof of a real one can take longer than the hold.
    pub(super) fn note_member(&mut self, member: &Member) -> Vec<EventKind> {
        let (node, state) = (member.node(), member.state());
        let features = self.own.without(member.claim.facts.features());
        if state == State::Left || features.is_empty() {
            self.forget(node);
            return Vec::new();
        }
        let is_logged = self.lacking.get(node).is_some_and(|lack| lack.is_logged && lack.state == Some(state));
        self.lacking.insert(node.clone(), Lack { features, state: Some(state), is_logged });
        let lost = self.on.iter().filter(|feature| features.has(*feature));
        let events = lost.map(|feature| EventKind::FeatureOff { feature, node: node.clone() }).collect();
        self.on = self.on.without(features);
        events
    }

    /// Takes over a member of the state file. Call it at the start, when no feature is on.
    pub(super) fn remember(&mut self, node: &NodeId, supported: Features) {
        let features = self.own.without(supported);
        if !features.is_empty() {
            self.lacking.entry(node.clone()).or_insert(Lack { features, state: None, is_logged: false });
        }
    }

    /// Drops the members that were known only from the state file, and are no longer in it.
    pub(super) fn retain_remembered(&mut self, is_remembered: impl Fn(&NodeId) -> bool) {
        self.lacking.retain(|node, lack| lack.state.is_some() || is_remembered(node));
    }

    /// The members that keep features off, and are not running as far as this node knows.
    pub(super) fn blocks(&self) -> Vec<FeatureBlock> {
        let stuck = self.lacking.iter().filter(|(_, lack)| lack.is_stuck());
        stuck.map(|(node, lack)| FeatureBlock { node: node.clone(), features: lack.features }).collect()
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.lacking.remove(node);
    }

    /// When [`step`](Self::step) next has something to do, if nothing changes until then.
    pub(super) fn next_deadline(&self) -> Instant {
        self.due.values().min().copied().unwrap_or(Instant::END)
    }

    /// Returns the features turned on now. A node that is not `settled`, because it is joining or leaving, turns
    /// nothing on.
    pub(super) fn step(&mut self, now: Instant, settled: bool) -> Vec<EventKind> {
        if self.own.is_empty() {
            return Vec::new();
        }
        for (node, lack) in self.lacking.iter_mut().filter(|(_, lack)| settled && lack.is_stuck() && !lack.is_logged) {
            lack.is_logged = true;
            tracing::warn!("{}", FeatureBlock { node: node.clone(), features: lack.features });
        }
        let lacked = self.lacking.values().fold(Features::NONE, |all, lack| all.union(lack.features));
        let mut events = Vec::new();
        let waiting = if settled { self.own.without(lacked).without(self.on) } else { Features::NONE };
        self.due.retain(|feature, _| waiting.has(*feature));
        for feature in waiting.iter() {
            let at = *self.due.entry(feature).or_insert(now + self.hold);
            if now >= at {
                self.due.remove(&feature);
                self.on = self.on.with(feature);
                events.push(EventKind::FeatureOn { feature });
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::{Claim, Incarnation, Life};

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn member(name: &str, state: State, features: Features) -> Member {
        let addr = "10.0.0.1:1".parse().unwrap();
        let alive = Claim::alive(name.parse().unwrap(), Life::new(1, 1), Incarnation::from_raw(7), addr);
        let claim = Claim { state, facts: Facts::of(features), ..alive };
        Member::new(claim, at(0))
    }

    fn words(events: &[EventKind]) -> String {
        let word = |event: &EventKind| match event {
            EventKind::FeatureOn { feature } => format!("{feature} on"),
            EventKind::FeatureOff { feature, node } => format!("{feature} off for {node}"),
            other => other.as_str().to_owned(),
        };
        events.iter().map(word).collect::<Vec<_>>().join(", ")
    }

    /// An upgrade and a rollback, as one node sees them: what it hears when, and what it reports.
    #[test]
    fn on_when_the_last_one_knows_it_for_long_enough_and_off_at_once() {
        let both = Features::from_bits(0, 0b11);
        let one = Features::from_bits(0, 0b01);
        let mut watch = FeatureWatch::new(both, Duration::from_secs(5));
        watch.note_member(&member("old", State::Alive, Features::NONE));
        watch.note_member(&member("mid", State::Alive, one));
        watch.note_member(&member("new", State::Alive, both));
        assert_eq!(words(&watch.step(at(0), true)), "");
        assert_eq!(watch.next_deadline(), Instant::END, "nothing will be on by itself");
        // A suspected member still counts; one that has left does not.
        watch.note_member(&member("old", State::Suspect, Features::NONE));
        assert_eq!(words(&watch.step(at(1_000), true)), "");
        watch.note_member(&member("old", State::Left, Features::NONE));
        assert_eq!(words(&watch.step(at(2_000), true)), "");
        assert_eq!(watch.next_deadline(), at(7_000));
        assert_eq!(words(&watch.step(at(6_999), true)), "");
        assert_eq!(words(&watch.step(at(7_000), true)), "application-0 on");
        assert_eq!(words(&watch.step(at(60_000), true)), "", "once");
        watch.note_member(&member("mid", State::Alive, both));
        assert_eq!(words(&watch.step(at(60_000), true)), "");
        assert_eq!(words(&watch.step(at(65_000), true)), "application-1 on");
        let off = watch.note_member(&member("old", State::Alive, Features::NONE));
        assert_eq!(words(&off), "application-0 off for old, application-1 off for old");
        assert_eq!(words(&watch.step(at(65_001), true)), "");
        watch.forget(&"old".parse().unwrap());
        assert_eq!(words(&watch.step(at(70_000), true)), "");
        assert_eq!(words(&watch.step(at(75_000), true)), "application-0 on, application-1 on");
    }

    /// If a member comes and goes within the time, the wait starts again. For a node that is not settled, the wait does
    /// not begin.
    #[test]
    fn a_short_absence_turns_nothing_on() {
        let one = Features::from_bits(1, 0);
        let mut watch = FeatureWatch::new(one, Duration::from_secs(5));
        let hear = |watch: &mut FeatureWatch, state| watch.note_member(&member("old", state, Features::NONE));
        assert_eq!(words(&watch.step(at(0), false)), "");
        assert_eq!(watch.next_deadline(), Instant::END);
        hear(&mut watch, State::Left);
        assert_eq!(words(&watch.step(at(1_000), true)), "");
        hear(&mut watch, State::Alive);
        assert_eq!(words(&watch.step(at(5_999), true)), "");
        hear(&mut watch, State::Left);
        assert_eq!(words(&watch.step(at(6_001), true)), "");
        assert_eq!(words(&watch.step(at(11_001), true)), "fabric-0 on");
        assert_eq!(words(&watch.step(at(12_000), false)), "", "what is on stays on while it leaves");
    }

    #[test]
    fn a_member_that_is_away_keeps_a_feature_off() {
        let one = Features::from_bits(0, 1);
        let mut watch = FeatureWatch::new(one, Duration::from_secs(5));
        watch.note_member(&member("old", State::Away, Features::NONE));
        assert_eq!([0, 60_000].map(|ms| words(&watch.step(at(ms), true))), ["", ""]);
        watch.note_member(&member("old", State::Alive, one));
        assert_eq!([60_000, 65_000].map(|ms| words(&watch.step(at(ms), true))), ["", "application-0 on"]);
    }

    #[test]
    fn a_failed_member_keeps_off_only_what_it_lacks_even_if_it_is_unproven() {
        let mut watch = FeatureWatch::new(Features::from_bits(0, 0b11), Duration::ZERO);
        let mut failed = member("old", State::Failed, Features::from_bits(0, 0b01));
        failed.is_proven = false;
        watch.note_member(&failed);
        watch.retain_remembered(|_| false);
        assert_eq!(words(&watch.step(at(0), true)), "application-0 on");
        let block = FeatureBlock { node: failed.node().clone(), features: Features::from_bits(0, 0b10) };
        assert_eq!(watch.blocks(), [block]);
    }

    #[test]
    fn features_of_others_are_none_of_its_business() {
        let mut watch = FeatureWatch::new(Features::NONE, Duration::ZERO);
        watch.note_member(&member("new", State::Alive, Features::from_bits(7, 7)));
        assert_eq!(words(&watch.step(at(0), true)), "");
    }
}
