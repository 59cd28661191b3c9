//! A world whose run is over, with the reports and states that a test gives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Accusation, Claim, Evidence, Instant, Life, Member};

use super::super::*;
use crate::scenario::Act;
use crate::world::{Packet, View, name_of};

/// A world whose run is over, as described by a test.
#[derive(Default)]
pub(super) struct ScriptedWorld {
    pub(super) reports: Vec<Reported>,
    pub(super) states: BTreeMap<(usize, usize), State>,
    pub(super) bytes: u64,
    pub(super) loose: Vec<String>,
    pub(super) views: BTreeMap<(usize, usize), View>,
    pub(super) members: BTreeMap<usize, Vec<Member>>,
    pub(super) subscribers: Vec<String>,
    pub(super) packets: Option<Vec<Packet>>,
}

impl World for ScriptedWorld {
    fn act(&mut self, _act: &Act) -> bool {
        false
    }
    fn run_for(&mut self, _span: Duration) {}
    fn now(&self) -> Instant {
        Instant::ORIGIN
    }
    fn reports(&self) -> Vec<Reported> {
        self.reports.clone()
    }
    fn recorded_packets(&self) -> Option<Vec<Packet>> {
        self.packets.clone()
    }
    fn state(&self, i: usize, j: usize) -> Option<State> {
        self.states.get(&(i, j)).copied()
    }
    fn view(&self, i: usize, j: usize) -> Option<View> {
        self.views.get(&(i, j)).cloned()
    }
    fn members(&self, i: usize) -> Option<Vec<Member>> {
        self.members.get(&i).cloned()
    }
    fn subscribers_disagree(&self) -> Vec<String> {
        self.subscribers.clone()
    }
    fn bytes_sent(&self) -> u64 {
        self.bytes
    }
    fn loose_ends(&self) -> Vec<String> {
        self.loose.clone()
    }
    fn finish(&mut self) -> Vec<String> {
        Vec::new()
    }
    fn trace_hash(&self) -> (u128, u64) {
        (0, 0)
    }
}

pub(super) const fn s(s: u64) -> Duration {
    Duration::from_secs(s)
}

pub(super) fn member(i: usize, state: State, incarnation: u64) -> Arc<Member> {
    let addr = ([10, 0, 0, i as u8], 1).into();
    let claim = Claim { state, ..Claim::alive(name_of(i), Life::new(1, 1), Incarnation::from_raw(incarnation), addr) };
    Arc::new(Member::new(claim, Instant::ORIGIN))
}

pub(super) fn link(to: usize) -> EventKind {
    let Claim { node, incarnation, addr, .. } = member(to, State::Alive, 1).claim.clone();
    EventKind::LinkUp { node, incarnation, addr }
}

pub(super) fn failed(i: usize) -> EventKind {
    EventKind::Failed(member(i, State::Failed, 1), Evidence::bare(Accusation::ProbeUnanswered))
}

impl ScriptedWorld {
    pub(super) fn three() -> Self {
        Self::of(3)
    }

    /// A world of `nodes` nodes that meet at once and consider each other alive at the end.
    pub(super) fn of(nodes: usize) -> Self {
        let mut told = Self::default();
        for i in 0..nodes {
            for j in 0..nodes {
                told.states.insert((i, j), State::Alive);
                if i != j {
                    told.say(Duration::from_millis(40), i, EventKind::Joined(member(j, State::Alive, 1)));
                    told.say(Duration::from_millis(40), i, link(j));
                }
            }
        }
        told
    }

    pub(super) fn say(&mut self, at: Duration, by: usize, kind: EventKind) {
        self.reports.push(Reported { at: Instant::after_origin(at), by, kind });
    }

    /// Every 100 ms of the first minute, a packet goes from each node to each other one where `passes(at, from, to)`.
    pub(super) fn talking(mut self, nodes: usize, passes: impl Fn(u64, usize, usize) -> bool) -> Self {
        let pairs = |at_ms| (0..nodes).flat_map(move |from| (0..nodes).map(move |to| Packet { at_ms, from, to }));
        let all = (0..60_000).step_by(100).flat_map(pairs).filter(|packet| packet.from != packet.to);
        self.packets = Some(all.filter(|packet| passes(packet.at_ms, packet.from, packet.to)).collect());
        self
    }

    /// Makes a node declare another one failed and take it back.
    pub(super) fn wrong(mut self, at: Duration, by: usize, about: usize) -> Self {
        self.say(at, by, failed(about));
        self.say(at + Duration::from_millis(900), by, EventKind::Alive(member(about, State::Alive, 2)));
        self.say(at + s(1), by, EventKind::Merged { members: 1 });
        self
    }
}
