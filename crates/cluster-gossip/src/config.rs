//! Settings of the membership core, validated once, with presets for a local network, a wide network and one machine.

use std::time::Duration;

use cluster_failure::{ConfigError, PauseBudget};

/// How many observers each member has, and about how many members each node observes: the monitoring graph's K.
pub(crate) const OBSERVERS: usize = 10;

/// The settings of [`Swim`](crate::Swim).
///
/// Call [`check`](Self::check) after changing a field. A core accepts unchecked settings, but may not detect failures
/// with them. It limits `observers` to 4,096, and `probe_timeout` and the intervals to ten years, with 10 ms in
/// place of zero.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct SwimConfig {
    /// The failure timeout: how long a member may be silent before it is declared failed, and how often it is probed. A
    /// settings file gives its parts as `pause`, `period` and `wake`.
    pub budget: PauseBudget,
    /// The longest wait for the ack of a direct probe, which must be above zero. A short measured round trip lowers the
    /// wait, down to `probe_timeout_min`. Too low a value causes needless indirect probes, and too high a value delays
    /// suspicion.
    /// Default: `500ms`; wan `2s`; local `200ms`. Range: `probe_timeout_min` to `period`.
    pub probe_timeout: Duration,
    /// The shortest wait for the ack of a direct probe. It allows for a busy machine that answers late.
    /// Default: `200ms`. Range: `0s` to `probe_timeout`.
    pub probe_timeout_min: Duration,
    /// How often a node gossips while it has updates to spread. A shorter interval spreads them faster.
    /// Default: `200ms`. Range: `10ms` to `3650d`.
    pub gossip_interval: Duration,
    /// How many peers each round of gossip goes to.
    /// Default: `3`. Range: `1` to `256`.
    pub gossip_fanout: usize,
    /// How often a node compares its whole member list with one peer, to repair what gossip has missed (anti-entropy).
    /// Default: `30s`. Range: `10ms` to `3650d`.
    pub sync_interval: Duration,
    /// Whether to hold idle TCP connections, through which a member's kernel reports its crash within milliseconds.
    /// Without them, detection takes the failure timeout, and the node accepts no TCP for its links either.
    /// Default: `true`. Range: `true` or `false`.
    pub lifelines: bool,
    /// How long a member has to answer after observers on two machines have learnt from its kernel that it has crashed.
    /// It gets at least four round trips. Raise this if a proxy or firewall closes the connections of stalled machines.
    /// Default: `10ms`; wan `150ms`. Range: `0s` to `3650d`.
    pub death_grace: Duration,
    /// Whether a node that hears no member declares them all failed after one failure timeout instead of six. The last
    /// survivor then takes over sooner, but so does a node that is only cut off.
    /// Default: `false`. Range: `true` or `false`.
    pub go_on_alone: bool,
    /// How many members monitor each member; in a smaller cluster, all others do. More observers keep more connections
    /// open, but do not detect a failure sooner.
    /// Default: `10`. Range: `1` to `256`.
    pub observers: usize,
    /// Which members each node probes. Default [`PlanKind::Rings`].
    pub plan: PlanKind,
    /// How long a failed member is remembered and dialled. One that has left is remembered for at most an hour. A
    /// partition that lasts longer heals only through a seed. Lower this if failed nodes never return under their
    /// names.
    /// Default: `72h`. Range: `10 failure timeouts` to `3650d`.
    pub reap_after: Duration,
    /// How long to ignore a member that keeps sending malformed or impossible claims. Default 60 s. Its signs of life,
    /// and what it says about itself, always count.
    pub mute: Duration,
}

/// Which [`ProbePlan`](crate::ProbePlan) to use.
///
/// ```
/// use cluster_gossip::{PlanKind, SwimConfig};
///
/// let mut config = SwimConfig::lan();
/// assert_eq!(config.plan, PlanKind::Rings);
///
/// // SWIM as published, to compare with.
/// config.plan = PlanKind::RoundRobin;
/// let config = config.check()?;
/// assert_eq!(config.plan, PlanKind::RoundRobin);
/// # Ok::<(), cluster_gossip::failure::ConfigError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PlanKind {
    /// The bounded monitoring graph with turns: constant cost per node.
    #[default]
    Rings,
    /// SWIM as published: every member probes all others in turn, one per period.
    RoundRobin,
}

/// The longest duration that a setting accepts.
const SPAN_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The highest `observers` and `gossip_fanout`.
const COUNT_MAX: usize = 256;

/// The shortest timer: anything less would keep the loop busy.
const TIMER_MIN: Duration = Duration::from_millis(10);

/// The most observers that unchecked settings get: a plan allocates a ring for each.
pub(crate) const RINGS_MAX: usize = 4_096;

/// The nearest interval at which a timer can repeat: zero would always be due, and multiples must not overflow.
pub(crate) fn bounded_interval(interval: Duration) -> Duration {
    if interval.is_zero() { TIMER_MIN } else { interval.min(SPAN_MAX) }
}

impl SwimConfig {
    /// The nearest settings with which a core can run. Those that pass [`check`](Self::check) stay as they are.
    pub(crate) fn bounded(self) -> Self {
        Self {
            probe_timeout: bounded_interval(self.probe_timeout),
            gossip_interval: bounded_interval(self.gossip_interval),
            sync_interval: bounded_interval(self.sync_interval),
            observers: self.observers.min(RINGS_MAX),
            ..self
        }
    }

    /// On a local network, the failure timeout P is 6.3 s, and each member is probed once a second.
    #[must_use]
    pub const fn lan() -> Self {
        Self::preset(PauseBudget::lan(), 500, 10)
    }

    /// A wide network: P = 15 s, each member probed every three seconds.
    #[must_use]
    pub const fn wan() -> Self {
        Self::preset(PauseBudget::wan(), 2_000, 150)
    }

    /// One machine, or a test: P = 2 s, each member probed five times a second.
    #[must_use]
    pub const fn local() -> Self {
        Self::preset(PauseBudget::local(), 200, 10)
    }

    const fn preset(budget: PauseBudget, probe_timeout_ms: u64, death_grace_ms: u64) -> Self {
        Self {
            budget,
            probe_timeout: Duration::from_millis(probe_timeout_ms),
            probe_timeout_min: Duration::from_millis(200),
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            sync_interval: Duration::from_secs(30),
            lifelines: true,
            death_grace: Duration::from_millis(death_grace_ms),
            go_on_alone: false,
            observers: OBSERVERS,
            plan: PlanKind::Rings,
            reap_after: Duration::from_secs(72 * 60 * 60),
            mute: Duration::from_secs(60),
        }
    }

    /// Validates the fields, alone and against each other.
    ///
    /// # Errors
    /// Names the first invalid field and the rule it breaks.
    pub fn check(self) -> Result<Self, ConfigError> {
        let fail = |field, given: String, rule| Err(ConfigError { field, given, rule });
        if !(1..=COUNT_MAX).contains(&self.observers) {
            return fail("observers", self.observers.to_string(), "it must be 1 to 256: each member needs an observer");
        }
        if !(1..=COUNT_MAX).contains(&self.gossip_fanout) {
            return fail(
                "gossip_fanout",
                self.gossip_fanout.to_string(),
                "it must be 1 to 256: updates need at least one recipient",
            );
        }
        let spans = [
            ("probe_timeout", self.probe_timeout),
            ("gossip_interval", self.gossip_interval),
            ("sync_interval", self.sync_interval),
            ("reap_after", self.reap_after),
            ("death_grace", self.death_grace),
            ("mute", self.mute),
        ];
        if let Some((field, given)) = spans.into_iter().find(|(_, given)| *given > SPAN_MAX) {
            return fail(field, format!("{given:?}"), "it must be at most ten years");
        }
        if self.reap_after < self.budget.total() * 10 {
            let given = format!("{:?}", self.reap_after);
            return fail(
                "reap_after",
                given,
                "it must be at least ten failure timeouts, or members forget each other during a partition",
            );
        }
        for (field, timer) in [("gossip_interval", self.gossip_interval), ("sync_interval", self.sync_interval)] {
            if timer < TIMER_MIN {
                return fail(
                    field,
                    format!("{timer:?}"),
                    "it must be at least 10 ms: a shorter timer is almost a busy loop",
                );
            }
        }
        if self.probe_timeout.is_zero() || self.probe_timeout_min > self.probe_timeout {
            let given = format!("{:?} with a minimum of {:?}", self.probe_timeout, self.probe_timeout_min);
            return fail("probe_timeout", given, "it must be above zero and not below probe_timeout_min");
        }
        if self.budget.period() < TIMER_MIN {
            return fail("period", format!("{:?}", self.budget.period()), "it must be at least 10 ms");
        }
        if self.probe_timeout > self.budget.period() {
            let given = format!("{:?} with a period of {:?}", self.probe_timeout, self.budget.period());
            return fail("probe_timeout", given, "it must not be longer than the probe period");
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_are_valid_and_absurd_values_are_named() {
        for preset in [SwimConfig::lan(), SwimConfig::wan(), SwimConfig::local()] {
            assert_eq!(preset.clone().check(), Ok(preset));
        }
        let field = |change: fn(&mut SwimConfig)| {
            let mut config = SwimConfig::lan();
            change(&mut config);
            config.check().unwrap_err().field
        };
        assert_eq!(field(|c| c.observers = 0), "observers");
        assert_eq!(field(|c| c.gossip_fanout = 0), "gossip_fanout");
        assert_eq!(field(|c| c.mute = Duration::MAX), "mute");
        assert_eq!(field(|c| c.reap_after = Duration::from_secs(62)), "reap_after");
        assert_eq!(field(|c| c.gossip_interval = Duration::ZERO), "gossip_interval");
        assert_eq!(field(|c| c.sync_interval = Duration::ZERO), "sync_interval");
        assert_eq!(field(|c| c.sync_interval = SPAN_MAX * 2), "sync_interval");
        assert_eq!(field(|c| c.probe_timeout = Duration::ZERO), "probe_timeout");
        assert_eq!(field(|c| c.probe_timeout = Duration::from_millis(199)), "probe_timeout");
        assert_eq!(field(|c| c.probe_timeout = Duration::from_millis(1_001)), "probe_timeout");
    }
}
