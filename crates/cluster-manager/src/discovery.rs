//! Sources of addresses that are queried again and again: a fixed list, DNS records, a file that another program
//! writes, or your own.
//!
//! A seed list is read once; a discovery is queried for as long as the node lives, and the node joins through every
//! address where no member is known. So a node that starts before the others finds them when they come, and two
//! clusters that formed separately become one.

mod context;
#[cfg(feature = "dns")]
mod dns;
mod file;
#[cfg(feature = "dns")]
mod name_servers;
mod search;
mod seed_watch;
mod unknown_addrs;

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::{Blame, Blamed};

use crate::joining::join::{JoinSeed, SeedError};

pub use crate::report::health::DiscoveryStatus;
pub(crate) use context::SearchContext;
#[cfg(feature = "dns")]
pub use dns::DnsDiscovery;
pub use file::FileDiscovery;
pub(crate) use search::Searches;

/// A source of addresses of other nodes.
///
/// Implement this to query an inventory of your own, and pass it to
/// [`ClusterBuilder::discover`](crate::ClusterBuilder::discover).
///
/// ```
/// use async_trait::async_trait;
/// use cluster_manager::discovery::{Discovery, DiscoveryError};
/// use cluster_manager::JoinSeed;
/// use std::sync::Mutex;
///
/// // A list that another part of the program maintains: one machine per line, or an error.
/// #[derive(Debug)]
/// struct Inventory(Mutex<Result<String, String>>);
///
/// #[async_trait]
/// impl Discovery for Inventory {
///     fn describe(&self) -> String {
///         "the inventory".to_owned()
///     }
///
///     async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
///         let list = self.0.lock().unwrap().clone();
///         let list = list.map_err(|reason| DiscoveryError::Unavailable { what: self.describe(), reason })?;
///         let malformed = |source| DiscoveryError::Malformed { what: self.describe(), source };
///         list.lines().map(|line| line.parse().map_err(malformed)).collect()
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let inventory = Inventory(Mutex::new(Ok("10.0.0.1:7946\ndb-2.internal:7946".to_owned())));
/// assert_eq!(inventory.find().await?.len(), 2);
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Discovery: Send + Sync + fmt::Debug {
    /// A short description of the source, for reports: `dns db.internal:7946`.
    fn describe(&self) -> String;

    /// Returns the addresses of all nodes, in any order; this node and known members may be among them. An empty list
    /// is a valid answer. Cancelled after 10 s.
    ///
    /// # Errors
    /// The source cannot answer. It is queried again; members found before stay known.
    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError>;

    /// The time between two queries while the node has company. While it is alone, it queries after 1 s, then less and
    /// less often, down to this.
    fn period(&self) -> Duration {
        Duration::from_secs(30)
    }

    /// The number of addresses that it omitted since the last call, because there were too many. Zero if it omits none.
    fn take_left_out(&self) -> usize {
        0
    }
}

/// Why a discovery failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The source did not answer, or does not know the name.
    #[error("{what}: {reason}")]
    Unavailable {
        /// The source.
        what: String,
        /// The reason.
        reason: String,
    },
    /// The answer contains an invalid address.
    #[error("{what} needs to be corrected")]
    Malformed {
        /// The source, with the line if it has lines.
        what: String,
        /// What is wrong with the address.
        source: SeedError,
    },
}

impl Blamed for DiscoveryError {
    fn blame(&self) -> Blame {
        Blame::EnvironmentFailed
    }
}

/// A list that does not change. Unlike the seeds of a [`join`](crate::Cluster::join), it is tried for as long as the
/// node lives.
///
/// ```
/// use cluster_manager::discovery::{DiscoveryStatus, FixedDiscovery};
/// use cluster_manager::Cluster;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Cluster::local_authority("demo")?;
/// let a = Cluster::local("a", &authority).start().await?;
/// let b = Cluster::local("b", &authority).discover(FixedDiscovery::new([a.local_addr()])).start().await?;
/// assert!(b.wait_for(2).await, "nobody had to call `join`");
///
/// let health = b.health().await;
/// let status: &DiscoveryStatus = &health.discoveries[0];
/// assert_eq!((status.found, &status.last_error), (1, &None));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct FixedDiscovery(Vec<JoinSeed>);

impl FixedDiscovery {
    /// A discovery that always returns these seeds.
    pub fn new(seeds: impl IntoIterator<Item = impl Into<JoinSeed>>) -> Self {
        Self(seeds.into_iter().map(Into::into).collect())
    }
}

#[async_trait]
impl Discovery for FixedDiscovery {
    fn describe(&self) -> String {
        let shown: Vec<String> = self.0.iter().take(3).map(ToString::to_string).collect();
        let more = if self.0.len() > shown.len() {
            format!(" and {} more", self.0.len() - shown.len())
        } else {
            String::new()
        };
        format!("seeds {}{more}", shown.join(", "))
    }

    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        Ok(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    #[test]
    fn a_long_list_is_described_by_its_first_three_seeds() {
        let of = |seeds| FixedDiscovery::new((1..=seeds).map(|n| SocketAddr::from(([10, 0, 0, n], 7)))).describe();
        assert_eq!(of(3), "seeds 10.0.0.1:7, 10.0.0.2:7, 10.0.0.3:7");
        assert_eq!(of(5), "seeds 10.0.0.1:7, 10.0.0.2:7, 10.0.0.3:7 and 2 more");
    }
}
