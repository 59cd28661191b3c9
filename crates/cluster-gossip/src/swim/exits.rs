//! Declaring failures on evidence. Silence cannot tell a crash from a pause, but kernels can: a member whose process
//! has ended is detected within milliseconds, and a stopped process is not taken for a dead one.
//!
//! When the lifeline to a member ends, this node checks at once: it pings the process, and asks the kernel with a new
//! connection. If the kernel says that no process is there any more, and the process sends nothing, this node accuses
//! the member and cites the kernel. Two such accusers on different machines make a verdict, if there is no sign of life
//! during a grace period after the second. A single one, whatever it says, only makes an ordinary suspicion. Everything
//! else waits for the pause budget, in `judging`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_failure::{ExitCheck, LifelineEnd, PortProbe};
use cluster_types::{Claim, Finding, Instant, Life, NodeId, State};

use super::dissemination::Urgency;
use super::dossier::WITNESSES;
use super::suspicion::Helpers;
use super::view::MemberRecord;
use super::{Output, Swim};
use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::seal::Proof;
use crate::wire::{DatagramKind, Vote};

/// How soon the next gossip tick comes after the end of a process. The pause then doubles with each tick, up to the
/// usual one, so that members that missed the first messages do not wait longer than the verdict took.
const FIRST_TICK: Duration = Duration::from_millis(5);

/// Open inquiries to kernels, and the votes that led to verdicts.
#[derive(Debug, Default)]
pub(super) struct Deaths {
    exit_checks: BTreeMap<NodeId, ExitCheck>,
    /// For each member that failed because of what kernels said: the votes behind the verdict, while they are being
    /// gossiped.
    witnesses: BTreeMap<NodeId, Vec<(Vote, Option<Proof>)>>,
    /// Votes that are needed for a verdict wait until this time, so that several can be sent together.
    pub(super) batch_until: Instant,
    /// The pause before the next tick; `None` for the usual one.
    pace: Option<Duration>,
}

impl Deaths {
    /// When the next conclusion can be drawn, if nothing more is heard.
    pub(super) fn next_deadline(&self) -> Instant {
        self.exit_checks.values().filter_map(ExitCheck::next_deadline).min().unwrap_or(Instant::END)
    }

    /// The pause between this tick and the next.
    pub(super) fn next_pause(&mut self, usual: Duration) -> Duration {
        let pause = self.pace.unwrap_or(usual).min(usual);
        self.pace = Some(pause * 2).filter(|next| *next < usual);
        pause
    }

    /// Ends the inquiry about a process that was heard itself. Returns whether there was one.
    pub(super) fn void(&mut self, node: &NodeId) -> bool {
        self.exit_checks.remove(node).is_some()
    }

    /// The vote of one of the accusers behind a verdict.
    pub(super) fn witness(&self, subject: &NodeId, accuser: &NodeId) -> Option<(Vote, Option<Proof>)> {
        self.witnesses.get(subject)?.iter().find(|(vote, _)| vote.accuser == *accuser).cloned()
    }
}

impl Swim {
    /// Handles the end of the lifeline to a member's process. This is not a verdict but a reason to check now. `rtt` is
    /// the round-trip time to the member as the transport measured it, for members that this node has not probed yet.
    pub fn handle_lifeline_end(&mut self, now: Instant, node: &NodeId, life: Life, end: LifelineEnd, rtt: Duration) {
        let is_its = self.view.claim(node).is_some_and(|claim| claim.life == life && claim.state.is_live());
        if is_its && self.leaving.is_none() {
            self.stats.lifelines_ended += 1;
            let seq = self.rounds.next_seq();
            self.send(now, node, DatagramKind::Ping, seq, None);
            self.check_exit(now, node, self.timeout_for(node, rtt));
            if let Some(check) = self.deaths.exit_checks.get_mut(node) {
                check.handle_end(now, end);
                if self.config.has(Bug::EndConvicts) {
                    check.handle_port_probe(now, PortProbe::Refused);
                }
            }
            // If its kernel says nothing, its silence counts from now.
            self.start_round(now, node);
            self.settle_exit_checks(now);
        }
        self.flush(now);
    }

    /// Handles the result of the new connection that [`Output::PortProbe`] asked for.
    pub fn handle_port_probe(&mut self, now: Instant, node: &NodeId, life: Life, port_probe: PortProbe) {
        let is_its = self.view.claim(node).is_some_and(|claim| claim.life == life);
        if let Some(check) = self.deaths.exit_checks.get_mut(node).filter(|_| is_its) {
            check.handle_port_probe(now, port_probe);
            self.settle_exit_checks(now);
        }
        if is_its && port_probe == PortProbe::Answered {
            // The process answers after all, so it does not hang.
            let contact = self.view.get_mut(node).and_then(MemberRecord::contact_mut);
            contact
                .into_iter()
                .for_each(|contact| contact.finding = contact.finding.filter(|f| *f != Finding::ProcessHangs));
        }
        self.flush(now);
    }

    /// Asks the kernel of a member's machine whether the process is still there.
    pub(super) fn check_exit(&mut self, now: Instant, node: &NodeId, timeout: Duration) {
        if self.config.lifelines && !self.deaths.exit_checks.contains_key(node) {
            self.deaths.exit_checks.insert(node.clone(), ExitCheck::new(now, timeout));
            self.port_probe(node);
        }
    }

    fn port_probe(&mut self, node: &NodeId) {
        if let Some(claim) = self.view.claim(node) {
            let port_probe = Output::PortProbe { node: node.clone(), life: claim.life, addr: claim.addr };
            self.emit(port_probe);
        }
    }

    /// Whether the kernel of a member's machine is being asked.
    pub(super) fn in_exit_check(&self, node: &NodeId) -> bool {
        self.deaths.exit_checks.contains_key(node)
    }

    /// How long to wait for the answer to a ping that is sent together with a question to the kernel.
    fn timeout_for(&self, node: &NodeId, measured: Duration) -> Duration {
        let rtt = self.view.get(node).and_then(MemberRecord::contact).and_then(|contact| contact.rtt.shortest());
        (self.config.death_grace / 2).max(rtt.unwrap_or(measured) * 2)
    }

    /// Draws the conclusions that are due at `now`.
    pub(super) fn settle_exit_checks(&mut self, now: Instant) {
        let again = self.deaths.exit_checks.iter_mut().filter_map(|(node, i)| i.asks_again(now).then(|| node.clone()));
        for node in again.collect::<Vec<_>>() {
            self.port_probe(&node);
        }
        let over: Vec<NodeId> = self
            .deaths
            .exit_checks
            .iter()
            .filter(|(_, i)| i.over_at().is_some_and(|at| at <= now))
            .map(|(node, _)| node.clone())
            .collect();
        for node in over {
            let Some(check) = self.deaths.exit_checks.remove(&node) else { continue };
            let finding = check.finding();
            if let Some(known) = self.view.get_mut(&node) {
                known.ensure_contact().finding = finding;
            }
            if finding == Some(Finding::ProcessEnded) {
                // The vote's `unanswered` tells others how long the path is.
                self.accuse_because(now, &node, now - check.timeout(), Helpers::default(), true);
            }
        }
    }

    /// Gossips a vote that cites a kernel. This node's own vote goes to all linked members, if this node is one of
    /// those that do this. The votes of others go to a few members, as far as they are needed.
    pub(super) fn gossip_exit(&mut self, now: Instant, subject: &NodeId, accuser: &NodeId) {
        let news = News::Vote { subject: subject.clone(), accuser: accuser.clone() };
        let known =
            self.view.get(subject).and_then(MemberRecord::contact).map_or(0, |contact| contact.suspicion.ended.len());
        self.queue.push(Rank::Membership, news);
        let urgency = match *accuser == self.own.node {
            true if self.dossier(now, subject).is_some_and(|it| it.announces_exit()) => Urgency::Everybody,
            // A single vote is sent with the next tick, and so are votes beyond those that a verdict needs.
            _ if known == WITNESSES => Urgency::Soon,
            _ => Urgency::None,
        };
        self.urgency = self.urgency.max(urgency);
        self.speed_up_gossip(now);
    }

    /// Makes the next gossip ticks come soon. If members die one after the other, the ticks are not sped up again
    /// before they are back at their usual pace.
    pub(super) fn speed_up_gossip(&mut self, now: Instant) {
        // There are no ticks without news, however fast the last ones were.
        let at_rest = self.deaths.pace.is_none() || self.timers.next_gossip <= now;
        if at_rest {
            self.deaths.pace = Some(FIRST_TICK * 2);
            self.timers.next_gossip = now + FIRST_TICK;
        }
    }

    /// Whether enough observers have said that a suspect's process has ended, so that another vote makes no difference.
    pub(super) fn knows_end_of(&self, now: Instant, subject: &Claim) -> bool {
        let known = self.view.get(&subject.node).filter(|known| known.state() == State::Suspect);
        let known = known
            .filter(|known| (known.claim().life, known.claim().incarnation) == (subject.life, subject.incarnation));
        known.is_some() && self.dossier(now, &subject.node).is_some_and(|it| it.ended_at().is_some())
    }

    /// The votes behind a verdict, so that nodes that have not heard them can reach it as well.
    pub(super) fn witness_votes(&self, now: Instant, subject: &NodeId) -> Vec<(Vote, Option<Proof>)> {
        let Some(contact) = self.view.get(subject).and_then(MemberRecord::contact) else { return Vec::new() };
        let witnesses = self.dossier(now, subject).and_then(|it| it.witnesses()).unwrap_or_default();
        let words = witnesses.into_iter().filter_map(|accuser| contact.suspicion.vote_of(accuser, now));
        words.filter(|(vote, proof)| vote.accuser == self.own.node || self.can_relay(proof.as_ref())).collect()
    }

    /// How often each of the votes behind a verdict was gossiped, at least.
    pub(super) fn times_sent(&self, subject: &NodeId, witnesses: &[(Vote, Option<Proof>)]) -> u32 {
        let news = |vote: &Vote| News::Vote { subject: subject.clone(), accuser: vote.accuser.clone() };
        witnesses.iter().map(|(vote, _)| self.queue.times_sent(&news(vote))).min().unwrap_or(0)
    }

    /// Gossips a verdict in the form of the votes behind it, which were sent `times_sent` times before.
    pub(super) fn queue_witnesses(&mut self, subject: &NodeId, witnesses: Vec<(Vote, Option<Proof>)>, times_sent: u32) {
        if witnesses.len() < WITNESSES {
            return;
        }
        self.queue.remove(&News::Claim(subject.clone()));
        for (vote, _) in &witnesses {
            let news = News::Vote { subject: subject.clone(), accuser: vote.accuser.clone() };
            self.queue.push_sent(Rank::Membership, news, times_sent);
        }
        self.deaths.witnesses.insert(subject.clone(), witnesses);
        self.urgency = self.urgency.max(Urgency::Soon);
    }

    /// Forgets votes that were gossiped to the end, and votes against members that are back.
    pub(super) fn forget_witnesses(&mut self) {
        let (queue, view) = (&self.queue, &self.view);
        self.deaths.witnesses.retain(|subject, _| {
            let failed = view.get(subject).is_some_and(|known| known.state() == State::Failed);
            failed && queue.has_votes(subject)
        });
    }
}
