//! How much of its cluster a node must reach to be ready.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// How much of its cluster a node must reach to stay [ready](crate::health::Health::is_ready) once it has joined. Members that
/// have left, or whose kernel has reported their end, are not missed under any policy.
///
/// This is for load balancers. To act alone on behalf of the cluster, use [`standing`](crate::Cluster::standing).
///
/// Without a roster, `Majority` is only advice. If more nodes run than `expect` says, both sides of a partition can
/// count a majority.
///
/// In a cluster of more than 11 nodes, the last survivor may not hear of every crash if all other processes crash at
/// the same moment. It can then turn unready.
///
/// ```
/// use cluster_manager::config::Readiness;
/// use cluster_manager::{ClusterConfig, Profile};
///
/// let mut config = ClusterConfig::new(Profile::Lan);
/// config.readiness = Readiness::Majority;
/// assert_eq!("majority".parse(), Ok(config.readiness));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Readiness {
    /// Any other member. One of only two nodes stays ready without the other: it may well be the survivor.
    #[default]
    Any,
    /// More than half of the members, including this node. The smaller side of a partition is not ready. For a voter,
    /// more than half of its [roster](crate::ClusterConfig::roster) must have answered within the failure timeout.
    /// Otherwise the members are at least the [expected](crate::ClusterConfig::expect) ones, and newcomers on the smaller
    /// side do not count.
    Majority,
    /// None: for nodes that can serve on their own, such as caches.
    Always,
}

impl Readiness {
    /// The word used in settings.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Majority => "majority",
            Self::Always => "always",
        }
    }

    /// Whether the policy is met. `live` and `missing` count other members.
    pub(crate) const fn is_met(self, isolated: bool, live: usize, missing: usize) -> bool {
        match self {
            Self::Any => !isolated || live + missing < 2,
            Self::Majority => !isolated && live >= missing,
            Self::Always => true,
        }
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A text that is not the name of a readiness policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a readiness policy: use any, majority or always")]
pub struct UnknownReadiness(String);

impl FromStr for Readiness {
    type Err = UnknownReadiness;

    fn from_str(text: &str) -> Result<Self, UnknownReadiness> {
        let all = [Self::Any, Self::Majority, Self::Always];
        all.into_iter().find(|policy| policy.as_str() == text).ok_or_else(|| UnknownReadiness(text.to_owned()))
    }
}
