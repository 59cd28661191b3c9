//! One caller's way from the queue of a name through a term.

use std::sync::Arc;

use cluster_lease::{NAMES_MAX, Name, Part};
use tokio::sync::Notify;

use super::seats::Caller;
use super::{LeadError, Leading, Term};

/// What a caller waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A term, for as long as this node is a voter.
    AsVoter,
    /// A term.
    Wait,
    /// A term that the voters may end when a kernel reports that this process has ended.
    FastFailover,
    /// A term, or the name of the holder.
    Try,
}

/// A caller's position in the queue of a name, for as long as this lives.
#[derive(Debug)]
pub(crate) struct Candidacy<'a> {
    leading: &'a Leading,
    name: Name,
    mode: Mode,
    number: u64,
    woken: Arc<Notify>,
}

/// The right to run a job in a term. Dropping it ends the term.
#[derive(Debug)]
pub(crate) struct Tenure<'a> {
    candidacy: &'a Candidacy<'a>,
    term: Term,
}

impl<'a> Candidacy<'a> {
    pub(crate) fn new(leading: &'a Leading, name: Name, mode: Mode) -> Result<Self, LeadError> {
        let mut state = leading.state.lock();
        if state.seats.len() >= NAMES_MAX && state.seats.get(&name).is_none() {
            return Err(LeadError::TooManyNames);
        }
        state.callers += 1;
        state.is_client |= mode != Mode::AsVoter;
        Ok(Self { leading, name, mode, number: state.callers, woken: Arc::default() })
    }

    /// Waits for a term that no other caller has. Cancel safe.
    pub(crate) async fn elected(&self) -> Result<Tenure<'_>, LeadError> {
        loop {
            if let Some(term) = self.look()? {
                return Ok(Tenure { candidacy: self, term });
            }
            self.woken.notified().await;
        }
    }

    fn look(&self) -> Result<Option<Term>, LeadError> {
        let state = &mut *self.leading.state.lock();
        let own = &self.leading.own;
        if state.is_stopping {
            return Err(LeadError::Stopped);
        }
        let is_removed = self.mode == Mode::AsVoter && !state.is_voter;
        if let Some(roster) = state.roster.as_ref().filter(|roster| is_removed && !roster.contains(own)) {
            return Err(LeadError::NotAVoter { node: own.clone(), roster: roster.clone() });
        }
        if state.seats.get(&self.name).is_none_or(|seat| !seat.queue.contains_key(&self.number)) {
            let seat = state.seats.touch(&self.name);
            let caller = Caller { woken: Arc::clone(&self.woken), fast_failover: self.mode == Mode::FastFailover };
            seat.queue.insert(self.number, caller);
            if self.mode == Mode::Try {
                seat.trying.insert(self.number);
                seat.wants_holder = true;
                seat.holder = None;
            }
            self.leading.requested.notify_one();
        }
        let Some(seat) = state.seats.get(&self.name) else { return Ok(None) };
        let term = seat.term.clone().filter(Term::is_valid);
        if term.is_some() && !seat.is_taken && seat.queue.keys().next() == Some(&self.number) && seat.suits_first() {
            seat.is_taken = true;
            seat.queue.remove(&self.number);
            return Ok(term);
        }
        let is_promised = seat.term.as_ref().is_some_and(|term| term.promised_until() > self.leading.clock.now());
        match (term.is_some() || is_promised).then_some(own).or(seat.holder.as_ref()).filter(|_| self.mode == Mode::Try)
        {
            Some(holder) => Err(LeadError::Taken { name: self.name.to_string(), holder: holder.clone() }),
            None => Ok(None),
        }
    }

    fn leave(&self) {
        let state = &mut *self.leading.state.lock();
        if state.seats.get(&self.name).is_some() {
            let seat = state.seats.touch(&self.name);
            seat.queue.remove(&self.number);
            seat.trying.remove(&self.number);
            seat.queue.values().take(1).for_each(|next| next.woken.notify_one());
            self.leading.requested.notify_one();
        }
    }
}

impl Drop for Candidacy<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Tenure<'_> {
    /// Runs a job for as long as the term allows; `None` if it was dropped. The term ends after the job.
    pub(crate) async fn run<F: Future>(self, job: impl FnOnce(Term) -> F) -> Option<F::Output> {
        self.log("term begins");
        self.candidacy.leading.directory.announce_term(&self.term, true);
        self.term.run(job).await
    }

    fn log(&self, what: &str) {
        // The owner of the parts has better words for them.
        if Part::of(self.term.name()).is_none() {
            let reason = self.term.stop_reason().map(tracing::field::debug);
            let node = &self.candidacy.leading.own;
            tracing::info!(%node, name = self.term.name(), token = self.term.token(), reason, "{what}");
        }
    }
}

impl Drop for Tenure<'_> {
    fn drop(&mut self) {
        self.log("term ends");
        self.term.end();
        self.candidacy.leave();
        self.candidacy.leading.directory.announce_term(&self.term, false);
    }
}
