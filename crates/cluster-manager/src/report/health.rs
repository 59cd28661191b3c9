//! A node's health: whether it works, whether it is ready for work, and what is wrong if not.

mod discovery;
mod features;
mod problems;
mod quorum;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use cluster_gossip::{ClockOffset, SwimStats};
use cluster_pool::pool::{RenewalStatus, TooOldPeers};
use cluster_pool::router::Stall;
use cluster_pool::transport::Way;
use cluster_types::{JoinFailure, NodeId};

use crate::config::readiness::Readiness;
use crate::problem::{Problem, Severity};
use crate::services::keys::KeyStatus;
use crate::services::leading::ShardStats;
use crate::services::shards::ShardGroup;
pub use discovery::DiscoveryStatus;
pub(crate) use discovery::{NameFailure, SERVER_SILENT};
pub(crate) use features::FeatureBlock;
pub use quorum::Quorum;

/// A node's health. Its `Display` is one line, followed by one for each problem.
///
/// ```
/// use cluster_manager::health::Health;
/// use cluster_manager::Cluster;
///
/// // The answer for an orchestrator.
/// fn answer(health: &Health) -> &'static str {
///     match (health.is_live(), health.is_ready()) {
///         (false, _) => "restart this process",
///         (true, false) => "send no work for now",
///         (true, true) => "ready",
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// assert_eq!(answer(&cluster.health().await), "ready");
///
/// cluster.this_node().set_healthy(false).await; // says the application
/// let health = cluster.health().await;
/// assert_eq!(answer(&health), "send no work for now");
/// assert!(!health.problems().is_empty(), "it says what is wrong");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Health {
    /// Whether the membership loop answered within a second. If not, most other fields are unknown.
    pub loop_answers: bool,
    /// Whether the node is leaving or has stopped.
    pub leaving: bool,
    /// Whether another live process has its name.
    pub name_lost: bool,
    /// Whether the application is healthy, according to the last [`set_healthy`](crate::cluster::ThisNode::set_healthy).
    pub application_healthy: bool,
    /// Whether a join is in progress and no seed has accepted this node yet.
    pub joining: bool,
    /// Whether it has lost contact with all other members. Set within five seconds in `lan`.
    pub isolated: bool,
    /// The number of members that may be on the other side of a partition: they fell silent, and no majority has
    /// answered since.
    pub missing: usize,
    /// Whether it is with a majority: of its roster, or of the expected members, or of those before any newcomers.
    /// `None` if only the numbers of live and missing members decide.
    pub has_majority: Option<bool>,
    /// The state of the voters; `None` if this node neither knows of a roster nor asks for leases.
    pub quorum: Option<Quorum>,
    /// What is wrong with its [roster](crate::Cluster::roster), in words.
    pub roster_problems: Vec<Problem>,
    /// What the application and libraries have put into their slots.
    pub(crate) reported: Vec<Problem>,
    /// The highest severity among those.
    pub(crate) reported_severity: Severity,
    /// The number of names that it [leads](crate::Cluster::lead).
    pub names_led: usize,
    /// The groups of shards that members serve.
    pub shards: Vec<ShardGroup>,
    /// The queues and loads of the groups that this node serves.
    pub shard_stats: Vec<ShardStats>,
    /// How much of its cluster it must reach to be ready.
    pub readiness: Readiness,
    /// How far its wall clock is from those of most other members, if by more than a minute.
    pub clock_offset: Option<ClockOffset>,
    /// The number of other members that take part.
    pub live_others: usize,
    /// The number of members that failed and are not forgotten.
    pub lost: usize,
    /// Why the last dial of one of them failed.
    pub lost_because: Option<(NodeId, String)>,
    /// Why the first seeds of the last round failed, while a join is in progress.
    pub seeds_failed: Vec<(String, String)>,
    /// The kinds of failure among all seeds of that round.
    pub(crate) join_failures: Vec<JoinFailure>,
    /// The address that packets to such a seed come from, and the advertised one, if this machine has both.
    pub(crate) other_source: Option<(IpAddr, IpAddr)>,
    /// Whether its state file names members that it has not heard of since its start.
    pub remembers_others: bool,
    /// A seed that seems to be this node itself but may stand for others, while this node has met none.
    pub only_itself_at: Option<String>,
    /// The new name of a state file that could not be read: the members listed in it are unknown to this node.
    pub state_set_aside: Option<PathBuf>,
    /// The highest number of members that took part at once, including this node.
    pub most_seen: usize,
    /// The number of members required before it is ready, if [set](crate::ClusterConfig::expect).
    pub expected: Option<usize>,
    /// An address that others use for this node but that this machine no longer has.
    pub address_gone: Option<IpAddr>,
    /// Members that cannot dial this node at its advertised address, with that address.
    pub unreached_by: Vec<(NodeId, SocketAddr)>,
    /// Members that this node cannot dial at their advertised address, with that address.
    pub not_reached: Vec<(NodeId, SocketAddr)>,
    /// Members that are reached by an unusual path, with that path.
    pub detours: Vec<(NodeId, Way)>,
    /// The number of control links that should be up.
    pub links_wanted: usize,
    /// The number of these that are up.
    pub links_up: usize,
    /// Missing control links that could not be dialled, with the reasons.
    pub links_missing: Vec<(NodeId, String)>,
    /// The peers that were lately refused for their version, whichever side dialled.
    pub(crate) too_old: TooOldPeers,
    /// Live members whose data links could not be dialled, with the reasons.
    pub(crate) data_links_down: Vec<(NodeId, String)>,
    /// The number of observed members with a lifeline: a crash of their process is known at once.
    pub lifelines: usize,
    /// The number of observed members without one, because TCP does not get through to them.
    pub lifelines_missing: usize,
    /// The names of those members.
    pub(crate) without_lifeline: Vec<NodeId>,
    /// The number of observed members whose lifeline goes through a proxy, and so proves no crash.
    pub lifelines_proxied: usize,
    /// The number of lifelines that other members hold to this node.
    pub lifelines_kept: usize,
    /// How many TCP connections were refused or reset for want of room.
    pub lifelines_refused: u64,
    /// The number of lifelines that clients hold to this node.
    pub client_lifelines_kept: usize,
    /// How many lifelines of clients were refused because their quota was used up.
    pub client_lifelines_refused: u64,
    /// The address at which this node cannot listen on TCP, and why. It keeps trying.
    pub tcp_closed: Option<(SocketAddr, String)>,
    /// How much this node trusts its own judgement, from 0 (fully) to 8.
    pub local_health: u8,
    /// How often the loop was held up: by a paused process, a blocked thread, or a busy machine.
    pub gaps: u64,
    /// How long the loop was held up in total.
    pub gaps_total: Duration,
    /// How long a CPU quota kept the process from running in the last minute.
    pub withheld: Duration,
    /// The same since its control group was created.
    pub withheld_total: Duration,
    pub(crate) buffer_shortage: cluster_pool::transport::internal::BufferShortage,
    /// How long this node's certificate is still accepted; zero if it has expired or is not valid yet. `None` if
    /// unknown.
    pub certificate_left: Option<Duration>,
    /// The certificate's whole validity period. `None` if unknown.
    pub certificate_span: Option<Duration>,
    /// The warning if the authority that has signed the certificate expires soon or has expired.
    pub(crate) authority_warning: Option<String>,
    /// The state of the renewal, if the credentials come from a [source](crate::Cluster::from_source).
    pub renewal: Option<RenewalStatus>,
    /// The fingerprints of the tokens that this node accepts. Whoever has one of them can take any name.
    pub tokens: Vec<String>,
    /// Revocation lists that are past their next update, in words: this node does not know of later revocations.
    pub outdated_lists: Vec<String>,
    /// Why a revocation list cannot be verified: the certificates on it may still be accepted.
    pub unverified_list: Option<String>,
    /// The state of each discovery.
    pub discoveries: Vec<DiscoveryStatus>,
    /// What it holds of the other members' keys, and whose it lacks.
    pub keys: KeyStatus,
    /// Whether a watch of keys waits for this node to be in touch again.
    pub(crate) are_keys_awaited: bool,
    pub(crate) feature_blocks: Vec<FeatureBlock>,
    /// Messages and requests that have made no progress for ten seconds, by member and channel.
    pub stalls: Vec<Stall>,
    /// The handlers that have lately refused a client, because their channels are closed to clients.
    pub(crate) refused_clients: Vec<cluster_pool::internal::RefusedClient>,
    /// Counters of the membership core.
    pub stats: SwimStats,
    /// Members that are ignored for a while, because they kept making false claims about others.
    pub muted: Vec<NodeId>,
    /// The number of addresses to join through that were skipped, because too many were given at once or one name had
    /// too many.
    pub places_left_out: u64,
}

impl Health {
    /// Whether the process works at all. If not, restart it.
    ///
    /// The node is not live in these cases:
    ///
    /// - The task that runs the membership protocol no longer responds.
    /// - The program or a library has reported a problem with `Severity::Fatal`. With `cluster-admin`, that includes an
    ///   async runtime that has hung for 30 s.
    /// - Another process has taken the node's name, or the machine no longer has the node's address.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        self.loop_answers
            && !self.name_lost
            && self.address_gone.is_none()
            && !matches!(self.reported_severity, Severity::Fatal)
    }

    /// Whether it takes part in its cluster, so that it can be sent work.
    ///
    /// The node is not ready in these cases:
    ///
    /// - It is not live, it is leaving, or its certificate is not valid.
    /// - No seed node or discovered address has accepted it yet. A node with `expect` set to 1 is ready anyway. So is a
    ///   node that has no seed nodes and discovers no addresses, because it starts a new cluster.
    /// - It has not yet seen as many members at once as `expect` says, itself included.
    /// - It reaches fewer members than its `Readiness` requires.
    /// - It is a voter that started less than one failure timeout ago, or that cannot write its state file.
    /// - It reaches the voters and should serve shards, but has not loaded its first shard yet.
    /// - The program has called `set_healthy(false)`.
    /// - The program or a library has reported a problem with `Severity::Unready`. With `cluster-admin`, that includes
    ///   a program that has not called `Node::run` yet, hangs, or has a failing readiness check. With durable state, it
    ///   includes a database that cannot be used, an outdated `Entity::VERSION`, and an instance that may not serve.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        let expired = matches!(self.certificate_left, Some(Duration::ZERO));
        self.is_live()
            && !self.leaving
            && !self.joining
            && self.reaches_enough()
            && self.application_healthy
            && !expired
            && matches!(self.reported_severity, Severity::Warning)
            && self.are_shards_ready()
            && !matches!(self.quorum, Some(Quorum { is_catching_up: true, .. }))
    }

    pub(crate) fn with_roster_problems(mut self, problems: impl IntoIterator<Item = Problem>) -> Self {
        self.roster_problems.extend(problems);
        self
    }

    const fn are_shards_ready(&self) -> bool {
        let mut groups = self.shard_stats.as_slice();
        while let [ShardStats { unready: None, .. }, rest @ ..] = groups {
            groups = rest;
        }
        groups.is_empty()
    }

    const fn reaches_enough(&self) -> bool {
        match (self.readiness, self.has_majority) {
            (Readiness::Majority, Some(has_majority)) => has_majority,
            (policy, _) => policy.is_met(self.isolated, self.live_others, self.missing),
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match (self.is_live(), self.is_ready()) {
            (_, true) => "ready",
            (true, false) => "live, not ready",
            (false, false) => "not live",
        };
        let others = match self.live_others {
            1 => "1 other live member".to_owned(),
            others => format!("{others} other live members"),
        };
        write!(f, "{state}: {others}, {} failed", self.lost)?;
        self.problems().iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Health {
        Health {
            loop_answers: true,
            application_healthy: true,
            live_others: 2,
            links_wanted: 2,
            links_up: 2,
            ..Health::default()
        }
    }

    #[test]
    fn a_refused_node_is_never_advised_to_start_a_cluster_of_its_own() {
        for expected in [None, Some(3)] {
            let advises_it = |failure| {
                let health = Health { joining: true, expected, join_failures: vec![failure], ..healthy() };
                health.problems().iter().any(|text| text.contains("expect fewer") || text.contains("new cluster"))
            };
            assert!(advises_it(JoinFailure::Silent) && !advises_it(JoinFailure::OtherCluster), "{expected:?}");
        }
    }

    #[test]
    fn peers_that_are_too_old_are_named_and_no_firewall_is_blamed() {
        let mut health =
            Health { links_up: 1, links_missing: vec![("n2".parse().unwrap(), "why".into())], ..healthy() };
        health.data_links_down = health.links_missing.clone();
        health.too_old.nodes = vec!["n2".parse().unwrap()];
        health.too_old.clients = vec!["app".parse().unwrap(), "ops".parse().unwrap()];
        assert!(health.is_ready());
        assert_eq!(
            health.problems(),
            [
                "this node refuses nodes that are older than 0.9.0: upgrade n2 to 0.9.0 first",
                "this node refuses clients that are older than 0.9.0: upgrade app, ops to 0.9.0 first",
            ]
        );
    }

    /// Each fault alone: whether the node is still live and ready, and what is reported.
    #[test]
    fn each_fault_alone_says_what_it_takes_away() {
        assert!(healthy().is_live() && healthy().is_ready() && healthy().problems().is_empty());
        type Fault = fn(&mut Health);
        let faults: [(&str, Fault); 41] = [
            ("moved", |h| h.address_gone = Some("10.0.0.5".parse().unwrap())),
            ("not all yet", |h| (h.joining, h.expected, h.most_seen) = (true, Some(3), 2)),
            ("wrong address", |h| h.unreached_by = vec![("n2".parse().unwrap(), "10.0.0.9:7000".parse().unwrap())]),
            ("another's", |h| {
                h.not_reached = vec![("n2".parse().unwrap(), "10.0.0.9:7000".parse().unwrap())];
                h.without_lifeline = vec!["n2".parse().unwrap()];
            }),
            ("another port", |h| h.detours = vec![("n2".parse().unwrap(), Way::OtherPort)]),
            ("over tcp", |h| h.detours = vec![("n2".parse().unwrap(), Way::Tcp)]),
            ("throttled", |h| h.withheld = Duration::from_secs(48)),
            ("tiny receive", |h| h.buffer_shortage.dropped = 1_274),
            ("tiny send", |h| h.buffer_shortage.delayed = 90),
            ("no tcp", |h| h.without_lifeline = vec!["n2".parse().unwrap(), "n3".parse().unwrap()]),
            ("some tcp", |h| (h.lifelines, h.without_lifeline) = (1, vec!["n3".parse().unwrap()])),
            ("a proxy", |h| h.lifelines_proxied = 2),
            ("port taken", |h| h.tcp_closed = Some(("10.0.0.5:7000".parse().unwrap(), "Address in use".into()))),
            ("a mirror", |h| (h.live_others, h.only_itself_at) = (0, Some("db:7946".into()))),
            ("stuck", |h| h.loop_answers = false),
            ("stopped", |h| (h.loop_answers, h.leaving) = (false, true)),
            ("name lost", |h| h.name_lost = true),
            ("leaving", |h| h.leaving = true),
            ("joining", |h| h.joining = true),
            ("isolated", |h| h.isolated = true),
            ("minority", |h| (h.readiness, h.missing) = (Readiness::Majority, 3)),
            ("clock", |h| h.clock_offset = Some(ClockOffset { ahead_s: -90 })),
            ("unwell", |h| h.application_healthy = false),
            ("busy", |h| h.local_health = 4),
            ("no dns", |h| {
                let last_error = Some("dns db:1: no such name".into());
                h.discoveries = vec![DiscoveryStatus { last_error, ..DiscoveryStatus::default() }];
            }),
            ("expired", |h| h.certificate_left = Some(Duration::ZERO)),
            ("ends soon", |h| h.certificate_left = Some(Duration::from_secs(7_300))),
            ("late", |h| {
                let hour = Duration::from_secs(3_600);
                (h.certificate_left, h.certificate_span) = (Some(hour / 25), Some(hour));
                h.renewal = Some(RenewalStatus::default());
            }),
            ("not renewed", |h| {
                h.certificate_left = Some(Duration::from_secs(86_400 * 30));
                let mut renewal = RenewalStatus::default();
                renewal.last_error = Some("a.key cannot be used: it is empty".into());
                h.renewal = Some(renewal);
            }),
            ("over, not renewed", |h| {
                h.certificate_left = Some(Duration::ZERO);
                let mut renewal = RenewalStatus::default();
                renewal.last_error = Some("a.key cannot be used: it is empty".into());
                h.renewal = Some(renewal);
            }),
            ("old list", |h| h.outdated_lists = vec!["the next revocation list of CN=root was due on Monday".into()]),
            ("a liar", |h| h.muted = vec!["n7".parse().unwrap()]),
            ("a link down", |h| h.links_up = 1),
            ("and why", |h| {
                h.links_up = 1;
                h.links_missing = vec![("n3".parse().unwrap(), "its certificate has expired".into())];
            }),
            ("no seed", |h| {
                h.joining = true;
                h.seeds_failed = vec![("10.0.0.9:7000".into(), "nobody listens on that port".into())];
            }),
            ("revoked", |h| {
                h.isolated = true;
                h.lost_because = Some(("n1".parse().unwrap(), "it has revoked this node's certificate".into()));
            }),
            ("a broken file", |h| (h.live_others, h.state_set_aside) = (0, Some("/var/lib/state.damaged".into()))),
            ("refused", |h| {
                (h.joining, h.join_failures) = (true, vec![JoinFailure::OtherCluster]);
                h.seeds_failed = vec![("10.0.0.9:7000".into(), "the cluster names differ".into())];
            }),
            ("two sources", |h| {
                (h.joining, h.join_failures) = (true, vec![JoinFailure::Silent]);
                h.seeds_failed = vec![("10.0.0.9:7000".into(), "nothing at all comes back".into())];
                h.other_source = Some(("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap()));
            }),
            ("dead dns", |h| {
                let last_error = Some(format!("dns srv db: {SERVER_SILENT}: request timed out"));
                h.discoveries = vec![DiscoveryStatus { last_error, ..DiscoveryStatus::default() }];
            }),
            ("one missing", |h| (h.readiness, h.live_others, h.missing) = (Readiness::Majority, 0, 1)),
        ];
        let told = faults.map(|(name, fault)| {
            let mut health = healthy();
            fault(&mut health);
            assert_eq!(health.problems().len(), 1, "{name}");
            format!("{name:<12} {health}")
        });
        insta::assert_snapshot!(told.join("\n"));
    }
}
