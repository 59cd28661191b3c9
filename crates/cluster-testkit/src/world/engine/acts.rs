//! What can be done to an engine world: to its processes and paths.

use std::time::Duration;

use cluster_gossip::BroadcastError;
use cluster_types::Metadata;

use super::{EngineWorld, SimEvent};
use crate::net::{Effect, LinkModel};
use crate::scenario::PathFault;

/// How long a node that shuts down waits for its leave to be acknowledged.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

impl EngineWorld {
    /// Kills a node. It does not announce its departure.
    pub fn crash(&mut self, i: usize) {
        self.close_lifelines(i);
        self.nodes[i].running = false;
    }

    /// Ends a node's process in order, but without a leave: it closes its links, so the others notice at once.
    pub fn exit(&mut self, i: usize) {
        let linked = self.nodes[i].links.names();
        linked.iter().for_each(|node| self.disconnect(i, node));
        self.crash(i);
    }

    /// Stops a node's process. Nothing in it runs, and what arrives waits.
    pub fn pause(&mut self, i: usize) {
        self.nodes[i].pause(self.now);
    }

    /// Resumes a stopped process. It first reads what has arrived, then its overdue timers fire.
    pub fn resume(&mut self, i: usize) {
        for sim_event in self.nodes[i].resume(self.now) {
            self.push(self.now, sim_event);
        }
        self.wake(i, self.now);
    }

    /// Blocks a node's sends and receives while its loop and timers continue: a process whose network calls block, as
    /// in the experiments of the Lifeguard paper.
    pub fn hold_io(&mut self, i: usize) {
        self.nodes[i].held = true;
    }

    /// Unblocks the node's network calls: first everything it wanted to send is sent, then everything that arrived is
    /// delivered.
    pub fn release_io(&mut self, i: usize) {
        self.nodes[i].held = false;
        for output in std::mem::take(&mut self.nodes[i].unsent) {
            self.carry_out(i, output);
        }
        for sim_event in std::mem::take(&mut self.nodes[i].waiting) {
            self.push(self.now, sim_event);
        }
    }

    /// Makes a node leave the cluster.
    pub fn leave(&mut self, i: usize) {
        self.nodes[i].engine.leave(self.now, None);
        self.dispatch(i);
    }

    /// Makes a node leave temporarily; it announces that it will return within `back_within`.
    pub fn go_away(&mut self, i: usize, back_within: Duration) {
        self.nodes[i].engine.leave(self.now, Some(back_within));
        self.dispatch(i);
    }

    /// Makes a node leave, and then ends its process, as a shutdown does.
    pub(super) fn shut_down(&mut self, i: usize, back_within: Option<Duration>) {
        self.nodes[i].engine.leave(self.now, back_within);
        self.nodes[i].is_stopping = true;
        self.push(self.now + LEAVE_TIMEOUT, SimEvent::End { node: i, life: self.nodes[i].life() });
        self.dispatch(i);
    }

    /// Broadcasts a user message from a node.
    ///
    /// # Panics
    /// If the node rejects the message.
    pub fn broadcast(&mut self, i: usize, payload: &[u8]) {
        assert_eq!(self.try_broadcast(i, payload), Ok(()), "node {i}");
    }

    pub(super) fn try_broadcast(&mut self, i: usize, payload: &[u8]) -> Result<(), BroadcastError> {
        let outcome = self.nodes[i].engine.broadcast(self.now, payload);
        self.dispatch(i);
        outcome
    }

    /// Changes a node's metadata.
    pub fn set_metadata(&mut self, i: usize, metadata: Metadata) {
        self.nodes[i].engine.set_metadata(self.now, metadata);
        self.dispatch(i);
    }

    /// Cuts every path between the two groups, both ways.
    pub fn partition(&mut self, left: &[usize], right: &[usize]) {
        self.paths.cut_one_way(left, right);
        self.paths.cut_one_way(right, left);
    }

    /// Cuts every path from `from` to `to`. The opposite direction stays open.
    pub fn cut_one_way(&mut self, from: &[usize], to: &[usize]) {
        self.paths.cut_one_way(from, to);
    }

    /// Adds a fault to the paths from `from` to `to`. It lasts until [`mend`](Self::mend) is called with the same `id`.
    pub fn fault(&mut self, id: u32, from: &[usize], to: &[usize], fault: &PathFault) {
        self.paths.fault(id, from, to, Effect::from(fault));
    }

    /// Removes the faults with this `id`.
    pub fn mend(&mut self, id: u32) {
        self.paths.mend(id);
        self.unclog();
    }

    /// Removes every cut and fault.
    pub fn heal(&mut self) {
        self.paths.heal();
        self.stop_forging();
        self.unclog();
    }

    /// Applies `model` to all paths except those with a fault of their own.
    pub fn set_links(&mut self, model: LinkModel) {
        *self.paths.model_mut() = model;
    }
}
