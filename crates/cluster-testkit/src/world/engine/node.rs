//! One node of the engine world: its engine, registry and links, and whether it runs.

use std::sync::Arc;

use cluster_failure::internal::GapRule;
use cluster_gossip::{PeerInfo, SharedNodeRegistry};
use cluster_manager::internal::Engine;
use cluster_manager::internal::engine::{HEARTBEAT, Output};
use cluster_types::{Incarnation, Instant, NodeId};

use super::SimEvent;
use super::cpu::{Backlog, Cpu, Work};
use super::links::{LinkEnd, Links, Number};
use super::seal::WorldSeal;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: NodeId,
    /// The number of its name.
    pub(super) number: Number,
    pub(super) engine: Engine,
    pub(super) seal: Arc<WorldSeal>,
    /// Present only if events are wanted as a subscriber sees them.
    pub(super) registry: Option<SharedNodeRegistry>,
    pub(super) links: Links,
    pub(super) running: bool,
    pub(super) paused: bool,
    /// Whether its next process will find no state file.
    pub(super) is_wiped: bool,
    /// Whether its process ends as soon as its leave is acknowledged.
    pub(super) is_stopping: bool,
    /// Whether its network calls block.
    pub(super) held: bool,
    /// What it wanted to send while they did.
    pub(super) unsent: Vec<Output>,
    /// What arrived while it was stopped or its network calls blocked.
    pub(super) waiting: Vec<SimEvent>,
    pub(super) name_lost: bool,
    /// The position in the trace at which its process started.
    pub(super) began: usize,
    /// The incarnation with which it started.
    pub(super) first: Incarnation,
    /// `None` if work takes no time.
    pub(super) cpu: Option<Cpu>,
    pub(super) backlog: Backlog,
    /// Without the signatures, which the seal counts.
    pub(super) work: Work,
    gap: GapRule,
}

impl Node {
    pub(super) fn new(
        (name, number): (NodeId, Number),
        (engine, seal): (Engine, Arc<WorldSeal>),
        registry: Option<SharedNodeRegistry>,
        now: Instant,
    ) -> Self {
        Self {
            first: engine.swim().own().incarnation,
            name,
            number,
            engine,
            seal,
            registry,
            links: Links::default(),
            running: true,
            paused: false,
            is_wiped: false,
            is_stopping: false,
            held: false,
            unsent: Vec::new(),
            waiting: Vec::new(),
            name_lost: false,
            began: 0,
            cpu: None,
            backlog: Backlog::default(),
            work: Work::default(),
            gap: GapRule::new(now),
        }
    }

    pub(super) fn work(&self) -> Work {
        Work { signatures: self.seal.verified(), ..self.work }
    }

    /// Ends a turn. Returns when its CPU is free again, unless it is free now.
    pub(super) fn charge(&mut self, now: Instant) -> Option<Instant> {
        let work = self.work();
        self.cpu.as_mut()?.charge(now, &work)
    }

    pub(super) fn life(&self) -> u64 {
        self.engine.swim().own().life.get()
    }

    pub(super) fn peer_info(&self) -> PeerInfo {
        self.engine.swim().as_peer()
    }

    /// Stops the process. Its loop was not late until now.
    pub(super) fn pause(&mut self, now: Instant) {
        self.gap.note_idle(now);
        self.paused = true;
    }

    /// Resumes the process. Its next turn notices the gap.
    pub(super) fn resume(&mut self, now: Instant) -> Vec<SimEvent> {
        if std::mem::take(&mut self.paused) {
            // As in the driver: a loop at rest cannot tell when in its sleep the stop began.
            self.gap.note_idle(now.min(self.engine.next_turn()) - HEARTBEAT);
            self.turn_begins(now);
        }
        // First the node reads what has arrived, then its overdue timers fire.
        let (timers, arrived): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(SimEvent::is_timer);
        arrived.into_iter().chain(timers).collect()
    }

    /// What the driver does first in every turn. A simulated loop skips turns without work; the gap rule must not take
    /// that for a stall.
    pub(super) fn begin_turn(&mut self, now: Instant) {
        self.gap.note_idle(now - HEARTBEAT);
        self.turn_begins(now);
    }

    fn turn_begins(&mut self, now: Instant) {
        if let Some(gap) = self.gap.note_turn(now) {
            self.engine.handle_gap(now, gap);
        }
    }

    /// Establishes a link. Returns whether there was none to this life of the peer.
    pub(super) fn raise_link(&mut self, now: Instant, number: Number, peer: PeerInfo, at: usize) -> bool {
        let end = LinkEnd { peer: peer.clone(), at, heard: now, looked_at: now };
        let fresh = self.links.insert(number, end).is_none_or(|former| former.peer.life != peer.life);
        self.engine.handle_link_up(now, peer);
        fresh
    }

    /// Records that something arrived on a link.
    pub(super) fn note_heard(&mut self, from: Number, now: Instant) {
        if let Some(end) = self.links.get_mut(from) {
            end.heard = now;
        }
    }

    /// Whether the next idle check of a link has to be scheduled. Each link has one such check, even if it was
    /// re-established in the meantime.
    pub(super) fn idle_checked(&mut self, peer: Number, due: Instant) -> bool {
        self.links.get_mut(peer).is_some_and(|end| std::mem::replace(&mut end.looked_at, due) < due)
    }

    /// Removes a link. Returns whether it was the current one.
    pub(super) fn drop_link(&mut self, now: Instant, number: Number, peer: &PeerInfo) -> bool {
        let current = self.links.get(number).is_some_and(|current| current.peer.life == peer.life);
        if current {
            self.links.remove(number);
            self.engine.handle_link_down(now, &peer.node, peer.life);
        }
        current
    }
}
