//! What other members say about this node: refuting wrong claims, and detecting another process with the same name.
//!
//! A claim about this node's name with another life is first taken for an outdated record of a former run, and refuted.
//! To find out whether there is a second process, this node dials the address in the claim, and checks the certificate
//! and the life of the process that answers. Claims by others only trigger this check. Of two processes with one name,
//! the one that booted first stays, unless no member talks to it any more.

use std::net::SocketAddr;

use cluster_sites::{always, reachable};
use cluster_types::{Claim, EventKind, Incarnation, Instant, Life, NodeId, State};

use super::rivals::Search;
use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::sites;
use crate::swim::dissemination::pace::Urgency;
use crate::swim::{Output, Swim};

impl Swim {
    pub(crate) fn handle_own_claim(&mut self, now: Instant, heard: &Claim, from: &NodeId) {
        if self.leaving.is_some() || self.rivals.is_lost() {
            return;
        }
        let is_accused = heard.state != State::Alive && !self.config.has(Bug::RefutesOnce);
        if is_accused {
            // While nobody heard this node, nobody could correct its verdicts.
            self.timers.sync_soon(now, &mut self.draws);
        }
        if heard.incarnation < self.own.incarnation {
            // This was refuted, but its sender has not heard the refutation, which may have been lost on a path that
            // was cut.
            if is_accused {
                self.corrections.schedule(from, &self.own.node);
            }
            return;
        }
        let ahead = heard.incarnation > self.own.incarnation;
        let of_this_life = heard.life == self.own.life;
        // With signatures, no member accepts an accusation that goes beyond its subject's own claim.
        let far = ahead && self.seal.is_demanded() && matches!(heard.state, State::Suspect | State::Failed);
        let too_far = of_this_life && (far || !heard.incarnation.is_plausible_accusation(self.own.incarnation));
        // A node that followed a claim further than the others believe could no longer refute anything.
        let unix_ms = self.wall_clock.latest_unix_ms(now);
        let others_unix_ms = || self.wall_clock.others_unix_ms(now, self.clock_offset());
        if too_far || (ahead && !heard.incarnation.is_plausible(others_unix_ms().min(unix_ms))) {
            // No higher incarnation can refute this. Its sender may believe it all the same, so it is sent this node's
            // own claim.
            self.stats.implausible += 1;
            self.corrections.schedule(from, &self.own.node);
            return;
        }
        match heard.state {
            // If it supersedes this node's own claim, it did not come from this node.
            State::Alive if of_this_life && !ahead && !heard.supersedes(&self.own) => {}
            State::Alive if !of_this_life => self.hear_rival(now, heard),
            _ => self.refute(now, heard.incarnation),
        }
    }

    fn hear_rival(&mut self, now: Instant, heard: &Claim) {
        if self.config.has(Bug::NameLostUnseen) && heard.life < self.own.life {
            return self.lose_name_to(heard.addr);
        }
        self.find_rival(now, heard.addr, false);
        if self.rivals.may_refute(now) {
            self.refute(now, heard.incarnation);
        }
    }

    /// Checks whether another process with this node's name runs at `addr`, as was reported. `yields` if members
    /// reject this node because of that process, and none talks to it.
    pub fn find_rival(&mut self, now: Instant, addr: SocketAddr, yields: bool) {
        if addr == self.own.addr || self.rivals.is_lost() {
            return;
        }
        match self.rivals.seek(now, addr, yields) {
            Search::Begins => self.outbox.emit(Output::FindRival { addr }),
            Search::Running => {}
            Search::OverLimit => self.stats.rivals_over_limit += 1,
        }
    }

    /// Handles the result of [`Output::FindRival`]: the life and incarnation of the process that answered at `addr`
    /// under this node's name. `None` if there was none, or no path to it. The driver must have checked the certificate
    /// of that process itself.
    pub fn handle_rival(&mut self, addr: SocketAddr, found: Option<(Life, Incarnation)>) {
        let yields = self.rivals.yields_to(addr);
        let Some((life, incarnation)) = found.filter(|(life, _)| *life != self.own.life) else { return };
        if self.leaving.is_some() || self.rivals.is_lost() {
            return;
        }
        if self.rivals.note_found(life) {
            reachable!(sites::NAME_CONFLICT);
            self.outbox.emit(Output::Event(EventKind::Conflict {
                node: self.own.node.clone(),
                incarnation,
                addr,
                reason: format!("another live process at {addr} has this node's name"),
            }));
        }
        if yields || life < self.own.life {
            self.lose_name_to(addr);
        }
    }

    fn lose_name_to(&mut self, addr: SocketAddr) {
        reachable!(sites::NAME_LOST);
        self.rivals.lose();
        self.outbox.emit(Output::NameLost { addr });
    }

    /// Raises this node's incarnation above the one that was heard, and tells all members.
    fn refute(&mut self, now: Instant, heard: Incarnation) {
        if self.config.has(Bug::SkipRefutation) {
            return;
        }
        self.own.incarnation = heard.next();
        reachable!(sites::REFUTED);
        always!(sites::REFUTATION_IS_HIGHER, self.own.incarnation > heard);
        tracing::debug!(incarnation = self.own.incarnation.get(), "refuting a report about this node");
        self.stats.refuted += 1;
        self.health.note_refuted_self();
        self.publish_own();
        self.queue.push(Rank::Membership, News::Claim(self.own.node.clone()));
        self.pace.raise_urgency(Urgency::AllLinks);
        self.pace.tick_by(now);
    }
}
