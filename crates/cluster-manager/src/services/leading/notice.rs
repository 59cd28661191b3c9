//! The value of the announcement `voter`, from which other members learn the state of the voters.

use cluster_lease::{Lease, Roster};
use cluster_types::{Instant, NodeId};

/// What a voter announces about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VoterNotice {
    pub(crate) roster: Roster,
    /// Otherwise the voter was only given the roster.
    pub(crate) is_in_force: bool,
    pub(crate) is_voting: bool,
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
        postcard::to_vec(&(voters, self.is_in_force, self.is_voting)).expect("a vector has room")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (voters, is_in_force, is_voting): (Vec<&str>, _, _) = postcard::from_bytes(bytes).ok()?;
        Some(Self { roster: Roster::new(voters).ok()?, is_in_force, is_voting })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_has_the_bytes_of_0_9_0() {
        let notice = VoterNotice { roster: "a,b".parse().unwrap(), is_in_force: true, is_voting: false };
        let bytes = b"\x02\x01a\x01b\x01\x00";
        assert_eq!(notice.encode(), bytes);
        assert_eq!(VoterNotice::decode(bytes), Some(notice));
    }
}
