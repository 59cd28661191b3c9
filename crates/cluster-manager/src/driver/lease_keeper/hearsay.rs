//! The state of the voters for a member that does not talk to them. Each voter announces its roster and whether it
//! votes, and membership says whether it lives. This serves only health: no lease depends on it.

use std::collections::BTreeMap;

use cluster_gossip::Swim;
use cluster_lease::Roster;
use cluster_types::NodeId;

use crate::problem::{Problem, ProblemKind};
use crate::report::health::Quorum;
use crate::services::leading::VoterNotice;

/// The latest notices.
#[derive(Debug, Default)]
pub(super) struct Hearsay(BTreeMap<NodeId, VoterNotice>);

impl Hearsay {
    pub(super) fn update(&mut self, notices: BTreeMap<NodeId, VoterNotice>) {
        // Announcements go with their members, but the last ones still tell who is missing.
        if notices.is_empty() {
            for notice in self.0.values_mut() {
                notice.is_voting = false;
            }
        } else {
            self.0 = notices;
        }
    }

    /// `None` if no roster was announced, or none of its voters is remembered as a member.
    pub(super) fn quorum(&self, swim: &Swim) -> Option<Quorum> {
        let notices = || self.0.values();
        let support = |roster: &Roster| notices().filter(|notice| notice.roster == *roster).count();
        let chosen = notices().max_by_key(|notice| (notice.is_in_force, support(&notice.roster)))?;
        let voters = chosen.roster.voters();
        if voters.iter().all(|voter| swim.member(voter).is_none()) {
            return None;
        }
        let (answering, missing) = voters.iter().cloned().partition(|voter| {
            let is_live = swim.member(voter).is_some_and(|member| member.state().is_live());
            is_live && (!chosen.is_in_force || self.0.get(voter).is_some_and(|notice| notice.is_voting))
        });
        let in_force = chosen.is_in_force.then(|| chosen.roster.clone());
        Some(Quorum { in_force, answering, missing, is_catching_up: false, is_hearsay: true })
    }
}

pub(super) fn missing_voters(quorum: &Quorum) -> Option<Problem> {
    if quorum.missing.is_empty() {
        return None;
    }
    let (kind, effect) = match &quorum.in_force {
        None => (ProblemKind::NO_ROSTER, "the first election needs every voter, so no lock is granted".to_owned()),
        Some(roster) if quorum.has_majority() => {
            (ProblemKind::VOTER_MISSING, format!("the roster {roster} is incomplete"))
        }
        Some(roster) => {
            (ProblemKind::NO_QUORUM, format!("no majority of the roster {roster} votes, so no lock is granted"))
        }
    };
    let missing = Vec::from_iter(quorum.missing.iter().map(NodeId::as_str)).join(",");
    Some(kind.with(format!("{effect}: votes of {missing} are missing; start them, or see the health of a voter")))
}
