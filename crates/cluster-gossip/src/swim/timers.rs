//! The passing of time: what is due when, and what a late or stopped loop changes.

use std::time::Duration;

use cluster_sites::{buggify, sometimes};
use cluster_types::seed::Draws;
use cluster_types::{Instant, NodeId};

use super::Swim;
use crate::config::SwimConfig;
use crate::planted::Bug;
use crate::sites;
use crate::wire::Request;

/// How late a timeout may be processed on a busy machine before it counts.
const LAG_TOLERATED: Duration = Duration::from_millis(100);

/// The deadlines of the core that belong to no single member.
#[derive(Debug)]
pub(super) struct Timers {
    /// No verdict before this.
    pub(super) judge_after: Instant,
    pub(super) next_judgement: Instant,
    /// Lateness before this has been counted already.
    pub(super) excused_until: Instant,
    pub(super) next_upkeep: Instant,
    /// The next time at which all linked members may be probed at once.
    pub(super) sweep_after: Instant,
    /// Before this, no subject can be overdue by its rhythm.
    pub(super) beats_quiet_until: Instant,
    pub(super) next_gossip: Instant,
    /// Urgent news for a few peers waits until this.
    pub(super) urgent_after: Instant,
    pub(super) next_sync: Instant,
}

impl Timers {
    pub(super) fn new(now: Instant, config: &SwimConfig, draws: &mut Draws) -> Self {
        // Spread over the period, so that nodes that start together do not probe together.
        let phase = config.budget.period().mul_f64(draws.fraction());
        Self {
            next_upkeep: now + phase,
            sweep_after: now,
            beats_quiet_until: now,
            next_gossip: now,
            urgent_after: now,
            judge_after: now,
            next_judgement: Instant::END,
            excused_until: now,
            next_sync: now + config.sync_interval.mul_f64(0.5 + draws.fraction()),
        }
    }
}

impl Swim {
    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        let gossip = if self.has_news() { self.timers.next_gossip } else { Instant::END };
        gossip.min(self.next_timer())
    }

    /// Whether no probe is in flight and no member is suspected, so that no silence is being timed.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.rounds.is_empty() && self.suspects.is_empty()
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
        let fixed = fixed.min(self.reputation.next_look()).min(self.bodies.next_deadline());
        let fixed = fixed.min(self.strangers.next_deadline());
        let rounds = self.rounds.next_deadline().unwrap_or(Instant::END);
        fixed.min(rounds).min(self.deaths.next_deadline()).min(self.merge_at().unwrap_or(Instant::END))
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
                self.pronounce_verdicts(now);
            }
            self.take_turns(now);
            if now >= self.timers.next_upkeep {
                self.run_upkeep(now);
            } else if now >= self.reputation.next_look() {
                self.look_at_standing(now);
            }
            self.report_merge(now);
            self.look_for_bodies(now);
            if now >= self.strangers.next_deadline()
                && let Some((to, nodes)) =
                    self.strangers.poll_question(now, &self.live_linked(), &self.view, &mut self.draws)
            {
                self.request(&to, &Request::Metadata(nodes));
            }
            if now >= self.timers.next_sync {
                self.timers.next_sync = now + self.sync_interval().mul_f64(0.75 + self.draws.fraction() / 2.0);
                self.sync_with_any();
            } else if buggify!(sites::SYNC_EARLY) {
                self.sync_with_any();
            }
        }
        if now >= self.timers.next_gossip && self.has_news() {
            self.timers.next_gossip = now + self.deaths.next_pause(self.config.gossip_interval);
            self.gossip(now);
        }
        self.flush(now);
    }

    /// What is done once a probe period.
    fn run_upkeep(&mut self, now: Instant) {
        self.timers.next_upkeep = now + self.config.budget.period();
        self.check_heartbeats(now);
        self.keep_in_touch(now);
        self.sweep_if_alone(now);
        self.suspect_all_if_alone(now);
        self.announce_if_due(now);
        self.repeat_unconfirmed_votes(now);
        self.reap(now);
        self.fail_overdue_away(now);
        self.expire_mutes(now);
        self.forget_witnesses();
        self.look_at_standing(now);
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
            return self.accuse_all(now, gap);
        }
        self.health.note_late();
        self.isolation.shift(now, gap);
        self.excuse(now, gap);
    }

    /// For `gap`, until now, this node was unable to judge others.
    pub(super) fn excuse(&mut self, now: Instant, gap: Duration) {
        self.timers.excused_until = now;
        sometimes!(sites::GAP_MOVES_ROUNDS, !self.rounds.is_empty());
        self.rounds.shift(now, gap, self.config.probe_timeout_min);
        for known in self.view.iter_mut() {
            if let Some(contact) = known.contact_mut() {
                contact.shift(now, gap, &self.own.node);
            }
        }
        let suspects: Vec<NodeId> = self.suspects.iter().cloned().collect();
        suspects.iter().for_each(|suspect| self.sign_accusation(suspect));
        // Refutations that arrived meanwhile are still in the sockets, so verdicts wait as long as the loop did.
        self.timers.judge_after = self.timers.judge_after.max(now + gap.min(self.config.budget.total()));
        self.judge_soon(now);
    }
}
