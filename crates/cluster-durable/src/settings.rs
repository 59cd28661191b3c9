//! The settings with which a node serves a group. All but `arbiter` may differ between the nodes.
//!
//! A new setting needs a default that keeps today's behaviour, and a rule in `Settings::check` if some values are
//! invalid.
//!
//! `node/opening.rs` applies `arbiter`, `readiness` and `waits_for_store`, and passes the settings on as
//! `GroupContext::settings`.

use std::time::Duration;

use crate::readiness::StoreReadiness;
use crate::store::Arbiter;

/// How a node serves a group.
///
/// # Overload
///
/// A node admits only as many requests as its store commits in about a second, and finishes those. The rest wait for
/// two seconds, and are then refused as `Overloaded`. While a shard's commits fail, its new requests are refused as
/// `Unavailable`.
///
/// # Backlogs
///
/// A key runs one message at a time. After each message, it runs all of its waiting requests. A node has
/// `messages_at_once` slots for the messages of a group. Half of the slots serve waiting keys round robin. The rest are
/// reserved for the newest messages, and never run retries.
///
/// So a key with little work has the bounds below, however large other keys' states and backlogs are, and however their
/// handlers fail. The bounds do not hold if a handler blocks its thread. `R` is the time of four calls to the store,
/// each of which takes at most three times the store's latency plus 0.6 s.
///
/// - A request takes at most `R`, plus the time of one message's handler if its key has messages.
/// - A new message takes at most `R + (1 + N / half the slots) * (MESSAGE_TIMEOUT + R)`, where `N` keys are ready with
///   a newer message.
///
/// With the default settings and a latency of 2 ms, `R` is 2.4 s. A new message for a quiet key is then applied within
/// 10 s, even if another key has a million older ones. If 2,048 further keys get a message just after it, the bound is
/// 18 s. These are worst cases, in which every handler uses its whole timeout.
///
/// | Case | How the bound grows |
/// |---|---|
/// | The message is sent during a burst of others. | `N` also counts the ready keys of the burst. |
/// | The message is a retry, or was left by an outage. | `N` counts all ready keys. |
/// | A row first turns out to be unreadable. | The requests that were read with it wait for up to three more calls each time that their batch is halved. |
/// | A message is unreadable. | Messages of its shard can wait for about 40 calls while it is looked for. |
/// | The key's shard is about to move. | Its messages wait for up to `message_drain_time`. |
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
    ///
    /// Give long calls a group of their own, so that they delay no other messages. Calls of 40 s need these values:
    ///
    /// | Setting | Value | Why |
    /// |---|---|---|
    /// | `Entity::MESSAGE_TIMEOUT` and `message_drain_time` | 45 s | Both must cover a call. |
    /// | `Node::with_shutdown_timeout` | 90 s | Messages get half of it. |
    /// | Your platform's grace period | 100 s | It must also cover the 8 s that your own work has to end. |
    ///
    /// A new node is unready until it has its first shard. That can take this long if every shard has a running call.
    /// The alert `ClusterStoredMessagesStuck` ignores the time for which a call has run, but not the time for which
    /// other messages wait behind it.
    pub message_drain_time: Duration,
    /// Whether `serve` returns although the store is down or starting. The node is then unready, says why, and begins to
    /// serve when the store answers. Open the store [lazily](crate::store::Options::lazy) for that. Default: false.
    /// It also waits for a missing grant on PostgreSQL. A node from `start` always waits.
    ///
    /// If the database is up and refuses the password, `serve` still fails. If it refuses only later, the node stays
    /// unready and keeps trying.
    pub waits_for_store: bool,
    /// What decides which node serves each shard. It must be the same on all nodes, and the store records it. Default: `None`,
    /// which means the store on a node from `start`, and the voters on any other.
    pub arbiter: Option<Arbiter>,
    /// Whether a node with several stores stays ready while it cannot use this group's. Default: it does not.
    pub readiness: StoreReadiness,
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
            readiness: StoreReadiness::Required,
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
}
