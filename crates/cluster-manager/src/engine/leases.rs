//! Connects the lease to membership: it carries the lease's messages on control links, tells it whom this node leaves
//! out, and decides what the node's standing rests on.

mod admission;
mod problems;
pub(super) mod wire;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use cluster_failure::STANDING_MARGIN;
use cluster_gossip::{MajorityStanding, PeerInfo, Statement, Swim};
use cluster_lease::{Lease, LeaseConfig, Record, Roster};
use cluster_types::{Feature, Finding, Instant, NodeId, State};

use super::output::Output;
use crate::problem::Problem;
use crate::report::health::Quorum;
use admission::Admission;
use wire::Datagram;

/// Every node has this feature of the fabric, because one of 0.9.0 talks of leases only to those that do.
pub const LEASES: Feature = Feature::fabric(1).expect("a number below 32");

/// Added to the epochs of a standing that rests on a roster, so that none equals one from before the roster was given.
const ROSTER_EPOCHS: u64 = 1 << 32;

/// What an engine's lease starts with.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct LeaseSetup {
    /// What the node's former process last saved.
    pub saved: Record,
    /// See [`ClusterConfig::roster`](crate::ClusterConfig::roster).
    pub roster: Option<Roster>,
    /// See [`ClusterConfig::trust_kernel`](crate::ClusterConfig::trust_kernel).
    pub trust_kernel: bool,
    /// See [`ClusterConfig::expect`](crate::ClusterConfig::expect).
    pub expect: Option<usize>,
    /// Whether the node's readiness depends on a majority.
    pub needs_majority: bool,
    /// Whether the node lacks the state file that a voter needs.
    pub cannot_vote: bool,
}

/// The lease of a node, and its admission.
#[derive(Debug)]
pub(super) struct Leases {
    lease: Lease,
    /// Rises whenever the lease may have changed.
    turns: u64,
    trusts_kernel: bool,
    needs_majority: bool,
    keeps_standing: bool,
    /// The roster that the neighbours were last told of.
    greeted: Option<Roster>,
    /// The nodes that the lease wanted links to, and in which turn.
    peers: (BTreeSet<NodeId>, u64),
    leaves_out: Option<BTreeSet<NodeId>>,
    admission: Admission,
    /// Whether another process has this node's name, and with it its vote.
    is_silenced: bool,
}

impl Leases {
    pub(super) fn new(now: Instant, swim: &Swim, setup: LeaseSetup) -> Self {
        let mut config = LeaseConfig::new(swim.config().budget.total());
        config.cannot_vote = setup.cannot_vote;
        let mut lease = Lease::new(swim.own().node.clone(), swim.own().life, config, setup.saved, now);
        setup.roster.into_iter().for_each(|roster| lease.set_roster(roster));
        Self {
            lease,
            turns: 0,
            trusts_kernel: setup.trust_kernel,
            needs_majority: setup.needs_majority,
            keeps_standing: false,
            greeted: None,
            peers: (BTreeSet::new(), 0),
            leaves_out: None,
            admission: Admission::default(),
            is_silenced: false,
        }
    }

    pub(super) const fn lease(&self) -> (&Lease, u64) {
        (&self.lease, self.turns)
    }

    pub(super) const fn lease_mut(&mut self) -> &mut Lease {
        self.turns += 1;
        &mut self.lease
    }

    pub(super) const fn outputs(&mut self) -> &mut Lease {
        &mut self.lease
    }

    pub(super) fn poll_save(&mut self) -> Option<Record> {
        self.lease.poll_save()
    }

    pub(super) const fn keep_standing(&mut self) {
        self.keeps_standing = true;
    }

    pub(super) const fn silence(&mut self) {
        self.is_silenced = true;
    }

    fn roster(&self) -> Option<&Roster> {
        self.lease.in_force().or(self.lease.wish()).filter(|_| self.lease.wish().is_some())
    }

    fn seeks_admission(&self, swim: &Swim) -> bool {
        let is_voter = self.roster().is_some_and(|roster| roster.contains(&swim.own().node));
        let is_wanted = self.keeps_standing || self.needs_majority;
        is_wanted && !is_voter && !self.admission.is_admitted() && swim.live_others() > 0
    }

    pub(super) fn next_deadline(&self, swim: &Swim) -> Instant {
        let ask_at = if self.seeks_admission(swim) { self.admission.ask_at } else { Instant::END };
        self.lease.next_deadline().min(ask_at)
    }

    /// The control links to keep: to the neighbours, and to the other voters.
    pub(super) fn wanted_links(&self, swim: &Swim) -> Vec<(NodeId, SocketAddr)> {
        let mut wanted = swim.wanted_links();
        let voters = self.lease.peers().into_iter().filter(|voter| !swim.is_neighbour(voter));
        let live = voters.filter_map(|voter| swim.member(voter)).filter(|member| member.state().is_live());
        wanted.extend(live.map(|member| (member.node().clone(), member.claim.addr)));
        wanted
    }

    /// Whether this node needs a link to another one for its lease.
    pub(super) fn is_peer(&self, node: &NodeId) -> bool {
        self.lease.peers().contains(node)
    }

    pub(super) fn handle_link_up(&mut self, now: Instant, peer: &PeerInfo) {
        self.lease.greet(now, &peer.node);
    }

    pub(super) fn note_statement(&mut self, now: Instant, Statement { member, evidence, .. }: &Statement) {
        if !member.state().is_live() {
            self.lease.forget(member.node());
            self.lease.skip_waiter(now, member.node(), member.claim.life);
        }
        let has_ended = evidence.as_ref().is_some_and(|evidence| evidence.finding == Some(Finding::ProcessEnded));
        if has_ended && member.state() == State::Failed {
            if self.trusts_kernel {
                self.lease_mut().handle_exit(now, member.node(), member.claim.life);
            } else if self.lease.is_voter() {
                self.lease_mut().handle_exit_report(now, member.node(), member.claim.life);
            }
        }
    }

    /// Returns whether the datagram was one of this module.
    pub(super) fn handle_datagram(
        &mut self,
        now: Instant,
        (from, bytes): (&NodeId, &[u8]),
        swim: &Swim,
        outputs: &mut VecDeque<Output>,
    ) -> bool {
        match Datagram::decode(bytes) {
            None => return false,
            Some(_) if *from == swim.own().node => {}
            Some(Datagram::Lease(message)) => self.lease_mut().handle_packet(now, from, message),
            Some(Datagram::CountedIn) => {
                self.send(
                    swim,
                    from.clone(),
                    &Datagram::Welcome(swim.welcome(from), self.admission.is_admitted()),
                    outputs,
                );
            }
            Some(Datagram::Welcome(answer, is_admitted)) => {
                self.admission.handle_answer(from, answer, is_admitted);
                self.admission.decide(&neighbours(swim));
            }
        }
        true
    }

    /// Ends the handling of an input.
    pub(super) fn step(&mut self, now: Instant, swim: &Swim, outputs: &mut VecDeque<Output>) {
        if self.greeted.as_ref() != self.lease.wish() {
            self.greeted = self.lease.wish().cloned();
            // Also those that are not voters: they may follow a roster that has no voter in common with this one.
            neighbours(swim).iter().for_each(|node| self.lease.greet(now, node));
        }
        let leaves_out = self.leaves_out(swim);
        if self.leaves_out != leaves_out {
            self.leaves_out.clone_from(&leaves_out);
            self.lease_mut().stand(now, leaves_out);
        }
        if now >= self.lease.next_deadline() {
            self.lease_mut().handle_timeout(now);
        }
        while let Some((to, message)) = self.lease.poll_packet() {
            self.send(swim, to, &Datagram::Lease(message), outputs);
        }
        if now >= self.admission.ask_at && self.seeks_admission(swim) {
            self.admission.ask_at = now + swim.config().budget.period();
            let neighbours = neighbours(swim);
            self.admission.decide(&neighbours);
            neighbours.into_iter().for_each(|node| self.send(swim, node, &Datagram::CountedIn, outputs));
        }
    }

    /// Whether the lease wants links to other nodes than at the last call.
    pub(super) fn has_new_peers(&mut self) -> bool {
        let is_new = std::mem::replace(&mut self.peers.1, self.turns) != self.turns
            && !self.lease.peers().into_iter().eq(&self.peers.0);
        if is_new {
            self.peers.0 = self.lease.peers().into_iter().cloned().collect();
        }
        is_new
    }

    fn send(&self, swim: &Swim, to: NodeId, datagram: &Datagram, outputs: &mut VecDeque<Output>) {
        if !self.is_silenced && swim.is_linked(&to) {
            outputs.push_back(Output::Datagram { to, bytes: datagram.encode() });
        }
    }

    /// The voters that are not in this node's view; `None` if it wants no standing.
    fn leaves_out(&self, swim: &Swim) -> Option<BTreeSet<NodeId>> {
        let roster = self.roster().filter(|_| self.keeps_standing && swim.leave_progress().is_none())?;
        let was_in = |voter: &NodeId| self.leaves_out.as_ref().is_some_and(|out| !out.contains(voter));
        // The application learns of a member only with its first metadata.
        let is_in = |voter: &NodeId| {
            let member = swim.member(voter).filter(|member| member.state().keeps_its_place());
            member.is_some_and(|member| member.metadata_arrived || was_in(voter))
        };
        Some(roster.voters().iter().filter(|voter| **voter != swim.own().node && !is_in(voter)).cloned().collect())
    }

    pub(super) fn standing(&self, now: Instant, swim: &Swim, is_joining: bool) -> MajorityStanding {
        let advice = swim.standing(now);
        if self.roster().is_some() {
            let (until, epoch) = self.lease.standing();
            let until = until - STANDING_MARGIN.min(swim.config().budget.total() / 4);
            return match advice {
                _ if until > now => {
                    MajorityStanding::Good { until, epoch: ROSTER_EPOCHS + epoch + swim.verdicts_heard() }
                }
                MajorityStanding::Good { .. } if until == Instant::ORIGIN => {
                    MajorityStanding::Isolated { since: Instant::START }
                }
                MajorityStanding::Good { .. } => MajorityStanding::Isolated { since: until },
                not_good => not_good,
            };
        }
        let is_alone = swim.live_others() == 0 && !self.admission.is_refused();
        match advice {
            MajorityStanding::Good { .. }
                if is_joining || (self.keeps_standing && !self.admission.is_admitted() && !is_alone) =>
            {
                MajorityStanding::Isolated { since: Instant::START }
            }
            advice => advice,
        }
    }

    /// Whether this node is with a majority, if more is known than the numbers of live and missing members.
    pub(super) fn has_majority(&self, now: Instant, swim: &Swim) -> Option<bool> {
        match self.roster().filter(|roster| roster.contains(&swim.own().node)) {
            Some(roster) => {
                let reached = roster.voters().iter().filter(|voter| self.lease.reaches(now, voter));
                Some(reached.count() >= roster.majority())
            }
            None => (self.admission.is_refused() || swim.is_outnumbered()).then_some(false),
        }
    }

    pub(super) fn quorum(&self, now: Instant, swim: &Swim) -> Option<Quorum> {
        problems::quorum(now, &self.lease, swim)
    }

    pub(super) fn problems(&self, now: Instant, swim: &Swim) -> Vec<Problem> {
        problems::problems(now, &self.lease, swim)
    }
}

fn neighbours(swim: &Swim) -> Vec<NodeId> {
    swim.wanted_links().into_iter().map(|(node, _)| node).collect()
}
