//! The settings of a node: profiles, validation, and the file format.

mod choices;
pub mod file;
pub mod readiness;
mod units;

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use cluster_failure::ConfigError;
use cluster_gossip::SwimConfig;
use cluster_lease::Roster;
use cluster_pool::{PeerConfig, PoolConfig, QuicConfig};
use cluster_types::{Blame, Blamed, Facts, Metadata, MetadataError, Seed};
use humantime::format_duration;
use serde::{Deserialize, Deserializer};

use readiness::Readiness;

pub use file::{FileError, Tuning};

/// The kind of network that the cluster runs in: selects the defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// A local network. Tolerates pauses of 5 s; a silent member is declared failed after 6.3 s.
    #[default]
    Lan,
    /// A wide-area network. Tolerates pauses of 10 s; a silent member is declared failed after 15 s.
    Wan,
    /// One machine, or a test. Tolerates pauses of 1.5 s; a silent member is declared failed after 2 s. Voters need no
    /// state file.
    Local,
}

impl Profile {
    /// The word used on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
        }
    }

    pub(crate) const fn swim(self) -> SwimConfig {
        match self {
            Self::Lan => SwimConfig::lan(),
            Self::Wan => SwimConfig::wan(),
            Self::Local => SwimConfig::local(),
        }
    }

    pub(crate) fn quic(self) -> QuicConfig {
        let initial_rtt = match self {
            Self::Lan | Self::Local => Duration::from_millis(50),
            Self::Wan => Duration::from_millis(333),
        };
        QuicConfig { initial_rtt, ..QuicConfig::default() }
    }

    /// Sets only what differs between the profiles.
    fn apply(self, config: &mut ClusterConfig) {
        let SwimConfig { budget, probe_timeout, death_grace, .. } = self.swim();
        config.swim.budget = budget;
        config.swim.probe_timeout = probe_timeout;
        config.swim.death_grace = death_grace;
        config.quic.initial_rtt = self.quic().initial_rtt;
        config.votes_without_state = self == Self::Local;
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Profile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A setting that cannot work.
///
/// ```
/// use cluster_manager::{ClusterConfig, InvalidConfig, Profile};
///
/// let mut config = ClusterConfig::new(Profile::Lan);
/// assert!(config.check().is_ok());
///
/// config.pool.dials_max = 0;
/// let InvalidConfig { section, field, given, rule, .. } = config.check().unwrap_err();
/// assert_eq!((section, field, given.as_str()), ("pool", "dials_max", "0"));
/// println!("{rule}"); // what is allowed, and why
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("[{section}] {field} = {given}: {rule}")]
#[non_exhaustive]
pub struct InvalidConfig {
    /// The section: `membership`, `links`, `pool`, `peers` or `meta`.
    pub section: &'static str,
    /// The name of the setting.
    pub field: &'static str,
    /// Its value.
    pub given: String,
    /// What is allowed, and why.
    pub rule: String,
}

impl InvalidConfig {
    /// Adds the section to an error.
    pub(crate) fn under(section: &'static str) -> impl Fn(ConfigError) -> Self {
        move |ConfigError { field, given, rule }| Self { section, field, given, rule: rule.to_owned() }
    }
}

impl Blamed for InvalidConfig {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// A text that is not the name of a profile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a profile: use lan, wan or local")]
pub struct UnknownProfile(String);

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(text: &str) -> Result<Self, UnknownProfile> {
        let all = [Self::Lan, Self::Wan, Self::Local];
        all.into_iter().find(|profile| profile.as_str() == text).ok_or_else(|| UnknownProfile(text.to_owned()))
    }
}

/// The settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The UDP address to bind; port 0 picks a free one.
    pub bind: SocketAddr,
    /// The address that other members dial, if it differs from the bound one: behind NAT, or bound to 0.0.0.0.
    pub advertise: Option<SocketAddr>,
    /// A second address of this node, for example an IPv6 address next to an IPv4 one. Others try both, and use the one
    /// that answers first.
    pub advertise_also: Option<SocketAddr>,
    /// How many members, including this node, must have been present at once before it is
    /// [ready](crate::Health::is_ready). Default: none; the node is ready when another member has accepted it, or if it
    /// was told of no others. With 1, a node that finds no others starts a cluster of its own. Without a
    /// roster, [standing](crate::Cluster::standing) and [`Readiness::Majority`] need more than half of this many.
    pub expect: Option<usize>,
    /// How much of its cluster the node must reach to stay ready. Default: any other member.
    pub readiness: Readiness,
    /// The nodes that vote on [leaders](crate::Cluster::lead). With a roster, [standing](crate::Cluster::standing) is a
    /// lease from them. Each needs a [state file](crate::ClusterBuilder::state), except in [`Profile::Local`]. Default: none,
    /// until the first call of `lead`.
    pub roster: Option<Roster>,
    /// Set by the profile `local` and by the testkit. After a restart, such a voter's fencing tokens rest on its clock.
    #[doc(hidden)]
    pub votes_without_state: bool,
    /// Whether this voter ends a leader's lease as soon as a kernel reports that its process has ended, instead of after
    /// the failure timeout. A device that forges such reports can then cause two leaders. Default: no.
    pub trust_kernel: bool,
    /// Whether the node starts [drained](crate::Cluster::set_drained), and so takes no shards. Default: no.
    pub drained: bool,
    /// Settings of the membership core.
    pub swim: SwimConfig,
    /// Settings of the transport.
    pub quic: QuicConfig,
    /// Settings of the pool.
    pub pool: PoolConfig,
    /// Settings of the peers that carry messages to members.
    pub peers: PeerConfig,
    /// The node's metadata.
    pub metadata: Metadata,
    /// The features that this node supports; default none. The node announces them to all members, and the events
    /// `feature_on` and `feature_off` report when all members support one. See
    /// [`features`](crate::ClusterBuilder::features).
    pub facts: Facts,
}

impl ClusterConfig {
    /// The settings of a profile, bound to a free port of 127.0.0.1.
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        Self {
            bind: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: None,
            advertise_also: None,
            expect: None,
            readiness: Readiness::default(),
            roster: None,
            votes_without_state: profile == Profile::Local,
            trust_kernel: false,
            drained: false,
            swim: profile.swim(),
            quic: profile.quic(),
            // A member may talk to every other one; unused connections are closed anyway.
            pool: PoolConfig::new().with_max_total(1_024),
            peers: PeerConfig::new(),
            metadata: Metadata::default(),
            facts: Facts::NONE,
        }
    }

    /// All problems with the settings, at most one for each section.
    #[must_use]
    pub fn problems(&self) -> Vec<InvalidConfig> {
        let swim = self.swim.clone().check().err().map(InvalidConfig::under("membership"));
        let quic = self.quic.check().err().map(InvalidConfig::under("links"));
        let pool = self.pool.check().err().map(InvalidConfig::under("pool"));
        let peers = self.peers.check().err().map(|e| InvalidConfig {
            section: "peers",
            field: e.field,
            given: e.value,
            rule: e.reason.to_owned(),
        });
        [swim, quic, pool, peers].into_iter().flatten().collect()
    }

    /// Checks whether the settings can work.
    ///
    /// # Errors
    /// The first of [`problems`](Self::problems).
    pub fn check(&self) -> Result<(), InvalidConfig> {
        self.problems().into_iter().next().map_or(Ok(()), Err)
    }

    /// The settings that all nodes of a cluster should share, as names and values for people.
    #[must_use]
    pub fn shared(&self) -> Vec<(&'static str, String)> {
        let swim = &self.swim;
        vec![
            ("silence that is forgiven", format_duration(swim.budget.total()).to_string()),
            ("time between two probes of a member", format_duration(swim.budget.period()).to_string()),
            ("observers of a member", swim.observers.to_string()),
            ("death known by lifelines", if swim.lifelines { "on" } else { "off" }.to_owned()),
        ]
    }

    /// A hash of the values of [`shared`](Self::shared), short enough to be exact as a metric.
    pub(crate) fn shared_hash(&self) -> u32 {
        self.shared().iter().fold(Seed::new(0), |hash, (_, value)| hash.derive(value, 0)).get() as u32
    }

    /// Sets the metadata from pairs.
    ///
    /// # Errors
    /// A key is empty, or the metadata exceeds 64 KiB.
    pub fn set_metadata(&mut self, pairs: impl IntoIterator<Item = (String, String)>) -> Result<(), MetadataError> {
        self.metadata = Metadata::new(pairs)?;
        Ok(())
    }
}
