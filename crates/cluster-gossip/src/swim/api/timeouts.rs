//! The passing of time: what is due when, and what a late or stopped loop changes.

use std::time::Duration;

use cluster_sites::planted;
use cluster_sites::sometimes;
use cluster_types::{EventKind, Instant};

use crate::sites;
use crate::swim::Swim;
use crate::swim::known::suspicion::Helpers;
use crate::swim::output::Output;

/// How late a timeout may be processed on a busy machine before it counts.
const LAG_TOLERATED: Duration = Duration::from_millis(100);

impl Swim {
    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        self.gossip.next_deadline().min(self.next_timer())
    }

    /// Whether no probe is in flight and no member is suspected, so that no silence is being timed.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.prober.is_idle() && self.shared.view.suspects().is_empty()
    }

    /// The next deadline apart from the gossip tick, which is long overdue whenever news ends a quiet time.
    fn next_timer(&self) -> Instant {
        if let Some(leaving) = &self.shared.leaving {
            return leaving.next_send().unwrap_or(Instant::END);
        }
        let timers = &self.shared.timers;
        let next_turn = self.shared.plan.next_turn();
        next_turn
            .min(timers.next_upkeep)
            .min(timers.next_sync)
            .min(timers.next_judgement)
            .min(self.shared.quorum.next_check())
            .min(self.shared.unproven.next_deadline())
            .min(self.shared.isolation.report_at())
            .min(self.shared.exits.next_deadline())
            .min(self.shared.first_view.next_deadline())
            .min(self.prober.next_deadline())
            .min(self.members.next_deadline())
    }

    /// Does everything that is due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        // A late call counts against this node's own health, one point at most. Gaps do not: `handle_gap` counts them.
        let late = now.since(self.next_timer().max(self.shared.timers.excused_until));
        self.shared.health.note_lag(late.min(LAG_TOLERATED), LAG_TOLERATED);
        if let Some(leaving) = &self.shared.leaving {
            sometimes!(sites::LEAVE_REPEATED, leaving.next_send().is_some_and(|at| now >= at));
            self.members().resend_leave(now);
        } else {
            self.verdicts().advance_rounds(now);
            self.verdicts().settle_exit_checks(now);
            if now >= self.shared.timers.next_judgement {
                self.verdicts().judge_suspects(now);
            }
            self.prober().take_turns(now);
            if now >= self.shared.timers.next_upkeep {
                self.run_upkeep(now);
            } else if now >= self.shared.quorum.next_check() {
                self.prober().judge_standing(now, true);
            }
            if let Some(silence) = self.shared.isolation.poll_report(now).filter(|_| self.shared.view.live() > 0) {
                self.shared.outbox.emit(Output::Event(EventKind::Isolated { silence }));
            }
            self.members().report_merge(now);
            self.members().request_missing(now);
            self.exchange().sync_if_due(now);
            self.exchange().complete_first_view(now);
        }
        self.gossip().tick(now);
        self.flush(now);
    }

    /// What is done once a probe period.
    fn run_upkeep(&mut self, now: Instant) {
        self.shared.timers.next_upkeep = now + self.shared.config.budget.period();
        self.prober().check_heartbeats(now);
        self.verdicts().check_isolation(now);
        self.members().repeat_returns(now);
        self.members().reap(now);
        self.members().fail_overdue_away(now);
        self.trust().expire_ledger(now);
        self.verdicts().expire_exit_votes();
        self.prober().judge_standing(now, true);
    }

    /// The loop did not run for `gap`, and no member is blamed for it. Rounds in flight get that much more time, and
    /// the silence that this node has counted becomes that much shorter, also in its own accusations. A node that is
    /// stopped again and again still reaches a verdict.
    pub fn handle_gap(&mut self, now: Instant, gap: Duration) {
        if planted!(WakingAccuses) {
            for node in &self.shared.plan.neighbours() {
                self.verdicts().accuse(now, node, now - gap, Helpers::default());
            }
            return;
        }
        self.shared.health.note_late();
        self.shared.isolation.shift(now, gap);
        self.shared.timers.excused_until = now;
        self.prober().extend_rounds(now, gap);
        self.verdicts().excuse_gap(now, gap);
    }
}
