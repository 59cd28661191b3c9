//! Members that are gone: how long they are remembered, what remains of them, and merges after a partition.
//!
//! A member that failed or left stays in the view for a while, so that its return is recognised and its end can be
//! explained. Then it is *reaped*: the view forgets it, and a tombstone keeps just enough to recognise outdated news of
//! it from nodes that were away.

use std::time::Duration;

use cluster_sites::reachable;
use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Blame, Blamed, Claim, EventKind, Instant, NodeId, State};

use super::Members;
use crate::broadcast::Rank;
use crate::config::SwimConfig;
use crate::sites;
use crate::swim::dissemination::Gossip;
use crate::swim::known::view::{MemberRecord, View};
use crate::swim::output::Output;
use crate::wire::exchange::WHOLE_MAX;

/// How long a member that left is remembered at most. No node waits for it, and where names change with every
/// deployment, three days of them would fill the view.
const LEFT_KEPT: Duration = Duration::from_hours(1);

/// Failed members that return within this time of each other belong to the same merge.
const MERGE_WINDOW: Duration = Duration::from_secs(1);

/// Why a member cannot be forgotten before its time.
///
/// ```
/// use cluster_gossip::Prejoined;
/// use cluster_gossip::{ForgetError, SwimConfig};
/// use cluster_gossip::types::{Claim, Incarnation, Instant, Life, Seed, State};
///
/// let (boot_ms, now) = (1_795_000_000_000, Instant::ORIGIN);
/// let alive = |name: &str, port| {
///     let addr = std::net::SocketAddr::from(([10, 0, 0, 1], port));
///     Claim::alive(name.parse().expect("a name"), Life::new(boot_ms, 1), Incarnation::from_unix_ms(boot_ms), addr)
/// };
/// let claims = [alive("a", 1), alive("b", 2), Claim { state: State::Left, ..alive("c", 3) }];
/// let all = Prejoined::new(SwimConfig::lan(), &"demo".parse()?, &claims, Seed::new(1), now);
/// let mut swim = all.core_of(claims[0].clone(), boot_ms, Seed::new(1), now);
///
/// // b takes part. c has left, and can be forgotten once.
/// let [_, b, c] = claims.map(|claim| claim.node);
/// assert!(matches!(swim.forget(now, &b), Err(ForgetError::StillThere { state: State::Alive, .. })));
/// assert_eq!(swim.forget(now, &c), Ok(()));
/// assert!(matches!(swim.forget(now, &c), Err(ForgetError::Unknown { .. })));
/// # Ok::<(), cluster_gossip::types::IdError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetError {
    /// The node never joined, or was forgotten already.
    #[error("{node} is not known here: it never joined, or is forgotten already")]
    Unknown {
        /// Its name.
        node: NodeId,
    },
    /// The node takes part, or is expected back.
    #[error("{node} is {state}: only members that have failed or left can be forgotten")]
    StillThere {
        /// Its name.
        node: NodeId,
        /// Its state.
        state: State,
    },
}

impl Blamed for ForgetError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// Failed members that have just come back in the same life, so the network was at fault.
#[derive(Debug, Default)]
pub(crate) struct Merge {
    members: usize,
    until: Option<Instant>,
    /// The returns to gossip once more: no datagram corrects a node that has missed one. Longer lists are compared.
    returned: Vec<(Instant, NodeId)>,
}

impl Merge {
    pub(crate) fn note_return(&mut self, now: Instant, node: NodeId) {
        if self.returned.len() < WHOLE_MAX {
            self.returned.push((now, node));
        }
        (self.members, self.until) = (self.members + 1, Some(now + MERGE_WINDOW));
    }

    /// Takes the members that had come back by then.
    pub(crate) fn take_returned(&mut self, by: Instant) -> impl Iterator<Item = NodeId> {
        self.returned.extract_if(.., move |(at, _)| *at <= by).map(|(_, node)| node)
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.until.unwrap_or(Instant::END)
    }

    /// How many members have come back, once no more follow.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<usize> {
        self.until.take_if(|until| now >= *until).map(|_| std::mem::take(&mut self.members))
    }
}

impl Members<'_> {
    /// Forgets members that have been gone for long enough.
    pub(crate) fn reap(&mut self, now: Instant) {
        let is_due = |node: &&NodeId| reap_at(&self.shared.view, &self.shared.config, node).is_some_and(|at| now >= at);
        let due: Vec<NodeId> = self.shared.view.gone().keys().filter(is_due).cloned().collect();
        for node in due {
            self.reap_member(now, node);
        }
    }

    /// Forgets a member and keeps its last claim as a tombstone.
    fn reap_member(&mut self, now: Instant, node: NodeId) {
        self.gossip().unqueue_claim(node.clone());
        let is_unconfirmed = self.shared.view.get(&node).is_some_and(MemberRecord::is_unconfirmed);
        if let Some(member) = self.shared.view.remove(&node) {
            self.shared.tombstones.add(now, member.claim.clone(), is_unconfirmed);
            self.gossip().forget_broadcasts(&node);
            self.shared.unproven.forget(&node);
            self.shared.isolation.clear_unshared(&node);
            self.shared.outbox.emit(Output::Forget { node });
        }
    }

    /// Forgets a member before its time, on the operator's request.
    pub(crate) fn forget(&mut self, now: Instant, node: &NodeId) -> Result<(), ForgetError> {
        let state = if *node == self.shared.own.node {
            Some(self.shared.own.state)
        } else {
            self.shared.view.claim(node).map(|c| c.state)
        };
        match state {
            // It was reaped, but still counted against this node's majority.
            None if self.shared.quorum.forget(node) => Ok(()),
            None => Err(ForgetError::Unknown { node: node.clone() }),
            Some(state) if state.keeps_its_place() => Err(ForgetError::StillThere { node: node.clone(), state }),
            Some(_) => {
                self.shared.quorum.forget(node);
                self.reap_member(now, node.clone());
                self.shared.timers.sync_soon(now, &mut self.shared.draws);
                Ok(())
            }
        }
    }

    /// Other nodes have forgotten a member. This node follows, unless it knows something newer.
    pub(crate) fn forget_with_others(&mut self, now: Instant, incoming: &Claim) {
        let is_gone = |held: &&Claim| !held.state.keeps_its_place() && !held.supersedes(incoming);
        if self.shared.view.claim(&incoming.node).is_some_and(|held| is_gone(&held)) {
            self.reap_member(now, incoming.node.clone());
            self.shared.timers.sync_soon(now, &mut self.shared.draws);
        }
    }

    /// Whether an unknown node is added. It is not if it was reaped and this is outdated news of it, nor if the view is
    /// full. Dead members make room for live ones.
    pub(crate) fn may_enter(&mut self, now: Instant, claim: &Claim, from: &NodeId) -> bool {
        if self.shared.tombstones.get(&claim.node).is_some_and(|last| !claim.state.is_live() || !claim.supersedes(last))
        {
            reachable!(sites::TOMBSTONE_REJECTS);
            if claim.state == State::Alive {
                self.gossip().correct_about(from, &claim.node);
            }
            return false;
        }
        if self.shared.view.len() >= MEMBERS_MAX {
            let Some(oldest) = claim.state.is_live().then(|| self.shared.view.first_to_forget()).flatten() else {
                self.shared.stats.over_limit += 1;
                return false;
            };
            self.reap_member(now, oldest);
        }
        self.shared.tombstones.remove(&claim.node);
        true
    }

    /// Tells the application of a merge, once no more members return.
    pub(crate) fn report_merge(&mut self, now: Instant) {
        if let Some(members) = self.state.merge.poll(now) {
            self.shared.outbox.emit(Output::Event(EventKind::Merged { members }));
            self.state.down_members.ask_soon(now);
        }
    }

    /// Gossips the return of failed members once more. A node that misses this too has been deaf for so long that it
    /// compares views.
    pub(crate) fn repeat_returns(&mut self, now: Instant) {
        let by = now - self.shared.config.budget.period() * 2;
        let mut gossip = Gossip { shared: self.shared, state: self.gossip };
        for node in self.state.merge.take_returned(by) {
            gossip.queue_claim(Rank::Membership, node);
        }
    }
}

/// How long a member that is gone in this way is remembered.
pub(crate) fn retention(config: &SwimConfig, state: State) -> Duration {
    if state == State::Left { config.reap_after.min(LEFT_KEPT) } else { config.reap_after }
}

/// When a member is forgotten, if it is gone.
pub(crate) fn reap_at(view: &View, config: &SwimConfig, node: &NodeId) -> Option<Instant> {
    let earlier = config.reap_after - retention(config, view.get(node)?.state());
    Some(*view.gone().get(node)? - earlier)
}
