//! The state of the voters for a member that does not talk to them. Each voter announces its roster and whether it
//! votes, and membership says whether it lives. This serves only health: no lease depends on it.

use std::collections::BTreeMap;

use cluster_failure::lease::{Lease, Roster};
use cluster_gossip::Swim;
use cluster_types::{Instant, NodeId};

use crate::health::Quorum;
use crate::services::keys::ANNOUNCEMENTS;

/// What a voter announces about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VoterNotice {
    roster: Roster,
    /// Otherwise the voter was only given the roster.
    is_in_force: bool,
    is_voting: bool,
}

impl VoterNotice {
    /// `None` if no roster names this node.
    pub(crate) fn of(now: Instant, own: &NodeId, lease: &Lease) -> Option<Self> {
        if !lease.is_voter() {
            return None;
        }
        let view = lease.view();
        let pledged = || view.pledges().map(|(_, roster)| roster).next();
        Some(Self {
            roster: lease.in_force().or(lease.wish()).or_else(pledged)?.clone(),
            is_in_force: lease.in_force().is_some(),
            is_voting: view.abstention(now).is_none() && !view.cannot_write(own),
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let voters = Vec::from_iter(self.roster.voters().iter().map(NodeId::as_str));
        postcard::to_extend(&(voters, self.is_in_force, self.is_voting), Vec::new()).expect("a vector has room")
    }

    /// `None` for the empty value of version 0.4.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (voters, is_in_force, is_voting): (Vec<&str>, _, _) = postcard::from_bytes(bytes).ok()?;
        Some(Self { roster: Roster::new(voters).ok()?, is_in_force, is_voting })
    }
}

/// The latest notices.
#[derive(Debug, Default)]
pub(crate) struct Hearsay(BTreeMap<NodeId, Option<VoterNotice>>);

impl Hearsay {
    pub(crate) fn update(&mut self, notices: BTreeMap<NodeId, Option<VoterNotice>>) {
        // Announcements go with their members, but the last ones still tell who is missing.
        if notices.is_empty() {
            for notice in self.0.values_mut().flatten() {
                notice.is_voting = false;
            }
        } else {
            self.0 = notices;
        }
    }

    /// `None` if no roster was announced, or none of its voters is remembered as a member.
    pub(crate) fn quorum(&self, swim: &Swim) -> Option<Quorum> {
        let notices = || self.0.values().flatten();
        let support = |roster: &Roster| notices().filter(|notice| notice.roster == *roster).count();
        let chosen = notices().max_by_key(|notice| (notice.is_in_force, support(&notice.roster)))?;
        let voters = chosen.roster.voters();
        if voters.iter().all(|voter| swim.member(voter).is_none()) {
            return None;
        }
        let (answering, missing) = voters.iter().cloned().partition(|voter| {
            let Some(member) = swim.member(voter).filter(|member| member.state().is_live()) else { return false };
            match self.0.get(voter) {
                _ if !chosen.is_in_force => true,
                Some(notice) => notice.as_ref().is_none_or(|notice| notice.is_voting),
                // Version 0.3 announces nothing.
                None => !member.claim.facts.features().has(ANNOUNCEMENTS),
            }
        });
        let in_force = chosen.is_in_force.then(|| chosen.roster.clone());
        Some(Quorum { in_force, answering, missing, is_catching_up: false, is_hearsay: true })
    }
}
