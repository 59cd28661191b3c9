//! Declaring failures on evidence. Silence cannot tell a crash from a pause, but kernels can: a member whose process
//! has ended is detected within milliseconds, and a stopped process is not taken for a dead one.
//!
//! When the lifeline to a member ends, this node checks at once: it pings the process, and asks the kernel with a new
//! connection. If the kernel says that no process is there any more, and the process sends nothing, this node accuses
//! the member and cites the kernel. Two such accusers on different machines make a verdict, if there is no sign of life
//! during a grace period after the second. A single one only makes an ordinary suspicion, unless no other observer is
//! left. Everything else waits for the failure timeout, in `assessment`.

use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_types::{Finding, Instant, Life, NodeId};

use crate::planted::Bug;
use crate::swim::Swim;
use crate::swim::known::suspicion::Helpers;
use crate::swim::probe::round::Cause;

impl Swim {
    /// Handles the end of the lifeline to a member's process. This is not a verdict but a reason to check now. `rtt` is
    /// the round-trip time to the member as the transport measured it, for members that this node has not probed yet.
    pub fn handle_lifeline_end(&mut self, now: Instant, node: &NodeId, life: Life, end: LifelineEnd, rtt: Duration) {
        let is_its = self.view.claim(node).is_some_and(|claim| claim.life == life && claim.state.is_live());
        if is_its && self.leaving.is_none() {
            self.stats.lifelines_ended += 1;
            self.ping(now, node);
            // The kernel's answer counts once the ping could have been answered.
            let rtt = self.view.contact(node).and_then(|contact| contact.rtt.shortest()).unwrap_or(rtt);
            self.check_exit(now, node, (self.config.death_grace / 2).max(rtt.saturating_mul(2)));
            if let Some(check) = self.exits.check_of(node) {
                check.handle_end(now, end);
                if self.config.has(Bug::EndConvicts) {
                    check.handle_port_probe(now, PortProbe::Refused);
                }
            }
            // If its kernel says nothing, its silence counts from now.
            self.start_round(now, node, Cause::Turn);
            self.settle_exit_checks(now);
        }
        self.flush(now);
    }

    /// Handles the result of the new connection that [`PortProbe`](crate::Output::PortProbe) asked for.
    pub fn handle_port_probe(&mut self, now: Instant, node: &NodeId, life: Life, port_probe: PortProbe) {
        let is_its = self.view.claim(node).is_some_and(|claim| claim.life == life);
        if let Some(check) = self.exits.check_of(node).filter(|_| is_its) {
            check.handle_port_probe(now, port_probe);
            self.settle_exit_checks(now);
        }
        if let Some(contact) = self.view.contact_mut(node).filter(|_| is_its && port_probe == PortProbe::Answered) {
            // The process answers after all, so it does not hang.
            contact.finding.take_if(|finding| *finding == Finding::ProcessHangs);
        }
        self.flush(now);
    }

    /// Draws the conclusions that are due at `now`.
    pub(crate) fn settle_exit_checks(&mut self, now: Instant) {
        self.exits.take_repeats(now).iter().for_each(|node| self.port_probe(node));
        while let Some((node, check)) = self.exits.pop_finished(now) {
            let finding = check.finding();
            if let Some(known) = self.view.get_mut(&node) {
                known.ensure_contact().finding = finding;
            }
            if finding == Some(Finding::ProcessEnded) {
                // The vote's `unanswered` tells others how long the path is.
                self.cast_vote(now, &node, now - check.timeout(), Helpers::default(), true);
            }
        }
    }
}
