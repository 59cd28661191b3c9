//! A client's settings, with their defaults and checks. [`Rules`] is the part of them that the pure table of hosts
//! gets.
//!
//! A new setting needs a default in [`ConnectionConfig::new`], a rule in `check` if it can be invalid, and a copy in
//! `rules` if the table reads it.

use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig, Jitter};
use cluster_types::Seed;

use super::error::ClientError;
use super::retry_budget::RetryBudget;
use crate::pool::PoolConfig;

/// How the next host is chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Policy {
    /// Each host in turn.
    RoundRobin,
    /// Of two different hosts drawn at random, the one with less load; failures count as load. Balances slow and fast
    /// hosts (Mitzenmacher, "The power of two choices in randomized load balancing", 2001).
    #[default]
    PowerOfTwoChoices,
}

/// Settings of a [`ConnectionManager`](super::ConnectionManager).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConnectionConfig {
    /// The hosts, as `NAME:PORT` or `ADDRESS:PORT`. A name may resolve to several addresses.
    pub hosts: Vec<String>,
    /// How the next host is chosen. Default: power of two choices.
    pub policy: Policy,
    /// Retries after the first attempt. Default 3.
    pub max_retries: u32,
    /// Delay before the first retry. It doubles with each further one, up to 10 s, and is multiplied by a random factor
    /// of 1 to 1.5. It must be above zero and at most 10 s. Default 100 ms.
    pub retry_delay: Duration,
    /// How long a host is avoided after its first failure. Doubles with each further failure in a row, up to a minute.
    /// Default 1 s.
    pub avoid: Duration,
    /// How long a name lookup is valid. Default 30 s. While a host is down, and for 30 s after a name has lost an
    /// address, a client that follows no members also looks the names up every 5 s, for which no call waits.
    pub resolve_interval: Duration,
    /// Settings of the underlying pool: how many connections, and how long they may be idle.
    /// With more hosts than `max_total`, each client keeps to a subset of its own.
    pub pool: PoolConfig,
    /// The longest time for a whole call of `ask`, `execute_with_retry` or `get_connection`, with its dials and
    /// retries. A streaming call may outlast it, but makes no further attempt then.
    /// [`with_deadline`](super::ConnectionManager::with_deadline) sets another for some calls. Default: none.
    pub deadline: Option<Duration>,
    /// Limits the retries of all calls together. Default: none.
    pub retry_budget: Option<RetryBudget>,
    /// Whether to hold a *lifeline* beside each connection: an idle TCP connection to the same port, through which the
    /// server's kernel reports the end of its process. New calls then go elsewhere, and waiting calls with
    /// [`Retry::Always`](super::Retry::Always) are repeated at once, if they have a retry left. All others, and all
    /// streams, fail once the server has also been silent for 250 ms, or five round trips if that is longer.
    ///
    /// There is no lifeline through a proxy, beyond the server's quota, or to a server that offers none. Nor has a
    /// client of [`start_on`](super::ConnectionManager::start_on) any, because its network may be simulated.
    /// Default: `true`.
    pub lifelines: bool,
    /// How many connections the client may have to one server. Each carries 100 streams and gRPC calls, and a further
    /// one is dialled only for a call that finds all others full. It closes when it has been unused for the pool's
    /// `idle_timeout`, and counts towards the pool's `max_total` until then.
    ///
    /// By default, a server allows 32 connections for all processes with one certificate. If it refuses a further one,
    /// the call waits for a free stream, and the server is not avoided. Default 1. Range: 1 to 1,024.
    pub connections_per_host: usize,
}

/// The settings that the table of hosts needs. They are copied once, when the client starts.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) policy: Policy,
    pub(super) avoid: Duration,
    pub(super) resolve_interval: Duration,
    /// The pool's. A link that ends after it was unused for this long is not dialled again until a call chooses it.
    pub(super) idle_timeout: Duration,
    /// The pool's `max_total`: the size of the subset.
    pub(super) connections_max: usize,
    /// The table makes no retries. It reads this to give a call's last attempt a host that the call has not tried.
    pub(super) max_retries: u32,
}

/// The longest delay between two attempts, before the random factor.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// The longest time that a host is avoided.
pub(super) const AVOID_MAX: Duration = Duration::from_secs(60);

impl ConnectionConfig {
    /// The given hosts with default settings.
    pub fn new(hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            hosts: hosts.into_iter().map(Into::into).collect(),
            policy: Policy::default(),
            max_retries: 3,
            retry_delay: Duration::from_millis(100),
            avoid: Duration::from_secs(1),
            resolve_interval: Duration::from_secs(30),
            pool: PoolConfig::default(),
            deadline: None,
            retry_budget: None,
            lifelines: true,
            connections_per_host: 1,
        }
    }

    /// Sets how the next host is chosen.
    #[must_use]
    pub const fn with_policy(mut self, policy: Policy) -> Self {
        self.policy = policy;
        self
    }

    /// Sets how many retries follow the first attempt.
    #[must_use]
    pub const fn with_max_retries(mut self, retries: u32) -> Self {
        self.max_retries = retries;
        self
    }

    /// Sets the longest time for a whole call, with its dials and retries.
    #[must_use]
    pub const fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Limits the retries of all calls together.
    #[must_use]
    pub const fn with_retry_budget(mut self, budget: RetryBudget) -> Self {
        self.retry_budget = Some(budget);
        self
    }

    /// Sets whether the client holds [lifelines](Self::lifelines).
    #[must_use]
    pub const fn with_lifelines(mut self, lifelines: bool) -> Self {
        self.lifelines = lifelines;
        self
    }

    /// Sets how many [connections](Self::connections_per_host) the client may have to one server.
    #[must_use]
    pub const fn with_connections_per_host(mut self, connections: usize) -> Self {
        self.connections_per_host = connections;
        self
    }

    pub(super) fn rules(&self) -> Rules {
        Rules {
            policy: self.policy,
            avoid: self.avoid.min(AVOID_MAX),
            resolve_interval: self.resolve_interval,
            idle_timeout: self.pool.idle_timeout,
            // Even if no connection is allowed, a dial must still be begun, so that it fails.
            connections_max: self.pool.max_total.max(1),
            max_retries: self.max_retries,
        }
    }

    pub(super) fn check(&self) -> Result<(), ClientError> {
        if self.hosts.is_empty() {
            return Err(ClientError::NoHosts);
        }
        if self.deadline == Some(Duration::ZERO) {
            return Err(ClientError::Config {
                reason: "deadline: it must be above zero, or every call fails".to_owned(),
            });
        }
        if !(1..=1_024).contains(&self.connections_per_host) {
            let reason = format!("connections_per_host: it must be 1 to 1024, and is {}", self.connections_per_host);
            return Err(ClientError::Config { reason });
        }
        self.pool.check().map_err(|e| ClientError::Config { reason: format!("pool: {e}") })?;
        self.retry_config().map(drop)
    }

    /// Fails if `retry_delay` is zero or above [`RETRY_DELAY_MAX`]. `Additive` is the random factor of 1 to 1.5.
    fn retry_config(&self) -> Result<BackoffConfig, ClientError> {
        BackoffConfig::new(self.retry_delay, RETRY_DELAY_MAX, Jitter::Additive)
            .map_err(|e| ClientError::Config { reason: format!("retry_delay: {e}") })
    }

    /// The delays between the attempts of one call.
    pub(super) fn delays(&self, seed: Seed) -> Backoff {
        // Checked when the manager was created.
        Backoff::new(self.retry_config().unwrap_or(BackoffConfig::reconnect()), seed)
    }
}
