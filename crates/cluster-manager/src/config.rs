//! The settings of a node: profiles, validation, and the file format.

mod choices;
pub mod file;
pub(crate) mod internal;
pub(crate) mod profile;
pub(crate) mod readiness;
pub(crate) mod settings;
mod units;

use std::net::SocketAddr;

use cluster_failure::ConfigError;
use cluster_pool::{PeerConfig, PoolConfig};
use cluster_types::{Blame, Blamed, Facts, Metadata, MetadataError, Seed};
use humantime::format_duration;

pub(crate) use profile::Profile;
pub use readiness::{Readiness, UnknownReadiness};
pub(crate) use settings::ClusterConfig;

/// A setting that cannot work.
///
/// ```
/// use cluster_manager::config::InvalidConfig;
/// use cluster_manager::{ClusterConfig, Profile};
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
