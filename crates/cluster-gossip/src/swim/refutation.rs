//! What other members say about this node: refuting wrong claims, and detecting another process with the same name.
//!
//! A claim about this node's name with another life is first taken for an outdated record of a former run, and refuted.
//! To find out whether there is a second process, this node dials the address in the claim, and checks the certificate
//! and the life of the process that answers. Claims by others only trigger this check. Of two processes with one name,
//! the one that booted first stays.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::{always, reachable};
use cluster_types::{Claim, EventKind, Incarnation, Instant, Life, Member, NodeId, State};

use super::dissemination::Urgency;
use super::{Output, PeerInfo, Swim};
use crate::broadcast::{News, Rank};
use crate::planted::Bug;
use crate::registry::Statement;
use crate::seal::{Proof, statement_of};
use crate::sites;

/// Other lives that were reported under this node's name.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    /// The addresses that were checked lately.
    sought: BTreeMap<SocketAddr, Sought>,
    /// The lives that were found.
    found: BTreeSet<Life>,
    /// When the last such claim was refuted.
    refuted_at: Option<Instant>,
    lost: bool,
}

#[derive(Debug, Clone, Copy)]
struct Sought {
    at: Instant,
    /// Whether this node is a newcomer that was rejected because of that process, which was therefore there first.
    yields: bool,
}

impl Rivals {
    /// Whether this node has lost its name.
    pub(super) const fn is_lost(&self) -> bool {
        self.lost
    }
}

/// How often one address is checked.
const LOOKED_EVERY: Duration = Duration::from_secs(1);

/// A handful of processes may compete for one name, not a crowd.
const RIVALS_MAX: usize = 16;

impl Swim {
    /// What this node says about itself in a hello.
    #[must_use]
    pub fn as_peer(&self) -> PeerInfo {
        PeerInfo { proof: self.hello_proof(), ..PeerInfo::from(&self.own) }
    }

    /// A hello says that its sender is present, so the signature of a leaving node would not match it.
    fn hello_proof(&self) -> Option<Proof> {
        self.own_proof.clone().filter(|_| self.own.state == State::Alive)
    }

    pub(super) fn handle_own_claim(&mut self, now: Instant, heard: &Claim, from: &NodeId) {
        if self.leaving.is_some() || self.rivals.lost {
            return;
        }
        if heard.incarnation < self.own.incarnation {
            // This was refuted, but its sender has not heard the refutation, which may have been lost on a path that
            // was cut.
            if heard.state != State::Alive && !self.config.has(Bug::RefutesOnce) {
                self.corrections.due.insert((from.clone(), self.own.node.clone()));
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
        if too_far || (ahead && !heard.incarnation.is_plausible(self.others_unix_ms(now).min(unix_ms))) {
            // No higher incarnation can refute this. Its sender may believe it all the same, so it is sent this node's
            // own claim.
            self.stats.implausible += 1;
            self.corrections.due.insert((from.clone(), self.own.node.clone()));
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
        // An outdated record of a former run needs one refutation. A live process cannot be convinced by any: this node
        // finds it, or there is no path to it.
        if self.rivals.refuted_at.is_none_or(|at| now.since(at) >= LOOKED_EVERY) {
            self.rivals.refuted_at = Some(now);
            self.refute(now, heard.incarnation);
        }
    }

    /// Checks whether another process with this node's name runs at `addr`, as was reported. `yields` if this node is a
    /// newcomer that was rejected because of that process.
    pub fn find_rival(&mut self, now: Instant, addr: SocketAddr, yields: bool) {
        if addr == self.own.addr || self.rivals.lost {
            return;
        }
        self.rivals.sought.retain(|_, sought| now.since(sought.at) < LOOKED_EVERY);
        if let Some(sought) = self.rivals.sought.get_mut(&addr) {
            sought.yields |= yields;
            return;
        }
        if self.rivals.sought.len() >= RIVALS_MAX {
            self.stats.rivals_over_limit += 1;
            return;
        }
        self.rivals.sought.insert(addr, Sought { at: now, yields });
        self.emit(Output::FindRival { addr });
    }

    /// Handles the result of [`Output::FindRival`]: the life and incarnation of the process that answered at `addr`
    /// under this node's name. `None` if there was none, or no path to it. The driver must have checked the certificate
    /// of that process itself.
    pub fn handle_rival(&mut self, addr: SocketAddr, found: Option<(Life, Incarnation)>) {
        let yields = self.rivals.sought.get(&addr).is_some_and(|sought| sought.yields);
        let Some((life, incarnation)) = found.filter(|(life, _)| *life != self.own.life) else { return };
        if self.leaving.is_some() || self.rivals.lost {
            return;
        }
        if self.rivals.found.len() < RIVALS_MAX && self.rivals.found.insert(life) {
            reachable!(sites::NAME_CONFLICT);
            self.emit(Output::Event(EventKind::Conflict {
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
        self.rivals.lost = true;
        self.emit(Output::NameLost { addr });
    }

    /// Raises this node's incarnation above the one that was heard, and tells all members.
    fn refute(&mut self, now: Instant, heard: Incarnation) {
        if self.config.has(Bug::SkipRefutation) {
            return;
        }
        self.own.incarnation = heard.next();
        reachable!(sites::REFUTED);
        always!(sites::REFUTATION_IS_HIGHER, self.own.incarnation > heard);
        self.stats.refuted += 1;
        self.health.note_refuted_self();
        self.publish_own();
        self.queue.push(Rank::Membership, News::Claim(self.own.node.clone()));
        self.urgency = Urgency::Everybody;
        self.timers.next_gossip = self.timers.next_gossip.min(now);
    }

    /// This node's claim has changed: it is signed, and used in hellos from now on.
    pub(super) fn publish_own(&mut self) {
        self.publish_own_withdrawing(false);
    }

    /// `withdraws` if the claim replaces one with a higher incarnation.
    pub(super) fn publish_own_withdrawing(&mut self, withdraws: bool) {
        self.own_proof = self.seal.sign(&statement_of(&self.own));
        self.emit(Output::OwnChanged { claim: self.own.clone(), proof: self.hello_proof() });
        let (claim, metadata) = (self.own.clone(), self.own_metadata.clone());
        let member = Arc::new(Member::new(claim, Instant::ORIGIN).with_metadata(metadata));
        self.emit(Output::Publish(Statement { member, evidence: None, withdraws }));
    }
}
