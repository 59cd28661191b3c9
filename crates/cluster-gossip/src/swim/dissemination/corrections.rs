//! Answers to outdated news, by the peer that sent it and the member that it was about.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::{Instant, NodeId};

use crate::wire::Update;

/// Two members that both insist would otherwise correct each other as fast as the network allows.
const CORRECTED_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Corrections {
    due: BTreeSet<(NodeId, NodeId)>,
    /// When each was last sent.
    sent: BTreeMap<(NodeId, NodeId), Instant>,
}

impl Corrections {
    /// A peer is to be told what this node knows about a member.
    pub(crate) fn schedule(&mut self, to: &NodeId, about: &NodeId) {
        self.due.insert((to.clone(), about.clone()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// What to send to each peer now. `update_for` is given a peer and a member.
    pub(crate) fn take(
        &mut self,
        now: Instant,
        update_for: impl Fn(&NodeId, &NodeId) -> Option<Update>,
    ) -> BTreeMap<NodeId, Vec<Update>> {
        let mut updates: BTreeMap<NodeId, Vec<Update>> = BTreeMap::new();
        self.sent.retain(|_, at| now.since(*at) < CORRECTED_EVERY);
        for due in std::mem::take(&mut self.due) {
            if !self.sent.contains_key(&due)
                && let Some(update) = update_for(&due.0, &due.1)
            {
                updates.entry(due.0.clone()).or_default().push(update);
                self.sent.insert(due, now);
            }
        }
        updates
    }
}
