//! What the metrics are read from.

use cluster_pool::peer::PeerMetrics;
use cluster_pool::pool::{PeerStats, PoolStats};
use cluster_pool::router::{RouterStats, StallKind};
use cluster_pool::transport::LinkClass;
use cluster_types::{EventKind, State};

use super::value::{Number, Value, by};
use crate::report::health::{DiscoveryStatus, Health};
use crate::services::leading::DurableStats;
use crate::services::shards::ShardMember;

/// The number of members with series of their own: each series costs the metrics database something.
const PEERS_MAX: usize = 64;

/// The sources of the metrics.
pub(crate) struct Sources {
    pub(crate) node: String,
    pub(crate) config_hash: u32,
    pub(crate) good_standing: Option<bool>,
    pub(crate) health: Health,
    /// Members by state.
    pub(crate) states: Vec<(State, usize)>,
    pub(crate) events: Vec<(&'static str, u64)>,
    pub(crate) events_dropped: u64,
    pub(crate) datagrams_dropped: u64,
    pub(crate) handshakes_refused: u64,
    pub(crate) links: [(LinkClass, usize); 2],
    pub(crate) pool: PoolStats,
    /// Sums over all peers, including those that are gone.
    pub(crate) peers: PeerMetrics,
    pub(crate) peers_now: usize,
    pub(crate) breakers_open: usize,
    pub(crate) peer_events_missed: u64,
    pub(crate) quorum_requests_abandoned: u64,
    pub(crate) router: RouterStats,
}

impl Sources {
    /// This node's part in each group of shards.
    pub(super) fn own_shards(&self) -> impl Iterator<Item = (&str, &ShardMember)> {
        self.health.shards.iter().filter_map(|group| Some((group.name.as_str(), group.member(&self.node)?)))
    }

    /// What only the membership loop knows; `None` while it does not answer: a counter that falls to 0 would be wrong.
    pub(super) fn of_loop(&self) -> Option<&Health> {
        self.health.loop_answers.then_some(&self.health)
    }

    /// Every series starts at 0: if a series began with its first event, that event would not count as an increase.
    pub(super) fn by_event(&self) -> Value {
        let count = |word| self.events.iter().find(|(kind, _)| *kind == word).map_or(0, |(_, count)| *count);
        by(EventKind::NAMES.iter().map(|&word| (word, count(word))))
    }

    /// For the connected members with the most traffic.
    pub(super) fn by_peer<N: Number>(&self, read: impl Fn(&PeerStats) -> N) -> Value {
        let mut connected: Vec<_> = self.pool.peers.iter().filter(|(_, peer)| peer.connected > 0).collect();
        connected.sort_by_key(|(_, peer)| std::cmp::Reverse(peer.bytes_sent + peer.bytes_received));
        by(connected.into_iter().take(PEERS_MAX).map(|(node, peer)| (node, read(peer))))
    }

    pub(super) fn by_durable<N: Number>(&self, read: impl Fn(&DurableStats) -> N) -> Value {
        by(self.health.shard_stats.iter().filter_map(|own| Some((&own.group, read(own.durable.as_ref()?)))))
    }

    pub(super) fn by_stall(&self) -> Value {
        let count = |kind| self.health.stalls.iter().filter(|stall| stall.kind == kind).count();
        by(StallKind::ALL.iter().map(|&kind| (kind.as_str(), count(kind))))
    }

    pub(super) fn by_discovery<N: Number>(&self, read: impl Fn(&DiscoveryStatus) -> N) -> Value {
        by(self.health.discoveries.iter().map(|discovery| (&discovery.what, read(discovery))))
    }
}
