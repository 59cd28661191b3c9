//! Declaring failures on evidence. Silence cannot tell a crash from a pause, but kernels can: a member whose process
//! has ended is detected within milliseconds, and a stopped process is not taken for a dead one.
//!
//! When the lifeline to a member ends, this node checks at once: it pings the process, and asks the kernel with a new
//! connection. If the kernel says that no process is there any more, and the process sends nothing, this node accuses
//! the member and cites the kernel. Two such accusers on different machines make a verdict, if there is no sign of life
//! during a grace period after the second. A single one only makes an ordinary suspicion, unless no other observer is
//! left. Everything else waits for the failure timeout, in `Assessment`.

use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_sites::planted;
use cluster_types::{Finding, Instant, Life, NodeId, State};

use super::Verdicts;
use crate::swim::known::suspicion::Helpers;
use crate::swim::probe::round::Cause;

impl Verdicts<'_> {
    /// The lifeline to a live member has ended: asks its process and its kernel.
    pub(crate) fn check_lifeline_end(&mut self, now: Instant, node: &NodeId, end: LifelineEnd, rtt: Duration) {
        self.shared.stats.lifelines_ended += 1;
        self.prober().ping(now, node);
        // The kernel's answer counts once the ping could have been answered.
        let rtt = self.shared.view.contact(node).and_then(|contact| contact.rtt.shortest()).unwrap_or(rtt);
        self.check_exit(now, node, (self.shared.config.death_grace / 2).max(rtt.saturating_mul(2)));
        let end_convicts = planted!(EndConvicts);
        if let Some(check) = self.shared.exits.check_of(node) {
            check.handle_end(now, end);
            if end_convicts {
                check.handle_port_probe(now, PortProbe::Refused);
            }
        }
        // If its kernel says nothing, its silence counts from now.
        self.prober().start_round(now, node, Cause::Turn);
        self.settle_exit_checks(now);
    }

    /// A member's kernel has answered a new connection in this way.
    pub(crate) fn note_port_probe(&mut self, now: Instant, node: &NodeId, life: Life, port_probe: PortProbe) {
        let is_its = self.shared.view.claim(node).is_some_and(|claim| claim.life == life);
        if let Some(check) = self.shared.exits.check_of(node).filter(|_| is_its) {
            check.handle_port_probe(now, port_probe);
            self.settle_exit_checks(now);
        }
        if let Some(contact) =
            self.shared.view.contact_mut(node).filter(|_| is_its && port_probe == PortProbe::Answered)
        {
            // The process answers after all, so it does not hang.
            contact.finding.take_if(|finding| *finding == Finding::ProcessHangs);
        }
    }

    /// Draws the conclusions that are due at `now`.
    pub(crate) fn settle_exit_checks(&mut self, now: Instant) {
        for node in &self.shared.exits.take_repeats(now) {
            self.port_probe(node);
        }
        while let Some((node, check)) = self.shared.exits.pop_finished(now) {
            let finding = check.finding();
            if let Some(known) = self.shared.view.get_mut(&node) {
                known.ensure_contact().finding = finding;
            }
            if finding == Some(Finding::ProcessEnded) {
                // The vote's `unanswered` tells others how long the path is.
                self.cast_vote(now, &node, now - check.timeout(), Helpers::default(), true);
            }
        }
    }

    /// Drops the votes behind verdicts that were gossiped to the end, and those against members that are back.
    pub(crate) fn expire_exit_votes(&mut self) {
        let has_failed = |node: &NodeId| self.shared.view.claim(node).is_some_and(|claim| claim.state == State::Failed);
        self.shared.exits.retain_votes(|subject| has_failed(subject) && self.gossip.has_votes(subject));
    }
}
