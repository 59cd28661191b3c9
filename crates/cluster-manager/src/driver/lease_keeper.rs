//! The loop's side of leases: it passes requests from the callers to the engine, terms back, and records to the disk.

use std::sync::Arc;
use std::time::Duration;

use cluster_failure::lease::{Decision, Era, Lease, Record, RecoveryError};
use cluster_types::Instant;

use crate::engine::Engine;
use crate::peer_cache::RecordWriter;
use crate::problem::{Problem, ProblemKind};
use crate::services::keys::{KeyWatch, Keys};
use crate::services::leading::Leading;

/// A write that takes longer is reported.
const WRITE_SLOW: Duration = Duration::from_secs(5);

/// What wakes the loop for a lease.
pub(super) enum Input {
    Requested,
    Saved(Record),
    Voters,
}

/// Dropping it ends all terms.
pub(crate) struct LeaseKeeper {
    leading: Arc<Leading>,
    /// `None` without a state file.
    writer: Option<RecordWriter>,
    writing_since: Option<Instant>,
    /// The turn of the lease that the callers last saw.
    turn: u64,
    /// Begun when this node first takes part, so that others pay nothing for it.
    voters: Option<KeyWatch>,
    is_voter: bool,
    logged: Logged,
}

/// What the log has said.
#[derive(Default)]
struct Logged {
    era: Option<Era>,
    has_majority: bool,
    has_stranger: bool,
}

impl LeaseKeeper {
    pub(crate) fn new(leading: Arc<Leading>, writer: Option<RecordWriter>) -> Self {
        Self { leading, writer, writing_since: None, turn: 0, voters: None, is_voter: false, logged: Logged::default() }
    }

    pub(super) fn announcements(&self) -> &Keys {
        self.leading.directory.keys()
    }

    pub(super) async fn next_input(&mut self) -> Input {
        let saved = async { self.writer.as_mut()?.saved.recv().await };
        let voters = async { self.voters.as_mut()?.next().await };
        tokio::select! {
            biased;
            Some(record) = saved => Input::Saved(record),
            () = self.leading.requested.notified() => Input::Requested,
            Some(_) = voters => Input::Voters,
        }
    }

    pub(super) fn handle(&mut self, now: Instant, input: Input, engine: &mut Engine) {
        engine.change_lease(now, |lease| match input {
            Input::Requested => self.leading.apply_requests(now, lease),
            Input::Voters => lease.set_announced_voters(self.leading.directory.voters().into_iter().collect()),
            Input::Saved(record) => {
                self.writing_since = None;
                lease.handle_saved(now, record);
            }
        });
    }

    /// Ends a turn of the loop.
    pub(super) fn follow(&mut self, now: Instant, engine: &mut Engine) {
        while let Some(record) = engine.poll_lease_record() {
            if let Some(next) = &record.pledge {
                tracing::info!(roster = %next, "accepted the next roster; no votes until it is in force");
            }
            match &self.writer {
                Some(writer) => {
                    self.writing_since = Some(now);
                    // There is room for the one record that can be in flight. After the last write of a shutdown it
                    // stays unconfirmed, and nothing is granted by it.
                    let _ = writer.to_save.try_send(record);
                }
                None => engine.change_lease(now, |lease| lease.handle_saved(now, record)),
            }
        }
        if self.turn == engine.lease().1 {
            return;
        }
        self.turn = engine.lease().1;
        let lease = engine.lease_outputs();
        if let Some(outcome) =
            lease.poll_recovery().or_else(|| self.problem(now).map(|_| Err(RecoveryError::Unfinished)))
        {
            self.leading.end_recovery(outcome, lease.wish());
        }
        self.leading.follow(now, lease);
        for Decision { name, claimant, token, outcome, .. } in lease.take_decisions() {
            tracing::debug!(?name, %claimant, token, ?outcome, "this voter has decided on a lease");
        }
        self.announce(lease);
        self.logged.follow(now, lease);
    }

    fn announce(&mut self, lease: &Lease) {
        if self.voters.is_none() && lease.view().takes_part() {
            self.voters = Some(self.leading.directory.watch_voters());
        }
        if self.is_voter != lease.is_voter() {
            self.is_voter = lease.is_voter();
            self.leading.directory.announce_voter(self.is_voter);
            if self.is_voter && self.writer.is_none() {
                tracing::warn!(
                    "this voter has no state file, so it forgets the roster in force when it restarts: give it one"
                );
            }
        }
    }

    pub(super) fn problem(&self, now: Instant) -> Option<Problem> {
        let words = "the state file cannot be written, so this node may not vote on leases: check its disk and its log";
        self.writing_since
            .filter(|since| now.since(*since) > WRITE_SLOW)
            .map(|_| ProblemKind::STATE_UNWRITABLE.with(words))
    }
}

impl Logged {
    fn follow(&mut self, now: Instant, lease: &Lease) {
        let view = lease.view();
        let Some(era) = view.era() else { return };
        if self.era.replace(era.clone()) != self.era {
            tracing::info!(roster = %era.roster, history = era.history(), lease = ?era.longest, "roster in force");
            // Its voters have not been asked yet.
            self.has_majority = false;
        }
        let voting = era.roster.voters().iter().filter(|voter| view.is_voting(now, voter)).count();
        match (std::mem::replace(&mut self.has_majority, voting >= era.roster.majority()), self.has_majority) {
            (false, true) => tracing::info!(roster = %era.roster, "the voters have a quorum"),
            (true, false) => tracing::warn!(roster = %era.roster, voting, "the voters have lost their quorum"),
            _ => {}
        }
        let stranger = view.strangers().next();
        if !std::mem::replace(&mut self.has_stranger, stranger.is_some())
            && let Some((node, roster)) = stranger
        {
            tracing::warn!(%node, %roster, "a member follows a roster that is unrelated to this cluster's; health says what to do");
        }
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.leading.close();
    }
}
