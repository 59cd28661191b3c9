//! The passing of time: what is due when, and what a late or stopped loop changes.

use std::time::Duration;

use cluster_sites::{buggify, sometimes};
use cluster_types::{EventKind, Instant, NodeId, State};

use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::sites;
use crate::swim::known::suspicion::Helpers;
use crate::swim::{Output, Swim};
use crate::wire::Request;

/// How late a timeout may be processed on a busy machine before it counts.
const LAG_TOLERATED: Duration = Duration::from_millis(100);

impl Swim {
    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        let gossip = if self.has_news() { self.pace.next_tick() } else { Instant::END };
        gossip.min(self.next_timer())
    }

    /// Whether no probe is in flight and no member is suspected, so that no silence is being timed.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.rounds.is_empty() && self.view.suspects().is_empty()
    }

    /// The next deadline apart from the gossip tick, which is long overdue whenever news ends a quiet time.
    fn next_timer(&self) -> Instant {
        if let Some(leaving) = &self.leaving {
            return leaving.next_send().unwrap_or(Instant::END);
        }
        let fixed = self
            .plan
            .next_turn()
            .min(self.timers.next_upkeep)
            .min(self.timers.next_sync)
            .min(self.timers.next_judgement);
        let fixed = fixed.min(self.quorum.next_check()).min(self.metadata_fetches.next_deadline());
        let fixed = fixed.min(self.unproven.next_deadline()).min(self.isolation.report_at());
        let rounds = self.rounds.next_deadline().unwrap_or(Instant::END);
        fixed
            .min(rounds)
            .min(self.exits.next_deadline())
            .min(self.merge.next_deadline())
            .min(self.down_members.next_deadline())
            .min(self.first_view.next_deadline())
    }

    /// Does everything that is due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.note_lag(now);
        if let Some(leaving) = &self.leaving {
            sometimes!(sites::LEAVE_REPEATED, leaving.next_send().is_some_and(|at| now >= at));
            self.resend_leave(now);
        } else {
            self.advance_rounds(now);
            self.settle_exit_checks(now);
            if now >= self.timers.next_judgement {
                self.judge_suspects(now);
            }
            self.take_turns(now);
            if now >= self.timers.next_upkeep {
                self.run_upkeep(now);
            } else if now >= self.quorum.next_check() {
                self.judge_standing(now, true);
            }
            if let Some(silence) = self.isolation.poll_report(now).filter(|_| self.view.live() > 0) {
                self.outbox.emit(Output::Event(EventKind::Isolated { silence }));
            }
            if let Some(members) = self.merge.poll(now) {
                self.outbox.emit(Output::Event(EventKind::Merged { members }));
                self.down_members.ask_soon(now);
            }
            self.ask_peers(now);
            self.complete_first_view(now);
        }
        if self.has_news() && self.pace.take_tick(now) {
            self.gossip(now);
        }
        self.flush(now);
    }

    /// Sends the requests that are due: for metadata, for proof of unproven members, and to compare views.
    fn ask_peers(&mut self, now: Instant) {
        self.metadata_fetches.take_unpublished(now).iter().for_each(|node| self.publish(now, node));
        for (to, nodes) in self.metadata_fetches.poll_requests(now, &self.view, &self.links, &mut self.draws) {
            self.outbox.request(&to, &Request::Metadata(nodes));
        }
        self.ask_about_down_members(now);
        if now >= self.unproven.next_deadline()
            && let Some((to, nodes)) =
                self.unproven.poll_request(now, &self.gossip_peers(), &self.view, &mut self.draws)
        {
            self.outbox.request(&to, &Request::Metadata(nodes));
        }
        if now >= self.timers.next_sync {
            // Usually a node also takes part in the comparisons of several peers. If it knows only one, nobody else can
            // fill a gap that this peer has left in its view.
            let interval = self.config.sync_interval / if self.view.live() == 1 { 2 } else { 1 };
            self.timers.next_sync = now + interval.mul_f64(0.75 + self.draws.fraction() / 2.0);
            self.sync(now);
        } else if buggify!(sites::SYNC_EARLY) {
            self.sync_with_any(now);
        }
    }

    /// What is done once a probe period.
    fn run_upkeep(&mut self, now: Instant) {
        self.timers.next_upkeep = now + self.config.budget.period();
        self.check_heartbeats(now);
        self.check_isolation(now);
        // A node that misses this too has been deaf for so long that it compares views.
        for node in self.merge.take_returned(now - self.config.budget.period() * 2) {
            self.queue.push(Rank::Membership, News::Claim(node));
        }
        self.reap(now);
        self.fail_overdue_away(now);
        self.ledger.expire(now, |node| self.view.get(node).is_some());
        // Votes that were gossiped to the end, and votes against members that are back.
        let has_failed = |node: &NodeId| self.view.claim(node).is_some_and(|claim| claim.state == State::Failed);
        self.exits.retain_votes(|subject| has_failed(subject) && self.queue.has_votes(subject));
        self.judge_standing(now, true);
    }

    fn has_news(&self) -> bool {
        !self.queue.is_empty() || !self.user_broadcasts.is_empty()
    }

    /// A late call counts against this node's own health, one point at most. Gaps do not: `handle_gap` counts them.
    fn note_lag(&mut self, now: Instant) {
        let late = now.since(self.next_timer().max(self.timers.excused_until));
        self.health.note_lag(late.min(LAG_TOLERATED), LAG_TOLERATED);
    }

    /// The loop did not run for `gap`, and no member is blamed for it. Rounds in flight get that much more time, and
    /// the silence that this node has counted becomes that much shorter, also in its own accusations. A node that is
    /// stopped again and again still reaches a verdict.
    pub fn handle_gap(&mut self, now: Instant, gap: Duration) {
        if self.config.has(Bug::WakingAccuses) {
            let neighbours = self.plan.neighbours();
            return neighbours.iter().for_each(|node| self.accuse(now, node, now - gap, Helpers::default()));
        }
        self.health.note_late();
        self.isolation.shift(now, gap);
        self.timers.excused_until = now;
        sometimes!(sites::GAP_MOVES_ROUNDS, !self.rounds.is_empty());
        self.rounds.shift(now, gap, self.config.probe_timeout_min);
        for known in self.view.iter_mut() {
            if let Some(contact) = known.contact_mut() {
                contact.shift(now, gap, &self.own.node);
            }
        }
        let suspects: Vec<NodeId> = self.view.suspects().iter().cloned().collect();
        suspects.iter().for_each(|suspect| self.sign_accusation(suspect));
        // Refutations that arrived meanwhile are still in the sockets, so verdicts wait as long as the loop did.
        self.timers.judge_after = self.timers.judge_after.max(now + gap.min(self.config.budget.total()));
        self.timers.judge_soon(now);
    }
}
