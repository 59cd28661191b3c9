//! Settings in a TOML file: a profile, and the differences from it. Every key has the name of the field that it sets.
//! Unknown keys and invalid values are errors.

pub(crate) mod address;
pub(crate) mod process_keys;
pub(crate) mod text;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_failure::breaker::BreakerConfig;
use cluster_failure::{BackoffConfig, ConfigError, Jitter, PauseBudget};
use cluster_lease::Roster;
use cluster_pool::identity::internal::display_chain;
use cluster_pool::identity::internal::input::without_tokens;
use serde::Deserialize;
use serde::de::IgnoredAny;

pub use super::choices::{CongestionSetting, OverTcpSetting, OverflowSetting};
use super::readiness::Readiness;
pub use super::units::{Size, Span};
use super::{ClusterConfig, InvalidConfig, Profile};
use crate::joining::join::JoinSeed;
pub(crate) use address::Address;
pub(crate) use process_keys::settings_in_meta;
pub(crate) use text::parse;

/// What [`ClusterConfig::from_toml`] reads. The agent reads each of these keys in the same way.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct FileSettings {
    profile: Option<Profile>,
    bind: Option<Address>,
    advertise: Option<Address>,
    #[serde(alias = "advertise_also")]
    advertise_also: Option<Address>,
    expect: Option<usize>,
    readiness: Option<Readiness>,
    roster: Option<Names>,
    #[serde(alias = "trust_kernel")]
    trust_kernel: Option<bool>,
    drained: Option<bool>,
    zone: Option<String>,
    meta: BTreeMap<String, String>,
    membership: MembershipSettings,
    links: LinkSettings,
    pool: PoolSettings,
    peers: PeerSettings,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a text in quotes, or a list of them: [\"a\", \"b\"]")]
enum Names {
    List(Vec<String>),
    WithCommas(String),
}

impl Names {
    fn all(&self) -> Vec<&str> {
        match self {
            Self::List(names) => names.iter().map(String::as_str).collect(),
            Self::WithCommas(text) => text.split([',', '\n']).map(str::trim).filter(|name| !name.is_empty()).collect(),
        }
    }
}

/// The settings with sections of their own, which most nodes leave as the profile has them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tuning {
    /// `[membership]`
    pub membership: MembershipSettings,
    /// `[links]`
    pub links: LinkSettings,
    /// `[pool]`
    pub pool: PoolSettings,
    /// `[peers]`
    pub peers: PeerSettings,
}

/// Declares a section: its keys, which are all optional, and the field that each sets.
macro_rules! heading {
    ($(#[$doc:meta])* $name:ident for $target:ty { $($(#[$key_doc:meta])* $key:ident: $kind:ty => |$config:ident, $value:ident| $set:expr;)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$key_doc])* pub $key: Option<$kind>,)*
        }

        impl $name {
            /// Applies the settings that are present.
            fn apply(self, config: &mut $target) -> Result<(), ConfigError> {
                $(if let Some($value) = self.$key {
                    let $config = &mut *config;
                    $set;
                })*
                Ok(())
            }
        }
    };
}

heading! {
    /// `[membership]`: see [`SwimConfig`](cluster_gossip::SwimConfig).
    MembershipSettings for cluster_gossip::SwimConfig {
        /// The longest pause of a member that is tolerated. Lower it to detect a hung node sooner. Raise it if healthy
        /// nodes stall for longer and are declared failed (false positives).
        /// Default: `5s`; wan `10s`; local `1500ms`. Range: `0s` to `24h`.
        pause: Span => |config, v| config.budget = budget(&config.budget, Some(v.into()), None, None)?;
        /// How often each member is probed, by all its observers together. Halving it doubles the idle traffic.
        /// Default: `1s`; wan `3s`; local `200ms`. Range: `10ms` to `24h`.
        period: Span => |config, v| config.budget = budget(&config.budget, None, Some(v.into()), None)?;
        /// How long a member has to refute a suspicion after the longest tolerated pause. Allow several round trips.
        /// Default: `300ms`; wan `2s`. Range: above `0s`, up to `24h`.
        wake: Span => |config, v| config.budget = budget(&config.budget, None, None, Some(v.into()))?;
        /// The field of the same name.
        probe_timeout: Span => |config, v| config.probe_timeout = v.into();
        /// The field of the same name.
        probe_timeout_min: Span => |config, v| config.probe_timeout_min = v.into();
        /// The field of the same name.
        gossip_interval: Span => |config, v| config.gossip_interval = v.into();
        /// The field of the same name.
        gossip_fanout: usize => |config, v| config.gossip_fanout = v;
        /// The field of the same name.
        sync_interval: Span => |config, v| config.sync_interval = v.into();
        /// The field of the same name.
        observers: usize => |config, v| config.observers = v;
        /// The field of the same name.
        lifelines: bool => |config, v| config.lifelines = v;
        /// The field of the same name.
        death_grace: Span => |config, v| config.death_grace = v.into();
        /// The field of the same name.
        go_on_alone: bool => |config, v| config.go_on_alone = v;
        /// The field of the same name.
        reap_after: Span => |config, v| config.reap_after = v.into();
    }
}

fn budget(
    former: &PauseBudget,
    pause: Option<Duration>,
    period: Option<Duration>,
    wake: Option<Duration>,
) -> Result<PauseBudget, ConfigError> {
    let (pause, period) = (pause.unwrap_or(former.pause()), period.unwrap_or(former.period()));
    Ok(PauseBudget::new(pause, period, wake.unwrap_or(former.wake()))?.with_votes(former.votes()))
}

heading! {
    /// `[links]`: see [`QuicConfig`](cluster_pool::QuicConfig).
    LinkSettings for cluster_pool::QuicConfig {
        /// The field of the same name.
        initial_rtt: Span => |config, v| config.initial_rtt = v.into();
        /// `cubic` or `bbr`.
        congestion: CongestionSetting => |config, v| config.congestion = v.into();
        /// The field of the same name.
        stream_window: Size => |config, v| config.stream_window = v.into();
        /// The field of the same name.
        bulk_window: Size => |config, v| config.bulk_window = v.into();
        /// The field of the same name.
        #[serde(deserialize_with = "super::units::packet_len")]
        mtu_max: u16 => |config, v| config.mtu_max = v;
        /// The field of the same name.
        segmentation_offload: bool => |config, v| config.segmentation_offload = v;
        /// `auto`, `always` or `never`.
        tcp: OverTcpSetting => |config, v| config.tcp = v.into();
        /// The field of the same name.
        key_log: bool => |config, v| config.key_log = v;
        /// The field of the same name.
        threads: usize => |config, v| config.threads = v;
        /// The field of the same name.
        qlog: std::path::PathBuf => |config, v| config.qlog = Some(v);
    }
}

heading! {
    /// `[pool]`: see [`PoolConfig`](cluster_pool::PoolConfig).
    PoolSettings for cluster_pool::PoolConfig {
        /// The field of the same name.
        dial_timeout: Span => |config, v| config.dial_timeout = v.into();
        /// The field of the same name.
        dials_max: usize => |config, v| config.dials_max = v;
        /// The field of the same name.
        handshakes_max: usize => |config, v| config.handshakes_max = v;
        /// The field of the same name.
        streams_served_max: usize => |config, v| config.streams_served_max = v;
        /// The field of the same name.
        open_streams_max: usize => |config, v| config.open_streams_max = v;
        /// The field of the same name.
        event_queue_len: usize => |config, v| config.event_queue_len = v;
        /// The field of the same name.
        first_frame_timeout: Span => |config, v| config.first_frame_timeout = v.into();
        /// The field of the same name.
        max_total: usize => |config, v| config.max_total = v;
        /// The field of the same name.
        max_per_peer: usize => |config, v| config.max_per_peer = v;
        /// The field of the same name.
        max_per_client: usize => |config, v| config.max_per_client = v;
        /// The field of the same name.
        max_bulk_per_peer: usize => |config, v| config.max_bulk_per_peer = v;
        /// The field of the same name.
        idle_timeout: Span => |config, v| config.idle_timeout = v.into();
        /// The field of the same name.
        idle_check_interval: Span => |config, v| config.idle_check_interval = v.into();
        /// The field of the same name.
        certificate_grace: Span => |config, v| config.certificate_grace = v.into();
    }
}

heading! {
    /// `[peers]`: see [`PeerConfig`](cluster_pool::PeerConfig).
    PeerSettings for cluster_pool::PeerConfig {
        /// The field of the same name.
        queue_len_max: usize => |config, v| config.queue_len_max = v;
        /// The field of the same name.
        queue_bytes_max: Size => |config, v| config.queue_bytes_max = v.into();
        /// The field of the same name.
        queue_age_max: Span => |config, v| config.queue_age_max = v.into();
        /// `drop-oldest`, `refuse` or `wait`.
        overflow: OverflowSetting => |config, v| config.overflow = v.into();
        /// The field of the same name.
        message_len_max: Size => |config, v| config.message_len_max = v.into();
        /// The field of the same name.
        in_flight_len_max: usize => |config, v| config.in_flight_len_max = v;
        /// The field of the same name.
        in_flight_bytes_max: Size => |config, v| config.in_flight_bytes_max = v.into();
        /// The field of the same name.
        requests_max: usize => |config, v| config.requests_max = v;
        /// The field of the same name.
        request_bytes_max: Size => |config, v| config.request_bytes_max = v.into();
        /// The field of the same name.
        queue_reserve_bytes: Size => |config, v| config.queue_reserve_bytes = v.into();
        /// The field of the same name.
        rest_after: Span => |config, v| config.rest_after = v.into();
        /// `[peers.backoff]`
        backoff: BackoffSettings => |config, v| config.backoff = v.checked()?;
        /// `[peers.breaker]`
        breaker: BreakerSettings => |config, v| config.breaker = v.checked()?;
    }
}

/// `[peers.backoff]`: see [`BackoffConfig`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default = "BackoffSettings::default")]
pub struct BackoffSettings {
    /// The delay after the first failed connection attempt. It doubles with each further failure, and jitter shortens
    /// it by up to half.
    /// Default: `100ms`. Range: above `0s`, up to `max`.
    pub initial: Span,
    /// The longest delay between two connection attempts.
    /// Default: `30s`. Range: `initial` to `24h`.
    pub max: Span,
}

impl Default for BackoffSettings {
    fn default() -> Self {
        Self { initial: Duration::from_millis(100).into(), max: Duration::from_secs(30).into() }
    }
}

impl BackoffSettings {
    fn checked(self) -> Result<BackoffConfig, ConfigError> {
        let field = |e: &ConfigError| if e.field == "max" { "backoff.max" } else { "backoff.initial" };
        let checked = BackoffConfig::new(self.initial.into(), self.max.into(), Jitter::Equal);
        checked.map_err(|e| ConfigError { field: field(&e), ..e })
    }
}

/// `[peers.breaker]`: see [`BreakerConfig`].
#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default = "BreakerSettings::default")]
pub struct BreakerSettings {
    /// The circuit breaker opens after this many failed connection attempts in a row.
    /// Default: `5`. Range: `1` to `4294967295`.
    pub failures: u32,
    /// It also opens when this share of the last 20 attempts has failed.
    /// Default: `0.5`. Range: above `0.0`, up to `1.0`.
    pub failure_rate: f64,
    /// How long it stays open before one attempt is let through. The time doubles whenever that attempt fails.
    /// Default: `30s`. Range: above `0s`, up to `cool_down_max`.
    pub cool_down: Span,
    /// The longest time for which it stays open.
    /// Default: `5m`. Range: `cool_down` to `24h`.
    pub cool_down_max: Span,
}

impl Default for BreakerSettings {
    fn default() -> Self {
        Self {
            failures: 5,
            failure_rate: 0.5,
            cool_down: Duration::from_secs(30).into(),
            cool_down_max: Duration::from_secs(300).into(),
        }
    }
}

impl BreakerSettings {
    fn checked(self) -> Result<BreakerConfig, ConfigError> {
        let field = |e: &ConfigError| match e.field {
            "failures" => "breaker.failures",
            "failure_rate" => "breaker.failure_rate",
            "cool_down" => "breaker.cool_down",
            _ => "breaker.cool_down_max",
        };
        let checked =
            BreakerConfig::new(self.failures, self.failure_rate, self.cool_down.into(), self.cool_down_max.into(), 1);
        checked.map_err(|e| ConfigError { field: field(&e), ..e })
    }
}

impl Tuning {
    /// Applies the settings that are present and leaves the others as they are. `[peers.backoff]` and `[peers.breaker]`
    /// each apply as a whole, with the default for a key that is left out.
    ///
    /// # Errors
    /// A value is invalid by itself. Whether all of them fit together is checked by [`ClusterConfig::check`].
    pub fn apply(self, config: &mut ClusterConfig) -> Result<(), InvalidConfig> {
        self.membership.apply(&mut config.swim).map_err(InvalidConfig::under("membership"))?;
        self.links.apply(&mut config.quic).map_err(InvalidConfig::under("links"))?;
        self.pool.apply(&mut config.pool).map_err(InvalidConfig::under("pool"))?;
        self.peers.apply(&mut config.peers).map_err(InvalidConfig::under("peers"))
    }
}

/// Why a file is not a valid configuration.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// It is not TOML, has an unknown key, or a value of the wrong type.
    #[error("{0}")]
    Syntax(String),
    /// A value cannot work.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
}

impl cluster_types::Blamed for FileError {
    fn blame(&self) -> cluster_types::Blame {
        cluster_types::Blame::CallerMisused
    }
}

impl ClusterConfig {
    /// Reads settings from the text of a TOML file: a profile, and the differences from it. The result has been
    /// checked. To keep what a builder has set already, use [`apply_toml`](crate::ClusterBuilder::apply_toml) instead.
    ///
    /// It reads the sections and the keys `profile`, `bind`, `advertise`, `advertise-also`, `expect`, `readiness`, `roster`,
    /// `trust-kernel`, `drained`, `zone` and `meta` as the agent does, except that `advertise` must be an address. For any other
    /// key of the agent, the error says what to use instead. `bind` defaults to a free port of 127.0.0.1.
    ///
    /// ```
    /// let config = cluster_manager::ClusterConfig::from_toml(
    ///     r#"
    ///     profile = "wan"
    ///     bind = "10.0.0.7:7946"
    ///     meta = { zone = "eu-1" }
    ///     [membership]
    ///     pause = "20s"
    ///     [peers]
    ///     queue_len_max = 1000
    ///     "#,
    /// )?;
    /// assert_eq!(config.peers.queue_len_max, 1000);
    /// # Ok::<(), cluster_manager::config::file::FileError>(())
    /// ```
    ///
    /// # Errors
    /// The error names the line, the key or the value, and what is allowed.
    pub fn from_toml(text: &str) -> Result<Self, FileError> {
        let mut config = Self::new(Profile::default());
        config.apply_toml(text)?;
        config.check()?;
        Ok(config)
    }

    /// Sets the keys that the text names. After an error, some of them may be set.
    pub(crate) fn apply_toml(&mut self, text: &str) -> Result<(), FileError> {
        // An error quotes its line, in which someone may have put the token.
        let syntax = |text: String| FileError::Syntax(without_tokens(text.trim_end()));
        let keys: BTreeMap<String, IgnoredAny> = parse(text.as_bytes()).map_err(syntax)?;
        keys.keys().try_for_each(|key| process_keys::refuse(key)).map_err(syntax)?;
        let file: FileSettings = parse(text.as_bytes()).map_err(syntax)?;
        for warning in settings_in_meta(&file.meta) {
            tracing::warn!("the settings file: {warning}");
        }
        self.drained = file.drained.unwrap_or(self.drained);
        self.trust_kernel = file.trust_kernel.unwrap_or(self.trust_kernel);
        if let Some(profile) = file.profile {
            profile.apply(self);
        }
        self.bind = file.bind.map_or(self.bind, |addr| addr.or_port(JoinSeed::DEFAULT_PORT));
        let port = self.bind.port();
        if port == 0 && [file.advertise, file.advertise_also].into_iter().flatten().any(|addr| !addr.has_port) {
            return Err(syntax("an advertised address needs a port: give it one, or set `bind`".to_owned()));
        }
        self.advertise = file.advertise.map(|addr| addr.or_port(port)).or(self.advertise);
        self.advertise_also = file.advertise_also.map(|addr| addr.or_port(port)).or(self.advertise_also);
        self.expect = file.expect.or(self.expect);
        self.readiness = file.readiness.unwrap_or(self.readiness);
        if let Some(voters) = file.roster {
            let roster = Roster::new(voters.all()).map_err(|e| syntax(format!("roster: {}", display_chain(&e))))?;
            self.roster = Some(roster);
        }
        let zone = file.zone.map(|zone| ("zone".to_owned(), zone));
        let changes = file.meta.into_iter().chain(zone).map(|(key, value)| (key, Some(value)));
        self.metadata = self.metadata.with(changes).map_err(|e| syntax(format!("meta: {e}")))?;
        let FileSettings { membership, links, pool, peers, .. } = file;
        Ok(Tuning { membership, links, pool, peers }.apply(self)?)
    }
}

#[cfg(test)]
mod tests;
