//! What the callers of [`Cluster::lead`](crate::Cluster::lead) share with the loop: which names are wanted, the terms
//! that the lease has won, and the leaders that it knows. A caller that is dropped cannot wait for room in a queue, so
//! this is state behind a lock, with at most one entry for each name.

mod error;
mod term;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cluster_failure::lease::{Lease, NAMES_MAX, Name, Roster};
use cluster_types::{Instant, NodeId};
use tokio::sync::Notify;

pub use error::LeadError;
pub use term::Term;

use crate::clock::Clock;

/// The node that leads a name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The node.
    pub node: NodeId,
    /// The [token](Term::token) of its term.
    pub token: u64,
}

/// The meeting place of the callers and the loop.
#[derive(Debug)]
pub(crate) struct Leading {
    clock: Clock,
    state: Mutex<State>,
    /// Wakes the loop.
    pub(crate) requested: Notify,
    /// Wakes the callers.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    roster: Option<Roster>,
    seats: BTreeMap<Name, Seat>,
    /// The names whose seats have changed since the loop looked.
    touched: BTreeSet<Name>,
    leaders: BTreeMap<Name, Leader>,
    is_releasing: bool,
    is_stopping: bool,
}

/// One name at this node.
#[derive(Debug, Default)]
struct Seat {
    callers: usize,
    term: Option<Term>,
    /// Whether one of the callers runs its job in that term.
    is_taken: bool,
}

/// A caller's wish to lead a name, for as long as this lives.
#[derive(Debug)]
pub(crate) struct Candidacy<'a> {
    leading: &'a Leading,
    name: Name,
}

/// The right to run a job in a term. Dropping it ends the term.
#[derive(Debug)]
pub(crate) struct Tenure<'a> {
    candidacy: &'a Candidacy<'a>,
    pub(crate) term: Term,
}

impl Leading {
    pub(crate) fn new(clock: Clock, roster: Option<Roster>) -> Self {
        let state = Mutex::new(State { roster, ..State::default() });
        Self { clock, state, requested: Notify::new(), changed: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `look` finds something.
    async fn until<T>(&self, mut look: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&mut self.lock()) {
                return found;
            }
            changed.await;
        }
    }

    pub(crate) fn roster(&self) -> Option<Roster> {
        self.lock().roster.clone()
    }

    pub(crate) fn set_roster(&self, roster: Roster) {
        self.lock().roster = Some(roster);
        self.requested.notify_one();
    }

    pub(crate) fn campaign(&self, name: Name, roster: &Roster) -> Result<Candidacy<'_>, LeadError> {
        let mut state = self.lock();
        if let Some(own) = state.roster.as_ref().filter(|own| *own != roster) {
            return Err(LeadError::OtherRoster { given: roster.clone(), own: own.clone() });
        }
        if state.seats.len() >= NAMES_MAX && !state.seats.contains_key(&name) {
            return Err(LeadError::TooManyNames);
        }
        state.roster = Some(roster.clone());
        state.seats.entry(name.clone()).or_default().callers += 1;
        state.touched.insert(name.clone());
        drop(state);
        self.requested.notify_one();
        Ok(Candidacy { leading: self, name })
    }

    pub(crate) fn term_of(&self, name: &str) -> Option<Term> {
        self.lock().seats.get(name).filter(|seat| seat.is_taken)?.term.clone().filter(Term::is_valid)
    }

    pub(crate) fn names_led(&self) -> usize {
        self.lock().seats.values().filter(|seat| seat.term.as_ref().is_some_and(Term::is_valid)).count()
    }

    pub(crate) fn leader_of(&self, name: &str) -> Option<Leader> {
        self.lock().leaders.get(name).cloned()
    }

    pub(crate) fn leaders(&self) -> BTreeMap<String, Leader> {
        self.lock().leaders.iter().map(|(name, leader)| (name.to_string(), leader.clone())).collect()
    }

    /// Waits until the leader of a name is not `known`.
    pub(crate) async fn other_leader(&self, name: &str, known: Option<&Leader>) -> Result<Option<Leader>, LeadError> {
        self.until(|state| match state.leaders.get(name) {
            _ if state.is_stopping => Some(Err(LeadError::Stopped)),
            leader => (leader != known).then(|| Ok(leader.cloned())),
        })
        .await
    }

    /// Tells all jobs to end, and lets no other begin.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.is_stopping = true;
        let terms: Vec<Term> = state.seats.values().filter_map(|seat| seat.term.clone()).collect();
        drop(state);
        terms.iter().for_each(Term::ask_to_stop);
        self.changed.notify_waiters();
    }

    /// The loop has ended.
    pub(crate) fn close(&self) {
        self.stop();
        let mut state = self.lock();
        let seats = std::mem::take(&mut state.seats);
        (state.leaders, state.is_releasing) = (BTreeMap::new(), false);
        drop(state);
        seats.into_values().filter_map(|seat| seat.term).for_each(|term| term.end());
        self.changed.notify_waiters();
    }

    /// Waits until no job runs, and the lease has been told.
    pub(crate) async fn resigned(&self) {
        self.until(|state| state.seats.values().all(|seat| seat.term.is_none()).then_some(())).await;
    }

    /// Waits until the voters have been told, too.
    pub(crate) async fn released(&self) {
        self.until(|state| (!state.is_releasing).then_some(())).await;
    }

    /// Passes what the callers want to the lease.
    pub(crate) fn apply_requests(&self, lease: &mut Lease) {
        let state = &mut *self.lock();
        if let Some(roster) = state.roster.as_ref().filter(|roster| lease.wish() != Some(roster)) {
            lease.set_roster(roster.clone());
        }
        for name in std::mem::take(&mut state.touched) {
            let Some(seat) = state.seats.get_mut(&name) else { continue };
            if seat.term.take_if(|term| term.is_over() || seat.callers == 0).is_some() || seat.callers == 0 {
                lease.resign(&name);
                state.is_releasing = true;
            }
            if seat.callers == 0 {
                state.seats.remove(&name);
            } else if !state.is_stopping {
                lease.campaign(name);
            }
        }
    }

    /// Takes over what the lease knows now.
    pub(crate) fn follow(&self, now: Instant, lease: &Lease) {
        let mut guard = self.lock();
        let state = &mut *guard;
        let (mut is_news, mut stopping) = (false, Vec::new());
        for (name, seat) in &mut state.seats {
            let held = lease.term(name);
            // A term that was not taken before the shutdown has no job to wait for.
            let held = held.filter(|_| !state.is_stopping || seat.term.is_some());
            if held.map(|held| held.token) != seat.term.as_ref().map(Term::token) {
                // The former one has lapsed, and knows it by the clock.
                seat.term = held.map(|held| Term::new(name.clone(), held.token, self.clock.clone()));
                (seat.is_taken, is_news) = (false, true);
            }
            if let Some((held, term)) = held.zip(seat.term.as_ref()) {
                term.extend(held.until);
                stopping.extend(held.is_ending.then(|| term.clone()));
            }
        }
        let known = state.leaders.iter().map(|(name, leader)| (name, &leader.node, leader.token));
        if !known.eq(lease.leaders()) {
            let leader =
                |(name, node, token): (&Name, &NodeId, u64)| (name.clone(), Leader { node: node.clone(), token });
            (state.leaders, is_news) = (lease.leaders().map(leader).collect(), true);
        }
        state.is_releasing = lease.is_releasing(now);
        is_news |= state.is_stopping;
        drop(guard);
        stopping.iter().for_each(Term::ask_to_stop);
        if is_news {
            self.changed.notify_waiters();
        }
    }
}

impl Candidacy<'_> {
    /// Waits for a term that no other caller has.
    pub(crate) async fn elected(&self) -> Result<Tenure<'_>, LeadError> {
        let take = |state: &mut State| {
            if state.is_stopping {
                return Some(Err(LeadError::Stopped));
            }
            let seat = state.seats.get_mut(&self.name).filter(|seat| !seat.is_taken)?;
            let term = seat.term.clone()?;
            seat.is_taken = true;
            Some(Ok(term))
        };
        Ok(Tenure { candidacy: self, term: self.leading.until(take).await? })
    }

    fn touch(&self, change: impl FnOnce(&mut Seat)) {
        let state = &mut *self.leading.lock();
        if let Some(seat) = state.seats.get_mut(&self.name) {
            change(seat);
            state.touched.insert(self.name.clone());
        }
    }
}

impl Drop for Candidacy<'_> {
    fn drop(&mut self) {
        self.touch(|seat| seat.callers = seat.callers.saturating_sub(1));
        self.leading.requested.notify_one();
    }
}

impl Drop for Tenure<'_> {
    fn drop(&mut self) {
        self.term.end();
        self.candidacy.touch(|_| {});
        self.candidacy.leading.requested.notify_one();
    }
}
