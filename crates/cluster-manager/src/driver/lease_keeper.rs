//! The loop's side of leases: it passes requests from the callers to the engine, terms back, and records to the disk.

mod hearsay;

use std::sync::Arc;
use std::time::Duration;

use cluster_lease::{Decision, Era, Lease, Record, RecoveryError};
use cluster_types::{Instant, NodeId};

use crate::engine::Engine;
use crate::problem::{Problem, ProblemKind};
use crate::report::health::Health;
use crate::services::keys::{KeyWatch, Keys};
use crate::services::leading::{Leading, VoterNotice};
use crate::state::peer_cache::RecordWriter;
use hearsay::{Hearsay, missing_voters};

/// A write that takes longer is reported.
const WRITE_SLOW: Duration = Duration::from_secs(5);

/// Tokens that are further ahead of the wall clock are reported. A restart alone can put them a second or two ahead.
const TOKENS_AHEAD_MAX: Duration = Duration::from_secs(5);

/// The same words go to the log.
const NO_STATE_FILE: &str = "the voters have added this node to their roster, but it has no state file, so it does not vote: \
    restart it with `--state` or `ClusterBuilder::state`, or take it out of the roster";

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
    /// The record of a node that may not vote, while a roster names it. A node without a roster agrees to any, so the others
    /// can name it. It grants nothing by a record that is not confirmed.
    withheld: Option<Record>,
    /// The turn of the lease that the callers last saw.
    turn: u64,
    /// Begun when this node first takes part, so that others pay nothing for it.
    voters: Option<KeyWatch>,
    announced: Option<VoterNotice>,
    notices: KeyWatch,
    hearsay: Hearsay,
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
        Self {
            notices: leading.directory.watch_notices(),
            leading,
            writer,
            writing_since: None,
            withheld: None,
            turn: 0,
            voters: None,
            announced: None,
            hearsay: Hearsay::default(),
            logged: Logged::default(),
        }
    }

    pub(super) fn announcements(&self) -> &Keys {
        self.leading.directory.keys()
    }

    pub(super) async fn next_input(&mut self) -> Input {
        let saved = async { self.writer.as_mut()?.saved.recv().await };
        let voters = async { self.voters.as_mut()?.next().await };
        // Only health reads them, so they need no turn of the loop.
        let follow_notices = async {
            while self.notices.next().await.is_some() {
                self.hearsay.update(self.leading.directory.notices());
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            Some(record) = saved => Input::Saved(record),
            () = self.leading.requested.notified() => Input::Requested,
            Some(_) = voters => Input::Voters,
            never = follow_notices => never,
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
        if let Some(record) = self.withheld.take_if(|_| !engine.lease().0.is_voter()) {
            engine.change_lease(now, |lease| lease.handle_saved(now, record));
        }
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
                None if !self.leading.may_vote && engine.lease().0.is_voter() => {
                    tracing::warn!("{NO_STATE_FILE}");
                    self.withheld = Some(record);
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
        self.logged.follow(now, lease);
        self.announce(now, &engine.swim().own().node, engine.lease().0);
    }

    fn announce(&mut self, now: Instant, own: &NodeId, lease: &Lease) {
        if self.voters.is_none() && lease.view().takes_part() {
            self.voters = Some(self.leading.directory.watch_voters());
        }
        let notice = VoterNotice::of(now, own, lease);
        if self.announced != notice {
            self.leading.directory.announce_voter(notice.as_ref());
            self.announced = notice;
        }
    }

    /// Adds what the engine cannot know.
    pub(super) fn complete_health(&self, now: Instant, engine: &Engine, mut health: Health) -> Health {
        let mut problems = Vec::from_iter(self.problem(now));
        problems.extend(self.withheld.as_ref().map(|_| ProblemKind::STATE_UNWRITABLE.with(NO_STATE_FILE)));
        let lease = engine.lease().0;
        problems.extend(self.tokens_ahead(lease));
        if !lease.is_voter()
            && !lease.view().has_sessions()
            && let Some(quorum) = self.hearsay.quorum(engine.swim())
        {
            problems.extend(missing_voters(&quorum));
            health.quorum = Some(quorum);
        }
        health.with_roster_problems(problems)
    }

    fn tokens_ahead(&self, lease: &Lease) -> Option<Problem> {
        let clock = Duration::from_millis(self.leading.clock.unix_ms());
        let ahead = Duration::from_micros(lease.token_floor()).saturating_sub(clock);
        (lease.is_voter() && ahead > TOKENS_AHEAD_MAX).then(|| {
            ProblemKind::TOKENS_AHEAD.with(format!(
                "fencing tokens are {} s ahead of this node's clock, so they can fall if state files are lost: check the \
                 clock; if it is right, keep those files, and after losing one give `cluster recover` a --token-floor",
                ahead.as_secs()
            ))
        })
    }

    fn problem(&self, now: Instant) -> Option<Problem> {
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
