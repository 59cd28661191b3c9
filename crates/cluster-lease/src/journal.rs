//! What a voter has decided, for the log of its driver.

use cluster_types::NodeId;

use crate::message::{Name, Vote};

/// One decision of a voter about a name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Decision {
    /// The name.
    pub name: Name,
    /// The node that has claimed it.
    pub claimant: NodeId,
    /// The token of the claim.
    pub token: u64,
    /// What has become of the claim.
    pub outcome: Outcome,
}

/// What has become of a claim at one voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Outcome {
    /// The voter has granted it.
    Granted,
    /// The voter has answered with this vote instead.
    Refused(Vote),
    /// Its node has given the grant back.
    Released,
    /// The grant was not renewed in time.
    Expired,
    /// The grant has ended because its process is said to have ended.
    Exited,
}

/// The decisions since the driver last asked. Nothing is kept for one that never does.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Journal(Option<Vec<Decision>>);

impl Journal {
    pub(crate) fn note(&mut self, name: &Name, claimant: &NodeId, token: u64, outcome: Outcome) {
        if let Some(decisions) = &mut self.0 {
            decisions.push(Decision { name: name.clone(), claimant: claimant.clone(), token, outcome });
        }
    }

    pub(crate) fn take(&mut self) -> Vec<Decision> {
        self.0.replace(Vec::new()).unwrap_or_default()
    }
}
