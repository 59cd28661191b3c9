//! The layer that sends. It writes every datagram, fills it with the news that waits, and begins comparisons of views.

mod broadcasts;
mod corrections;
pub(super) mod pace;
mod packing;
mod queueing;
mod sending;

use cluster_types::{Instant, NodeId};

use super::shared::Shared;
use crate::broadcast::BroadcastQueue;
use crate::config::SwimConfig;
use crate::user_broadcasts::{BroadcastId, UserBroadcasts};
use corrections::Corrections;
use pace::Pace;
use queueing::vote_news;

/// Queues news, and sends datagrams.
#[derive(Debug)]
pub(super) struct Gossip<'a> {
    pub(super) shared: &'a mut Shared,
    pub(super) state: &'a mut GossipState,
}

/// The news that waits to be sent.
#[derive(Debug)]
pub(super) struct GossipState {
    queue: BroadcastQueue,
    user_broadcasts: UserBroadcasts,
    corrections: Corrections,
    pace: Pace,
}

impl GossipState {
    pub(super) fn new(now: Instant, config: &SwimConfig) -> Self {
        Self {
            queue: BroadcastQueue::default(),
            user_broadcasts: UserBroadcasts::default(),
            corrections: Corrections::default(),
            pace: Pace::new(now, config.gossip_interval),
        }
    }

    /// When the next tick is due. There are none without news.
    pub(super) fn next_deadline(&self) -> Instant {
        if self.has_news() { self.pace.next_tick() } else { Instant::END }
    }

    fn has_news(&self) -> bool {
        !self.queue.is_empty() || !self.user_broadcasts.is_empty()
    }

    /// Whether any vote against a member is queued.
    pub(super) fn has_votes(&self, subject: &NodeId) -> bool {
        self.queue.has_votes(subject)
    }

    /// How often a queued vote has been sent.
    pub(super) fn times_sent(&self, subject: &NodeId, accuser: &NodeId) -> u32 {
        self.queue.times_sent(&vote_news(subject, accuser))
    }

    /// Whether the signature of a broadcast is still of use.
    pub(super) fn lacks_proof(&self, id: &BroadcastId) -> bool {
        self.user_broadcasts.lacks_proof(id)
    }

    pub(super) const fn broadcasts_over_limit(&self) -> u64 {
        self.user_broadcasts.over_limit()
    }
}
