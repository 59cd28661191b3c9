//! The profiles: settings that suit a kind of network.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use cluster_gossip::SwimConfig;
use cluster_pool::QuicConfig;
use serde::{Deserialize, Deserializer};

use super::{ClusterConfig, UnknownProfile};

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
    pub(super) fn apply(self, config: &mut ClusterConfig) {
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

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(text: &str) -> Result<Self, UnknownProfile> {
        let all = [Self::Lan, Self::Wan, Self::Local];
        all.into_iter().find(|profile| profile.as_str() == text).ok_or_else(|| UnknownProfile(text.to_owned()))
    }
}
