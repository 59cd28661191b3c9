//! The world that the model checker explores: real leases, their clocks and disks, and the messages between them.
//!
//! A grant lasts three ticks, of which its holder counts two, so one clock may lose one tick. Messages travel in waves:
//! all that are in flight arrive, and what they cause is the next wave.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, Life, NodeId};

use crate::{Lease, LeaseConfig, Packet, Record, Roster};

const TICK: Duration = Duration::from_secs(1);
const NAME: &str = "job";

/// A set of nodes, one bit each.
pub(super) type Nodes = u8;

/// Something that goes wrong, or that an operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Fault {
    /// From now on, messages between these nodes and the others are lost. Of none: the network heals.
    Cut(Nodes),
    /// The messages to this node that are in flight are lost.
    Lose(usize),
    /// The last question and the last answer between every two nodes are sent again, whether they arrived or not.
    Repeat,
    /// A tick passes while messages are in flight.
    Delay,
    /// These nodes are killed and started.
    Restart(Nodes),
    /// This node stops, or goes on. Its clock runs, and its messages wait.
    Pause(usize),
    /// The clock of this node loses a tick.
    Drift(usize),
    /// The leader resigns, and campaigns again.
    Resign,
    /// These nodes are given the second roster.
    Change(Nodes),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Node {
    lease: Lease,
    now: Instant,
    lives: u32,
    disk: Record,
    roster: Roster,
    is_paused: bool,
}

/// What the nodes are started with.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Setup {
    /// The roster of each node at first.
    pub(super) rosters: Vec<Roster>,
    pub(super) second: Roster,
    pub(super) has_disks: bool,
    /// The node that asks for grants of twice the duration, until it restarts.
    pub(super) slow: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    nodes: Vec<Node>,
    in_flight: Vec<(usize, usize, Packet)>,
    /// By sender, receiver and whether it is an answer.
    last: BTreeMap<(usize, usize, bool), Packet>,
    cut: Nodes,
    has_drifted: bool,
    /// The node, life and token of the latest term.
    latest: Option<(usize, u32, u64)>,
    pub(super) terms: u8,
    /// Whether two terms were ever valid at once.
    pub(super) had_two_leaders: bool,
    /// Whether a term's token was ever not above that of the term before.
    pub(super) had_falling_token: bool,
    /// Whether a node with standing ever left out another one.
    pub(super) had_two_views: bool,
}

pub(super) fn name_of(node: usize) -> NodeId {
    NodeId::new(&"abcdefgh"[node..=node]).unwrap()
}

pub(super) fn index_of(node: &NodeId) -> usize {
    usize::from(node.as_str().as_bytes()[0] - b'a')
}

/// The wall clock is the same at each start, so it does nothing for the tokens.
fn boot(setup: &Setup, i: usize, lives: u32, now: Instant, disk: Record, roster: Roster) -> Node {
    let term = TICK * if setup.slow == Some(i) && lives == 1 { 6 } else { 3 };
    let config = LeaseConfig { term, renewals: 3, retry: TICK, drift_one_in: 3, cannot_vote: false };
    let mut lease = Lease::new(name_of(i), Life::new(1, lives), config, disk.clone(), now);
    lease.set_roster(roster.clone());
    lease.campaign(NAME.into(), false);
    Node { lease, now, lives, disk, roster, is_paused: false }
}

impl World {
    pub(super) fn new(setup: &Setup) -> Self {
        let first =
            |(i, roster): (usize, &Roster)| boot(setup, i, 1, Instant::START, Record::default(), roster.clone());
        Self {
            nodes: setup.rosters.iter().enumerate().map(first).collect(),
            in_flight: Vec::new(),
            last: BTreeMap::new(),
            cut: 0,
            has_drifted: false,
            latest: None,
            terms: 0,
            had_two_leaders: false,
            had_falling_token: false,
            had_two_views: false,
        }
    }

    /// Runs until the first node leads, and the others wait for the name.
    pub(super) fn elect_first(&mut self) {
        self.nodes[1..].iter_mut().for_each(|node| node.lease.resign(NAME));
        self.run_ticks(9);
        self.nodes[1..].iter_mut().for_each(|node| node.lease.campaign(NAME.into(), false));
        assert!(matches!(self.leaders()[..], [(0, ..)]), "the only candidate is elected");
    }

    /// Delivers a wave or, if there is none, lets a tick pass. Returns whether it did the latter.
    pub(super) fn step(&mut self) -> bool {
        let flying = std::mem::take(&mut self.in_flight).into_iter();
        let (waiting, wave): (Vec<_>, Vec<_>) = flying.partition(|(_, to, _)| self.nodes[*to].is_paused);
        self.in_flight = waiting;
        if wave.is_empty() {
            self.tick();
            return true;
        }
        for (from, to, message) in wave {
            if self.is_open(from, to) {
                let node = &mut self.nodes[to];
                node.lease.handle_packet(node.now, &name_of(from), message);
                self.flush(to);
            }
        }
        false
    }

    pub(super) fn run_ticks(&mut self, ticks: usize) {
        for _ in 0..ticks {
            assert!((0..100).any(|_| self.step()), "the messages do not end: {:?}", self.in_flight);
        }
    }

    fn tick(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.now += TICK);
        (0..self.nodes.len()).for_each(|i| self.wake(i));
    }

    /// A node leaves out those that it cannot reach, at once.
    fn wake(&mut self, i: usize) {
        if !self.nodes[i].is_paused {
            let leaves_out: BTreeSet<NodeId> =
                (0..self.nodes.len()).filter(|j| !self.is_open(i, *j)).map(name_of).collect();
            let node = &mut self.nodes[i];
            node.lease.stand(node.now, Some(leaves_out));
            if node.lease.next_deadline() <= node.now {
                node.lease.handle_timeout(node.now);
            }
            self.flush(i);
        }
    }

    const fn is_open(&self, from: usize, to: usize) -> bool {
        (self.cut >> from & 1) == (self.cut >> to & 1)
    }

    fn flush(&mut self, from: usize) {
        let node = &mut self.nodes[from];
        while let Some(record) = node.lease.poll_save() {
            node.disk = record.clone();
            node.lease.handle_saved(node.now, record);
        }
        while let Some((to, message)) = node.lease.poll_packet() {
            self.last.insert((from, index_of(&to), matches!(message, Packet::Ack(..))), message.clone());
            self.in_flight.push((from, index_of(&to), message));
        }
        self.check();
    }

    /// The nodes whose terms are valid by their own clocks, each with its life and token.
    pub(super) fn leaders(&self) -> Vec<(usize, u32, u64)> {
        let valid = |(i, node): (usize, &Node)| {
            node.lease.term(NAME).filter(|held| held.until > node.now).map(|held| (i, node.lives, held.token))
        };
        self.nodes.iter().enumerate().filter_map(valid).collect()
    }

    pub(super) fn is_in_force(&self, roster: &Roster) -> bool {
        self.nodes.iter().any(|node| node.lease.in_force() == Some(roster))
    }

    fn check(&mut self) {
        let leaders = self.leaders();
        self.had_two_leaders |= leaders.len() > 1;
        if let [leader] = leaders[..]
            && self.latest != Some(leader)
        {
            self.had_falling_token |= self.latest.is_some_and(|latest| latest.2 >= leader.2);
            (self.latest, self.terms) = (Some(leader), self.terms + 1);
        }
        let good: Vec<&Lease> =
            self.nodes.iter().filter(|node| node.lease.standing().0 > node.now).map(|node| &node.lease).collect();
        let leaves_out =
            |one: &Lease, other: &Lease| one.leaves_out.as_ref().is_some_and(|out| out.contains(&other.own));
        self.had_two_views |= good.iter().any(|one| good.iter().any(|other| leaves_out(one, other)));
    }

    /// Whether a fault would change anything, and keeps within the bound on drift.
    pub(super) fn allows(&self, fault: Fault) -> bool {
        match fault {
            Fault::Cut(nodes) => nodes != self.cut,
            Fault::Lose(node) => self.in_flight.iter().any(|(_, to, _)| *to == node),
            Fault::Delay => !self.in_flight.is_empty(),
            Fault::Drift(_) => !self.has_drifted && self.in_flight.is_empty(),
            Fault::Resign => !self.leaders().is_empty(),
            Fault::Repeat | Fault::Restart(_) | Fault::Pause(_) | Fault::Change(_) => true,
        }
    }

    pub(super) fn apply(&mut self, setup: &Setup, fault: Fault) {
        let count = self.nodes.len();
        let each = |nodes: Nodes| (0..count).filter(move |i| nodes >> i & 1 == 1);
        match fault {
            Fault::Cut(nodes) => self.cut = nodes,
            Fault::Lose(node) => self.in_flight.retain(|(_, to, _)| *to != node),
            Fault::Repeat => {
                self.in_flight.extend(self.last.iter().map(|((from, to, _), message)| (*from, *to, message.clone())));
            }
            Fault::Delay => self.tick(),
            Fault::Restart(nodes) => {
                for i in each(nodes) {
                    let Node { lives, now, disk, roster, .. } = self.nodes[i].clone();
                    let disk = if setup.has_disks { disk } else { Record::default() };
                    self.nodes[i] = boot(setup, i, lives + 1, now, disk, roster);
                }
                each(nodes).for_each(|i| self.wake(i));
            }
            Fault::Pause(i) => self.nodes[i].is_paused ^= true,
            Fault::Drift(slow) => {
                self.has_drifted = true;
                (0..count).filter(|i| *i != slow).for_each(|i| self.nodes[i].now += TICK);
                (0..count).for_each(|i| self.wake(i));
            }
            Fault::Resign => {
                for (i, ..) in self.leaders() {
                    self.nodes[i].lease.resign(NAME);
                    self.nodes[i].lease.campaign(NAME.into(), false);
                    self.wake(i);
                }
            }
            Fault::Change(nodes) => {
                for i in each(nodes) {
                    self.nodes[i].roster = setup.second.clone();
                    self.nodes[i].lease.set_roster(setup.second.clone());
                    self.wake(i);
                }
            }
        }
    }

    /// Ends all faults, and gives every node the second roster if any has it.
    pub(super) fn mend(&mut self, setup: &Setup) {
        self.cut = 0;
        self.nodes.iter_mut().for_each(|node| node.is_paused = false);
        if self.nodes.iter().any(|node| node.roster == setup.second) {
            self.apply(setup, Fault::Change(Nodes::MAX));
        }
    }
}
