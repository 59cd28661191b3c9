//! The names that callers on this node want, each with its queue of callers and its term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_lease::{Held, Lease, Name};
use cluster_types::{Instant, NodeId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::term::{Renewal, StopReason, Term};

/// The most names that one turn of the loop passes to the lease, so that no probe waits for thousands.
const REQUESTS_PER_TURN: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Seats {
    by_name: BTreeMap<Name, Seat>,
    /// The names whose seats have changed since the loop looked.
    touched: BTreeSet<Name>,
    /// When to check whether each term's caller still runs.
    checks: BTreeSet<(Instant, Name)>,
    /// When to release the names whose jobs have ended within a [promise](Term::promise).
    deferred: BTreeSet<(Instant, Name)>,
    /// One for all terms with the same backers, so that a renewal costs the same for any number of names.
    renewals: BTreeMap<u16, Arc<Renewal>>,
    /// The names for which this node goes first. Each token is cancelled once the voters know.
    precedence: BTreeMap<Name, CancellationToken>,
}

/// One name at this node.
#[derive(Debug, Default)]
pub(super) struct Seat {
    /// The callers that wait, in order. The first gets the next term.
    pub(super) queue: BTreeMap<u64, Caller>,
    /// Those of them that wait only for the name of the holder.
    pub(super) trying: BTreeSet<u64>,
    pub(super) term: Option<Term>,
    /// Whether a caller runs its job in that term.
    pub(super) is_taken: bool,
    /// Whether the voters are yet to be asked who holds the name.
    pub(super) wants_holder: bool,
    pub(super) holder: Option<NodeId>,
    /// The choice with which the lease campaigns, and has won the term.
    fast_failover: bool,
    check_at: Instant,
}

/// A caller that waits for a term.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) woken: Arc<Notify>,
    pub(super) fast_failover: bool,
}

impl Seat {
    /// Whether a caller waits, and the first one has chosen the failover with which the lease campaigns.
    pub(super) fn suits_first(&self) -> bool {
        self.queue.values().next().is_some_and(|first| first.fast_failover == self.fast_failover)
    }

    /// Wakes those that a new term or holder concerns. Each caller that leaves the queue wakes the next.
    fn wake(&self) {
        let trying = self.trying.iter().filter_map(|number| self.queue.get(number));
        self.queue.values().take(1).chain(trying).for_each(|caller| caller.woken.notify_one());
    }

    pub(super) fn wake_all(&self) {
        self.queue.values().for_each(|caller| caller.woken.notify_one());
    }
}

impl Seats {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Seat> {
        self.by_name.values()
    }

    pub(super) fn has_terms(&self) -> bool {
        !self.checks.is_empty()
    }

    pub(super) fn has_requests(&self) -> bool {
        !self.touched.is_empty()
    }

    pub(super) fn get(&mut self, name: &str) -> Option<&mut Seat> {
        self.by_name.get_mut(name)
    }

    /// The seat of a name, for a change that the loop has to see.
    pub(super) fn touch(&mut self, name: &Name) -> &mut Seat {
        self.touched.insert(name.clone());
        self.by_name.entry(name.clone()).or_default()
    }

    pub(super) fn set_precedence(&mut self, name: &Name, confirmed: Option<CancellationToken>) {
        self.touched.insert(name.clone());
        match confirmed {
            Some(confirmed) => self.precedence.insert(name.clone(), confirmed),
            None => self.precedence.remove(name),
        };
    }

    pub(super) fn confirm_precedence(&self, now: Instant, lease: &Lease) {
        for (name, confirmed) in &self.precedence {
            if !confirmed.is_cancelled() && lease.has_precedence(now, name) {
                confirmed.cancel();
            }
        }
    }

    /// Passes what the callers want to the lease.
    pub(super) fn apply_requests(&mut self, now: Instant, lease: &mut Lease, is_stopping: bool) {
        for name in std::iter::from_fn(|| self.touched.pop_first()).take(REQUESTS_PER_TURN) {
            let Some(seat) = self.by_name.get_mut(&name) else { continue };
            let is_wanted = !seat.queue.is_empty() && !is_stopping;
            let is_needed = seat.is_taken || (is_wanted && seat.suits_first());
            if let Some(term) = seat.term.as_ref().filter(|term| !term.is_valid() || !is_needed) {
                self.checks.remove(&(seat.check_at, name.clone()));
                let promised_until = term.promised_until();
                if promised_until > now {
                    // There is no caller left to check, but a shutdown still has to wait.
                    seat.check_at = Instant::END;
                    self.checks.insert((seat.check_at, name.clone()));
                    self.deferred.insert((promised_until, name));
                    continue;
                }
                seat.term = None;
                if seat.is_taken {
                    lease.resign(&name);
                } else {
                    lease.withdraw(&name);
                }
            }
            if is_wanted {
                if seat.term.is_none() && !seat.suits_first() {
                    lease.withdraw(&name);
                    seat.fast_failover = !seat.fast_failover;
                }
                lease.campaign(name.clone(), seat.fast_failover);
                lease.set_precedence(&name, self.precedence.contains_key(&name));
                if std::mem::take(&mut seat.wants_holder) {
                    lease.inquire(&name);
                }
            } else if seat.term.is_none() {
                lease.withdraw(&name);
                self.by_name.remove(&name);
            }
        }
    }

    /// Takes over what the lease says about one name.
    pub(super) fn follow(&mut self, now: Instant, name: &Name, lease: &Lease, new_term: impl FnOnce(Held) -> Term) {
        let Some(seat) = self.by_name.get_mut(name) else { return };
        let held = lease.term(name);
        if held.map(|held| held.token) != seat.term.as_ref().map(Term::token) {
            seat.term.iter().for_each(Term::end);
            seat.term = held.map(new_term);
            seat.is_taken = false;
            self.checks.remove(&(seat.check_at, name.clone()));
            seat.check_at = now;
            self.checks.extend(held.map(|_| (now, name.clone())));
            if !seat.suits_first() {
                self.touched.insert(name.clone());
            }
            seat.wake();
        }
        if let Some((held, term)) = held.zip(seat.term.as_ref()) {
            term.extend(held.until, Arc::clone(self.renewals.entry(held.backers).or_default()));
            if held.is_ending {
                term.ask_to_stop(StopReason::RosterChange);
            }
        }
        if !seat.wants_holder && seat.holder.as_ref() != lease.refused_for(name) {
            seat.holder = lease.refused_for(name).cloned();
            seat.wake();
        }
    }

    /// Extends all terms. Comes after [`follow`](Self::follow) for every name whose backers have changed.
    pub(super) fn renew(&mut self, lease: &Lease) {
        self.renewals.retain(|backers, renewal| {
            renewal.set(lease.renewed_until(*backers));
            Arc::strong_count(renewal) > 1
        });
    }

    /// Lets the loop release the names whose promises have run out.
    pub(super) fn expire_promises(&mut self, now: Instant) {
        while self.deferred.first().is_some_and(|(at, _)| *at <= now) {
            self.touched.extend(self.deferred.pop_first().map(|(_, name)| name));
        }
    }

    /// Gives up the terms whose callers have not run for too long, and returns them.
    pub(super) fn expel_stalled(&mut self, now: Instant) -> Vec<Term> {
        let mut stalled = Vec::new();
        while self.checks.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, name)) = self.checks.pop_first() else { break };
            let Some(seat) = self.by_name.get_mut(&name) else { continue };
            let Some(term) = &seat.term else { continue };
            seat.check_at = term.confirmed_until();
            if seat.check_at <= now {
                seat.check_at = Instant::END;
                term.end();
                stalled.push(term.clone());
                if !seat.is_taken {
                    // It queues again when it runs.
                    seat.wake();
                    seat.queue.pop_first();
                }
                self.touched.insert(name.clone());
            }
            self.checks.insert((seat.check_at, name));
        }
        stalled
    }
}
