//! The settings with which a node serves a group. All but `arbiter` may differ between the nodes.
//!
//! A new setting needs a default that keeps the released behaviour, and a rule in `Settings::check` if some values are
//! invalid.
//!
//! `node/opening.rs` applies `arbiter` and `waits_for_store`, and passes the settings on as `GroupContext::settings`.

use std::sync::Arc;
use std::time::Duration;

use crate::planted::Bug;
use crate::store::Arbiter;

/// How a node serves a group.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// This node's share of the shards, relative to the others. Default: 1.
    pub weight: u32,
    /// The memory for the states that were used last. Default: 64 MiB.
    pub cache_bytes: usize,
    /// For how long a caller's own id is remembered. Time in which its shard is not served does not count. Default: 24 hours.
    pub id_retention: Duration,
    /// The most messages that this node reads from the store in a second, so that a backlog leaves room for requests.
    /// Default: 10,000.
    pub messages_per_second: u32,
    /// The most messages of the group whose handlers run on this node at once. Repeats get only half of these places, so
    /// that new messages can pass them. Default: 4,096.
    pub messages_at_once: u32,
    /// For how long a shard's running messages may go on before a planned move. One that takes longer is cut short, and run
    /// again by the next owner. Meanwhile the shard serves requests, and its other messages and timers wait. A shutdown gives
    /// them at most half of its own timeout. Default: 15 s.
    pub message_drain_time: Duration,
    /// Whether `serve` returns although the store is down or starting. The node is then unready, says why, and begins to
    /// serve when the store answers. Open the store [lazily](crate::store::Options::lazy) for that. Default: false.
    /// It also waits for a missing grant on PostgreSQL. A node from `start` always waits.
    pub waits_for_store: bool,
    /// What decides which node serves each shard. It must be the same on all nodes, and the store records it. Default: `None`,
    /// which means the store on a node from `start`, and the voters on any other.
    pub arbiter: Option<Arbiter>,
    /// A planted bug stays active for as long as this handle or a clone of it lives.
    _planted: Option<Arc<Bug>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            weight: 1,
            cache_bytes: 64 * 1024 * 1024,
            id_retention: Duration::from_secs(24 * 3600),
            messages_per_second: 10_000,
            messages_at_once: 4_096,
            message_drain_time: Duration::from_secs(15),
            waits_for_store: false,
            arbiter: None,
            _planted: None,
        }
    }
}

impl Settings {
    pub(crate) fn check(&self) -> Result<(), String> {
        match self {
            Self { messages_per_second: 0, .. } => Err("messages_per_second must be at least 1".into()),
            Self { messages_at_once: 0, .. } => Err("messages_at_once must be at least 1".into()),
            _ => Ok(()),
        }
    }

    /// Plants a bug in this thread's simulated world, for as long as these settings are in use.
    #[cfg(feature = "planted")]
    #[doc(hidden)]
    pub fn plant(&mut self, bug: Option<Bug>) {
        self._planted = crate::planted::plant(bug);
    }
}
