//! What a node knows about groups of shards, and what the crate `cluster-shards` needs of it. Applications use that crate.

mod arbiter;
mod group;
mod key;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use cluster_lease::Part;
use cluster_types::NodeId;
use serde::{Deserialize, Serialize};

use super::keys::{KeyEntry, KeyEvent, KeyWatch};
use super::leading::{Candidacy, Followed, LeadError, Leading, Mode, Precedence, ShardStats, StopReason, Term};
pub use arbiter::{Access, Arbiter, ArbiterHost, Grant, Succession};
pub(crate) use group::groups;
pub use group::{ShardGroup, ShardMember};
pub use key::{hash, shard_of};

/// Followed by the group's name and a NUL.
const PREFIX: &str = "shards/";

/// A member has this key while it is drained.
const DRAINED: &str = "drained";

/// The value of the key `strict/`. A node of 0.9.0 takes a server without it for one that predates its calls and rules.
const STRICT: &[u8] = &[1];

/// The most shards in a group.
pub const SHARDS_MAX: u32 = 65_536;

/// What one member says about its part in a group. It is a hint: only a lease gives the right to serve.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Announcement {
    /// The version of the functions that map keys to shards and shards to members.
    pub version: u32,
    /// The number of shards.
    pub count: u32,
    /// Its share of them, relative to the others; 0 if it wants none.
    pub weight: u32,
    /// The shards that it serves, in ascending order.
    pub owned: Vec<u32>,
    /// How many it has handed over to other members.
    pub moves: u64,
    /// Why it cannot serve a shard, in words.
    pub problem: Option<String>,
}

impl Announcement {
    /// Later fields are skipped.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (said, _): (Self, _) = postcard::take_from_bytes(bytes).ok()?;
        let is_in_range = said.count <= SHARDS_MAX && said.owned.last().is_none_or(|last| *last < said.count);
        (is_in_range && said.owned.is_sorted_by(|a, b| a < b)).then_some(said)
    }
}

/// One group's access to the leases, the announcements and the shutdown of its node. It does not keep the node alive.
#[derive(Debug)]
pub struct ShardHost {
    leading: Arc<Leading>,
    group: String,
    key: String,
    fast_failover: AtomicBool,
    /// Whether the node has been drained from the beginning, and has seen no member that takes shards. It cannot tell such a
    /// member that it has not heard yet from none, and would draw shards to itself in the meantime.
    awaits_others: AtomicBool,
    followed: OnceLock<Arc<Followed>>,
}

/// The announcements of all members about one group.
#[derive(Debug)]
pub struct AnnouncementWatch(KeyWatch);

/// What an [`AnnouncementWatch`] reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Announced {
    /// A member's latest announcement; `None` if it has gone.
    By(NodeId, Option<Announcement>),
    /// This node has joined, and has heard what the others had announced by then.
    CaughtUp,
}

impl AnnouncementWatch {
    /// The next change; `None` once the node has stopped.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn next(&mut self) -> Option<Announced> {
        Some(match self.0.next().await? {
            KeyEvent::CaughtUp => Announced::CaughtUp,
            KeyEvent::Changed(change) => {
                Announced::By(change.node, change.set.first().and_then(|(_, value)| Announcement::decode(value)))
            }
        })
    }
}

impl ShardHost {
    pub(crate) fn new(leading: Arc<Leading>, group: &str) -> Self {
        Self {
            awaits_others: AtomicBool::new(leading.servers.is_drained.is_set()),
            leading,
            group: group.to_owned(),
            key: format!("{PREFIX}{group}\0"),
            fast_failover: AtomicBool::new(false),
            followed: OnceLock::new(),
        }
    }

    /// Replaces or withdraws this node's announcement.
    pub fn announce(&self, announcement: Option<&Announcement>) {
        let keys = self.leading.directory.keys();
        match announcement.and_then(|announcement| postcard::to_vec(announcement).ok()) {
            // The most shards that a node may hold take half of a value, so it fails only once the node has stopped.
            Some(value) => drop(keys.set(&self.key, value)),
            None => keys.remove(&self.key),
        }
    }

    /// Says which store this node serves the group from. Members see that no later than its next announcement.
    pub fn announce_store(&self, value: Vec<u8>) {
        let keys = self.leading.directory.keys();
        // These fail only once the node has stopped.
        let _ = keys.set(&format!("strict/{}\0", self.group), STRICT);
        let _ = keys.set(&self.store_key(), value);
    }

    /// What all members have said of their stores.
    #[must_use]
    pub fn stores(&self) -> Vec<KeyEntry> {
        self.leading.directory.keys().scan(&self.store_key())
    }

    fn store_key(&self) -> String {
        format!("store/{}\0", self.group)
    }

    /// Follows the announcements of all members, this node included.
    #[must_use]
    pub fn watch(&self) -> AnnouncementWatch {
        AnnouncementWatch(self.leading.directory.keys().watch(&self.key))
    }

    /// Sets whether the voters may end the terms of later calls of [`hold`](Self::hold) as soon as a kernel reports that
    /// this process has ended. It is off at first, and affects no other lease of this node. A forged report makes two
    /// terms overlap for up to the failure timeout, so the store must check [tokens](Term::token).
    pub fn set_fast_failover(&self, is_on: bool) {
        self.fast_failover.store(is_on, Ordering::Relaxed);
    }

    /// Waits for one term of a shard, and runs `job` in it. `None` means that the term ended first. Shards with
    /// different values of `layout` are never held at the same time.
    ///
    /// # Errors
    /// The node shuts down, or wants too many leases.
    ///
    /// # Cancel safety
    /// Safe: dropping the future drops the job, and then hands the shard over.
    pub async fn hold<F: Future>(
        &self,
        layout: u64,
        index: u32,
        job: impl FnOnce(Term) -> F,
    ) -> Result<Option<F::Output>, LeadError> {
        let mode = if self.fast_failover.load(Ordering::Relaxed) { Mode::FastFailover } else { Mode::Wait };
        let candidacy = Candidacy::new(&self.leading, Part { group: &self.group, layout, index }.name(), mode)?;
        Ok(candidacy.elected().await?.run(job).await)
    }

    /// Puts this node first in the queue for a shard's lease.
    #[must_use]
    pub fn precedence(&self, layout: u64, index: u32) -> Precedence {
        Precedence::new(Arc::clone(&self.leading), Part { group: &self.group, layout, index }.name())
    }

    /// Completes [`Term::stopping`] for a shard that is about to move.
    pub fn begin_move(term: &Term) {
        term.ask_to_stop(StopReason::Moving);
    }

    /// Changes what health, the metrics and a shutdown say about this node's server of the group.
    pub fn update_stats(&self, change: impl FnOnce(&mut ShardStats)) {
        self.leading.servers.update(&self.group, change);
    }

    /// Follows whether the application says that it is unhealthy.
    #[must_use]
    pub fn watch_unhealthy(&self) -> tokio::sync::watch::Receiver<bool> {
        self.leading.servers.is_unhealthy.subscribe()
    }

    /// Keeps the group in this node's health while no member serves it, for as long as this host lives.
    pub fn expect_servers(&self, count: u32) {
        self.followed.get_or_init(|| self.leading.servers.follow(&self.group, count));
    }

    /// Notes that this node waits to serve the group, so that its health does not advise starting a server.
    pub fn note_waiting_server(&self) {
        for followed in self.leading.servers.followed().iter().filter(|followed| followed.name == self.group) {
            followed.has_waiting_server.store(true, Ordering::Relaxed);
        }
    }

    /// Follows whether this node is drained.
    #[must_use]
    pub fn watch_drained(&self) -> tokio::sync::watch::Receiver<bool> {
        self.leading.servers.is_drained.subscribe()
    }

    /// Whether this node is drained, and a member that is not takes shards of the group as this one divides it, or may
    /// yet be heard of.
    #[must_use]
    pub fn is_relieved(&self, own: &Announcement) -> bool {
        if !self.leading.servers.is_drained.is_set() {
            self.awaits_others.store(false, Ordering::Relaxed);
            return false;
        }
        let drained = drained(&self.leading);
        let mut others =
            self.leading.directory.keys().scan(&self.key).into_iter().filter(|entry| !drained.contains(&entry.node));
        let takes_over = |said: Announcement| said.weight > 0 && (said.version, said.count) == (own.version, own.count);
        let has_relief = others.any(|entry| Announcement::decode(&entry.value).is_some_and(takes_over));
        self.awaits_others.fetch_and(!has_relief, Ordering::Relaxed) || has_relief
    }

    /// Whether some server of the group is drained, and could stand in.
    #[must_use]
    pub fn has_drained_server(&self, own: &NodeId) -> bool {
        let mut drained = drained(&self.leading);
        if self.leading.draining.is_cancelled() {
            drained.retain(|node| node != own);
        }
        self.leading.directory.keys().scan(&self.key).iter().any(|entry| drained.contains(&entry.node))
    }

    /// The node's wall clock.
    #[must_use]
    pub fn wall_clock_ms(&self) -> u64 {
        self.leading.clock.unix_ms()
    }

    /// Whether a majority of the voters grants leases to this node.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        self.leading.has_quorum()
    }

    /// Completes when a shutdown begins.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn draining(&self) {
        self.leading.draining.cancelled().await;
    }

    /// Makes a shutdown wait for `work`, for up to half of its timeout.
    pub fn delay_shutdown<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.leading.movers.track_future(work)
    }
}

pub(crate) fn set_drained(leading: &Leading, is_drained: bool) {
    // Concurrent calls must leave the key and the flag alike.
    leading.servers.is_drained.set_with(is_drained, || {
        if is_drained {
            // It fails only once the node has stopped.
            let _ = leading.directory.keys().set(DRAINED, "");
        } else {
            leading.directory.keys().remove(DRAINED);
        }
    });
}

fn drained(leading: &Leading) -> Vec<NodeId> {
    leading.directory.keys().scan(DRAINED).into_iter().map(|entry| entry.node).collect()
}

#[cfg(test)]
mod tests;
