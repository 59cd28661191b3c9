//! What other members say about this node: refuting wrong claims, and detecting another process with the same name.
//!
//! A claim about this node's name with another life is first taken for an outdated record of a former run, and refuted.
//! To find out whether there is a second process, this node dials the address in the claim, and checks the certificate
//! and the life of the process that answers. Claims by others only trigger this check. Of two processes with one name,
//! the one that booted first stays, unless no member talks to it any more.

use std::net::SocketAddr;

use cluster_sites::planted;
use cluster_sites::{always, reachable};
use cluster_types::{Claim, EventKind, Incarnation, Instant, Life, NodeId, State};

use super::Trust;
use super::rivals::Search;
use crate::sites;
use crate::swim::output::Output;

impl Trust<'_> {
    /// Handles what `from` says about this node.
    pub(crate) fn handle_own_claim(&mut self, now: Instant, heard: &Claim, from: &NodeId) {
        if self.shared.leaving.is_some() || self.state.rivals.is_lost() {
            return;
        }
        let is_accused = heard.state != State::Alive && !planted!(RefutesOnce);
        if is_accused {
            // While nobody heard this node, nobody could correct its verdicts.
            self.shared.timers.sync_soon(now, &mut self.shared.draws);
        }
        if heard.incarnation < self.shared.own.incarnation {
            // This was refuted, but its sender has not heard the refutation, which may have been lost on a path that
            // was cut.
            if is_accused {
                self.gossip().correct_about_own(from);
            }
            return;
        }
        let ahead = heard.incarnation > self.shared.own.incarnation;
        let of_this_life = heard.life == self.shared.own.life;
        // With signatures, no member accepts an accusation that goes beyond its subject's own claim.
        let far = ahead && self.shared.seal.is_demanded() && matches!(heard.state, State::Suspect | State::Failed);
        let too_far = of_this_life && (far || !heard.incarnation.is_plausible_accusation(self.shared.own.incarnation));
        // A node that followed a claim further than the others believe could no longer refute anything.
        let unix_ms = self.shared.wall_clock.latest_unix_ms(now);
        let others_unix_ms = || self.shared.wall_clock.others_unix_ms(now, self.shared.clock_offset());
        if too_far || (ahead && !heard.incarnation.is_plausible(others_unix_ms().min(unix_ms))) {
            // No higher incarnation can refute this. Its sender may believe it all the same, so it is sent this node's
            // own claim.
            self.shared.stats.implausible += 1;
            self.gossip().correct_about_own(from);
            return;
        }
        match heard.state {
            // If it supersedes this node's own claim, it did not come from this node.
            State::Alive if of_this_life && !ahead && !heard.supersedes(&self.shared.own) => {}
            State::Alive if !of_this_life => self.hear_rival(now, heard),
            _ => self.refute(now, heard.incarnation),
        }
    }

    fn hear_rival(&mut self, now: Instant, heard: &Claim) {
        if planted!(NameLostUnseen) && heard.life < self.shared.own.life {
            return self.lose_name_to(heard.addr);
        }
        self.find_rival(now, heard.addr, false);
        if self.state.rivals.may_refute(now) {
            self.refute(now, heard.incarnation);
        }
    }

    /// Has the driver look at `addr` for another process with this node's name, unless it has just done so.
    pub(crate) fn find_rival(&mut self, now: Instant, addr: SocketAddr, yields: bool) {
        if addr == self.shared.own.addr || self.state.rivals.is_lost() {
            return;
        }
        match self.state.rivals.seek(now, addr, yields) {
            Search::Begins => self.shared.outbox.emit(Output::FindRival { addr }),
            Search::Running => {}
            Search::OverLimit => self.shared.stats.rivals_over_limit += 1,
        }
    }

    /// The driver has looked at `addr`. If the process there has the better right to the name, this node gives it up.
    pub(crate) fn handle_rival(&mut self, addr: SocketAddr, found: Option<(Life, Incarnation)>) {
        let yields = self.state.rivals.yields_to(addr);
        let Some((life, incarnation)) = found.filter(|(life, _)| *life != self.shared.own.life) else { return };
        if self.shared.leaving.is_some() || self.state.rivals.is_lost() {
            return;
        }
        if self.state.rivals.note_found(life) {
            reachable!(sites::NAME_CONFLICT);
            self.shared.outbox.emit(Output::Event(EventKind::Conflict {
                node: self.shared.own.node.clone(),
                incarnation,
                addr,
                reason: format!("another live process at {addr} has this node's name"),
            }));
        }
        if yields || life < self.shared.own.life {
            self.lose_name_to(addr);
        }
    }

    fn lose_name_to(&mut self, addr: SocketAddr) {
        reachable!(sites::NAME_LOST);
        self.state.rivals.lose();
        self.shared.outbox.emit(Output::NameLost { addr });
    }

    /// Raises this node's incarnation above the one that was heard, and tells all members.
    fn refute(&mut self, now: Instant, heard: Incarnation) {
        if planted!(SkipRefutation) {
            return;
        }
        self.shared.own.incarnation = heard.next();
        reachable!(sites::REFUTED);
        always!(sites::REFUTATION_IS_HIGHER, self.shared.own.incarnation > heard);
        tracing::debug!(incarnation = self.shared.own.incarnation.get(), "refuting a report about this node");
        self.shared.stats.refuted += 1;
        self.shared.health.note_refuted_self();
        self.shared.publish_own();
        self.gossip().announce_refutation(now);
    }
}
