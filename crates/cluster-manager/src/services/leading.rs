//! What the callers of [`Cluster::lead`](crate::Cluster::lead) share with the loop: which names are wanted, the terms
//! that the lease has won, and the leaders that it knows. A caller that is dropped cannot wait for room in a queue, so
//! this is state behind a lock, with at most one entry for each name.

mod candidacy;
mod directory;
mod error;
mod flag;
mod leader_watchers;
mod notice;
mod precedence;
mod seats;
mod servers;
mod session;
mod term;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_lease::{Lease, Name, Part, Recovery, RecoveryError, Roster};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, NodeId};
use futures_util::FutureExt as _;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) use candidacy::{Candidacy, Mode};
pub use error::LeadError;
pub(crate) use notice::VoterNotice;
pub(crate) use precedence::Precedence;
pub(crate) use servers::Followed;
pub use servers::{DurableStats, ShardStats};
pub use session::{RenewalStart, Session};
pub use term::{StopReason, Term};

use crate::machine::clock::Clock;
use crate::services::keys::Keys;
use directory::Directory;
use leader_watchers::LeaderWatchers;
use seats::{Seat, Seats};
use servers::Servers;

/// The node that leads a name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// The [token](Term::token) of its term.
    pub token: u64,
}

impl Leader {
    /// A leader, for a mock to return.
    #[must_use]
    pub const fn new(node: NodeId, token: u64) -> Self {
        Self { node, token }
    }
}

/// The meeting place of the callers and the loop.
#[derive(Debug)]
pub(crate) struct Leading {
    own: NodeId,
    pub(crate) clock: Clock,
    pause_budget: Duration,
    /// Whether this node has a state file, or needs none.
    pub(crate) may_vote: bool,
    state: Mutex<State>,
    pub(crate) directory: Directory,
    /// Cancelled when a shutdown begins, before any term is asked to end.
    pub(crate) draining: CancellationToken,
    /// Those that have shards to move then.
    pub(crate) movers: TaskTracker,
    /// Cancelled when all terms are asked to end.
    pub(crate) stopped: CancellationToken,
    /// The terms that run in a [`Session`], and so have no seat.
    session_terms: TaskTracker,
    pub(crate) servers: Servers,
    /// Wakes the loop.
    pub(crate) requested: Notify,
    /// Wakes those that wait for another leader or for the end of a shutdown.
    changed: Notify,
    leader_watchers: LeaderWatchers,
}

type RecoveryCaller = oneshot::Sender<Result<(), RecoveryError>>;

#[derive(Debug, Default)]
struct State {
    roster: Option<Roster>,
    is_roster_new: bool,
    seats: Seats,
    /// How many callers there have been.
    callers: u64,
    /// Whether one of them wanted a name even if this node does not vote.
    is_client: bool,
    is_voter: bool,
    /// Whether this node grants leases, and so knows `leaders` at first hand.
    is_voting: bool,
    leaders: BTreeMap<Name, Leader>,
    /// The shards that this voter grants, with their holders.
    parts: BTreeMap<Name, NodeId>,
    /// When it has voted for long enough that all holders have asked it.
    knows_parts_at: Instant,
    /// The order, until the loop takes it, and the way to its caller.
    recovery: Option<(Option<Recovery>, RecoveryCaller)>,
    /// Until when a majority of the voters keeps this node's sessions.
    granted_until: Instant,
    is_releasing: bool,
    is_stopping: bool,
}

impl Leading {
    pub(crate) fn new(
        own: NodeId,
        clock: Clock,
        pause_budget: Duration,
        roster: Option<Roster>,
        may_vote: bool,
        announcements: Keys,
    ) -> Self {
        Self {
            own,
            clock,
            pause_budget,
            may_vote,
            state: Mutex::new(State { roster, ..State::default() }),
            directory: Directory::new(announcements),
            draining: CancellationToken::new(),
            movers: TaskTracker::new(),
            stopped: CancellationToken::new(),
            session_terms: TaskTracker::new(),
            servers: Servers::default(),
            requested: Notify::new(),
            changed: Notify::new(),
            leader_watchers: LeaderWatchers::default(),
        }
    }

    /// Waits until `look` finds something.
    async fn until<T>(&self, mut look: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&mut self.state.lock()) {
                return found;
            }
            changed.await;
        }
    }

    pub(crate) fn roster(&self) -> Option<Roster> {
        self.state.lock().roster.clone()
    }

    fn check_may_follow(&self, roster: &Roster) -> Result<(), LeadError> {
        if roster.contains(&self.own) && !self.may_vote {
            return Err(LeadError::NoStateFile { node: self.own.clone() });
        }
        Ok(())
    }

    pub(crate) fn set_roster(&self, roster: Roster) -> Result<(), LeadError> {
        self.check_may_follow(&roster)?;
        let mut state = self.state.lock();
        state.roster = Some(roster);
        state.is_roster_new = true;
        self.requested.notify_one();
        Ok(())
    }

    /// Gives this node a roster if it has none.
    pub(crate) fn expect_roster(&self, roster: &Roster) -> Result<(), LeadError> {
        self.check_may_follow(roster)?;
        let mut state = self.state.lock();
        state.is_roster_new |= state.roster.is_none();
        match state.roster.get_or_insert_with(|| roster.clone()) {
            own if own == roster => Ok(()),
            own => Err(LeadError::OtherRoster { given: roster.clone(), own: own.clone() }),
        }
    }

    pub(crate) async fn recover(&self, order: Recovery) -> Result<(), RecoveryError> {
        if self.check_may_follow(&order.roster).is_err() {
            return Err(RecoveryError::NoStateFile(self.own.clone()));
        }
        let (done, outcome) = oneshot::channel();
        match &mut *self.state.lock() {
            State { is_stopping: true, .. } => return Err(RecoveryError::Unfinished),
            State { recovery: Some((_, caller)), .. } if !caller.is_closed() => return Err(RecoveryError::Busy),
            state => state.recovery = Some((Some(order), done)),
        }
        self.requested.notify_one();
        outcome.await.unwrap_or(Err(RecoveryError::Unfinished))
    }

    /// `roster` is the one that the lease follows now.
    pub(crate) fn end_recovery(&self, outcome: Result<(), RecoveryError>, roster: Option<&Roster>) {
        let mut state = self.state.lock();
        if outcome.is_ok() && !state.is_roster_new {
            state.roster = roster.cloned();
        }
        if let Some((_, caller)) = state.recovery.take_if(|(order, _)| order.is_none()) {
            // The caller may have gone away.
            let _ = caller.send(outcome);
        }
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.state.lock().granted_until > self.clock.now()
    }

    pub(crate) fn term_of(&self, name: &str) -> Option<Term> {
        self.state.lock().seats.get(name).filter(|seat| seat.is_taken)?.term.clone().filter(Term::is_valid)
    }

    pub(crate) fn names_led(&self) -> usize {
        let is_led = |term: &&Term| term.is_valid() && Part::of(term.name()).is_none();
        self.state.lock().seats.all().filter_map(|seat| seat.term.as_ref()).filter(is_led).count()
    }

    pub(crate) fn leader_of(&self, name: &str) -> Option<Leader> {
        let state = self.state.lock();
        let granted = state.is_voting.then(|| state.leaders.get(name).cloned());
        drop(state);
        granted.unwrap_or_else(|| self.directory.leaders(Some(name)).remove(name))
    }

    pub(crate) fn leaders(&self) -> BTreeMap<String, Leader> {
        let state = self.state.lock();
        let granted = state.leaders.iter().map(|(name, leader)| (name.to_string(), leader.clone()));
        let granted = state.is_voting.then(|| granted.collect());
        drop(state);
        granted.unwrap_or_else(|| self.directory.leaders(None))
    }

    /// The members to which this node grants a shard of `group`; `None` if it cannot tell who holds any.
    pub(crate) fn holders(&self, group: &str) -> Option<BTreeSet<NodeId>> {
        let state = self.state.lock();
        if !state.is_voting || self.clock.now() < state.knows_parts_at {
            return None;
        }
        let granted = state.parts.iter().filter(|(name, _)| Part::of(name).is_some_and(|part| part.group == group));
        let holders = Vec::from_iter(granted.map(|(_, holder)| holder.clone()));
        // The loop need not wait for the sorting.
        drop(state);
        Some(BTreeSet::from_iter(holders))
    }

    /// Waits until the leader of a name is not `known`.
    pub(crate) async fn other_leader(&self, name: &str, known: Option<&Leader>) -> Result<Option<Leader>, LeadError> {
        let mut announced = self.directory.watch_leader(name);
        let watch = self.leader_watchers.add(name);
        loop {
            let changed = watch.notified();
            // The watch has to have seen a term in order to report its end.
            while announced.next().now_or_never().flatten().is_some() {}
            if self.state.lock().is_stopping {
                return Err(LeadError::Stopped);
            }
            let leader = self.leader_of(name);
            if leader.as_ref() != known {
                return Ok(leader);
            }
            tokio::select! {
                biased;
                () = changed => {}
                Some(_) = announced.next() => {}
            }
        }
    }

    /// Waits until this node's shards have moved to others.
    pub(crate) async fn drain(&self) {
        self.draining.cancel();
        self.movers.close();
        self.movers.wait().await;
    }

    /// Tells all jobs to end, and lets no other begin.
    pub(crate) fn stop(&self) {
        self.stopped.cancel();
        let mut state = self.state.lock();
        state.is_stopping = true;
        for seat in state.seats.all() {
            seat.term.iter().for_each(|term| term.ask_to_stop(StopReason::Shutdown));
            seat.wake_all();
        }
        drop(state);
        self.changed.notify_waiters();
        self.leader_watchers.wake_all();
    }

    /// The loop has ended.
    pub(crate) fn close(&self) {
        self.draining.cancel();
        self.stop();
        let mut state = self.state.lock();
        state.seats.all().filter_map(|seat| seat.term.as_ref()).for_each(Term::end);
        *state = State { roster: state.roster.take(), is_stopping: true, ..State::default() };
        drop(state);
        self.directory.keys().stop();
        self.changed.notify_waiters();
    }

    /// Waits until no job runs, and the lease has been told.
    pub(crate) async fn resigned(&self) {
        self.until(|state| (!state.seats.has_terms()).then_some(())).await;
        self.session_terms.close();
        self.session_terms.wait().await;
    }

    /// Waits until the voters have been told, too.
    pub(crate) async fn released(&self) {
        self.until(|state| (!state.is_releasing).then_some(())).await;
    }

    /// Passes what the callers want to the lease.
    pub(crate) fn apply_requests(&self, now: Instant, lease: &mut Lease) {
        let state = &mut *self.state.lock();
        if let Some(roster) = state.roster.as_ref().filter(|_| std::mem::take(&mut state.is_roster_new)) {
            lease.set_roster(roster.clone());
        }
        if state.is_client {
            lease.become_client();
        }
        if let Some(order) = state.recovery.as_mut().and_then(|(order, _)| order.take()) {
            tracing::warn!(roster = %order.roster, stopped = ?order.stopped, "recovering the roster at an operator's request");
            lease.recover(now, Some(order));
        }
        state.seats.apply_requests(now, lease, state.is_stopping);
        state.is_releasing = lease.is_releasing(now);
    }

    /// Takes over what the lease knows now.
    pub(crate) fn follow(&self, now: Instant, lease: &mut Lease) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if state.recovery.take_if(|(_, caller)| caller.is_closed()).is_some() {
            lease.recover(now, None);
        }
        let is_voting = lease.is_voter() && lease.view().abstention(now).is_none();
        if !state.is_voting {
            state.knows_parts_at = now + self.pause_budget;
        }
        let mut is_news = std::mem::replace(&mut state.is_voting, is_voting) != is_voting || state.is_stopping;
        if is_news {
            self.leader_watchers.wake_all();
        }
        for name in lease.take_changes() {
            state
                .seats
                .follow(now, &name, lease, |held| Term::new(name.clone(), held, self.clock.clone(), self.pause_budget));
            let leader = lease.leader_of(&name);
            if Part::of(&name).is_some() {
                match leader {
                    Some((holder, _)) => state.parts.insert(name, holder.clone()),
                    None => state.parts.remove(&name),
                };
                continue;
            }
            is_news |= match leader.map(|(node, token)| Leader { node: node.clone(), token }) {
                Some(leader) => state.leaders.insert(name.clone(), leader.clone()) != Some(leader),
                None => state.leaders.remove(&name).is_some(),
            };
            // The watches take the lock of the state before they look at it.
            self.leader_watchers.wake(&name);
        }
        state.seats.renew(lease);
        state.seats.confirm_precedence(now, lease);
        state.granted_until = lease.renewed_until(u16::MAX);
        if std::mem::replace(&mut state.is_voter, lease.is_voter()) != state.is_voter {
            state.seats.all().for_each(Seat::wake_all);
        }
        state.seats.expire_promises(now);
        let stalled = state.seats.expel_stalled(now);
        if state.seats.has_requests() {
            self.requested.notify_one();
        }
        state.is_releasing = lease.is_releasing(now);
        drop(guard);
        if let Some(term) = stalled.first() {
            tracing::warn!(
                name = term.name(),
                terms = stalled.len(),
                "terms are given up, because their tasks have not run for the failure timeout"
            );
        }
        stalled.iter().for_each(|term| self.directory.announce_term(term, false));
        if is_news {
            self.changed.notify_waiters();
        }
    }
}
