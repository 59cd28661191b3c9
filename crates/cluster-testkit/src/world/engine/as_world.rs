//! Plays scenarios in the engine world.

use std::time::Duration;

use cluster_failure::LifelineEnd;
use cluster_types::{Instant, Life, Member, State};

use super::EngineWorld;
use crate::scenario::Act;
use crate::world::{Packet, Reported, View, World, metadata};

impl World for EngineWorld {
    fn act(&mut self, act: &Act) -> bool {
        match act {
            Act::Start { node, seeds } => self.start_remembering(*node, seeds),
            Act::StartAt { node, place, seeds } => self.start_in_place_of(*node, *place, seeds),
            Act::Crash(node) => self.crash(*node),
            Act::Leave(node) => self.shut_down(*node, None),
            Act::GoAway { node, back_within_ms } => self.shut_down(*node, Some(Duration::from_millis(*back_within_ms))),
            Act::Pause(node) => self.pause(*node),
            Act::Resume(node) => self.resume(*node),
            Act::Cut { from, to } => self.cut_one_way(from, to),
            Act::Split(left, right) => self.partition(left, right),
            Act::Heal => self.heal(),
            Act::Links(model) => self.set_links(model.clone()),
            Act::Fault { id, from, to, fault } => self.fault(*id, from, to, fault),
            Act::Mend(id) => self.mend(*id),
            Act::Forge { at, about, orderly, refused } => {
                self.forge(at, *about, if *orderly { LifelineEnd::Closed } else { LifelineEnd::Broken }, *refused);
            }
            // A process that has ended sends nothing.
            Act::Metadata { node, .. } | Act::Broadcast { node, .. } if !self.nodes[*node].running => {}
            Act::Metadata { node, zone, version } => self.set_metadata(*node, metadata(zone, *version)),
            // A node that is leaving rejects broadcasts.
            Act::Broadcast { node, bytes } => drop(self.try_broadcast(*node, &vec![7; *bytes])),
            Act::Wipe(node) => self.nodes[*node].is_wiped = true,
            // Here, a node has no transport that could continue without its loop.
            Act::HalfStop(node) => self.pause(*node),
            // All other acts need disks, clocks, certificates or links, which this world does not have.
            _ => return false,
        }
        true
    }

    fn run_for(&mut self, span: Duration) {
        Self::run_for(self, span);
    }

    fn now(&self) -> Instant {
        Self::now(self)
    }

    fn reports(&self) -> Vec<Reported> {
        self.trace().to_vec()
    }

    fn record_packets(&mut self) {
        self.packets = Some(Vec::new());
    }

    fn recorded_packets(&self) -> Option<Vec<Packet>> {
        self.packets.clone()
    }

    fn state(&self, i: usize, j: usize) -> Option<State> {
        if self.is_running(i) { Self::state(self, i, j) } else { None }
    }

    fn view(&self, i: usize, j: usize) -> Option<View> {
        let member = self.member(i, j).filter(|_| self.is_running(i))?;
        Some(View::of(&member))
    }

    fn members(&self, i: usize) -> Option<Vec<Member>> {
        let registry = self.nodes[i].registry.as_ref().filter(|_| self.is_running(i))?;
        Some(cluster_gossip::traits::NodeRegistry::list_members(registry))
    }

    fn lives(&self, node: usize) -> Vec<Life> {
        self.lives[node].clone()
    }

    fn subscribers_disagree(&self) -> Vec<String> {
        (0..self.nodes.len()).filter(|&i| self.is_running(i)).flat_map(|i| self.registry_differs(i)).collect()
    }

    fn numbers_disagree(&self) -> Vec<String> {
        (0..self.nodes.len()).filter(|&i| self.is_running(i)).flat_map(|i| self.numbers_differ(i)).collect()
    }

    fn bytes_sent(&self) -> u64 {
        self.sent().wire
    }

    fn payload_since(&self, s: u64) -> Option<u64> {
        let from = usize::try_from(s).unwrap_or(usize::MAX);
        Some(self.payload_by_second.iter().skip(from).sum())
    }

    fn loose_ends(&self) -> Vec<String> {
        Vec::new()
    }

    fn finish(&mut self) -> Vec<String> {
        Vec::new()
    }

    fn trace_hash(&self) -> (u128, u64) {
        let trace = crate::trace::Trace::default();
        for Reported { at, by, kind } in self.trace() {
            trace.note_report(at.since_origin(), *by, kind);
        }
        trace.note_text(self.now().since_origin(), &format!("{:?}", self.sent()));
        (trace.hash(), trace.events())
    }
}
