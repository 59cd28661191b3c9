//! Finds handlers that wait for each other, by edge chasing.
//!
//! A request that a handler makes has an id. While it waits for its shard's turn, it follows the requests that the
//! running handler waits for, from shard to shard. If it comes to itself, there is a cycle. A shard names its edges only
//! while the request that led there is still unanswered, so edges that never existed together make no cycle.
//!
//! A search follows only lower ids, so exactly one request of a cycle fails: the latest. That one has not begun, because
//! a handler's requests have higher ids than the one that it handles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::Channel;
use cluster_manager::failure::internal::Doubling;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::Notify;

use crate::group::Group;
use crate::wire::{self, Edge, Purpose, RequestId};

/// A search is repeated, because the last edge of a cycle may still be on its way. The pause doubles between these.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

tokio::task_local! {
    pub(crate) static HANDLER: Handler;
}

/// The shard's handler that runs in this task.
#[derive(Clone)]
pub(crate) struct Handler {
    pub(crate) waits: Arc<Waits>,
    /// That of the request that it handles.
    pub(crate) id: Option<RequestId>,
}

impl Handler {
    pub(crate) fn next_id(&self, group: &Group) -> RequestId {
        let earliest = self.id.map_or(0, |id| id.unix_ms.saturating_add(1));
        let unique = group.requests.fetch_add(1, Ordering::Relaxed);
        RequestId { unix_ms: group.host.wall_clock_ms().max(earliest), unique }
    }
}

/// One shard's part of the wait-for graph.
#[derive(Default)]
pub(crate) struct Waits {
    incoming: Mutex<BTreeMap<RequestId, ()>>,
    outgoing: Mutex<BTreeMap<RequestId, Edge>>,
    entered: Notify,
}

/// Keeps a request in the graph.
pub(crate) struct Entry<'a, T> {
    map: &'a Mutex<BTreeMap<RequestId, T>>,
    id: RequestId,
}

impl<T> Drop for Entry<'_, T> {
    fn drop(&mut self) {
        self.map.lock().remove(&self.id);
    }
}

impl Waits {
    pub(crate) fn add_incoming(&self, id: RequestId) -> Entry<'_, ()> {
        self.incoming.lock().insert(id, ());
        self.entered.notify_one();
        Entry { map: &self.incoming, id }
    }

    pub(crate) fn add_outgoing(&self, edge: Edge) -> Entry<'_, Edge> {
        let id = edge.id;
        self.outgoing.lock().insert(id, edge);
        Entry { map: &self.outgoing, id }
    }

    /// Completes when a handler waits for this shard.
    pub(crate) async fn awaited(&self) {
        while self.incoming.lock().is_empty() {
            self.entered.notified().await;
        }
    }

    /// The requests that must end before this one can.
    pub(crate) fn ahead_of(&self, id: RequestId) -> Vec<Edge> {
        let incoming = self.incoming.lock();
        if incoming.contains_key(&id) { self.outgoing.lock().values().cloned().collect() } else { Vec::new() }
    }

    /// Completes when a request that waits here is found to close a cycle.
    pub(crate) async fn cycle(&self, group: &Group, id: RequestId) {
        let mut pause = PAUSE_MIN;
        while !leads_to(group, self.ahead_of(id), id).await {
            tokio::time::sleep(pause).await;
            pause = Doubling::new(PAUSE_MIN, PAUSE_MAX).after(pause);
        }
    }
}

async fn leads_to(group: &Group, mut edges: Vec<Edge>, id: RequestId) -> bool {
    let mut seen = BTreeSet::new();
    let mut probes = FuturesUnordered::new();
    loop {
        for edge in edges {
            if edge.id == id {
                return true;
            }
            if edge.id < id && seen.insert(edge.id) {
                probes.push(follow(group, edge));
            }
        }
        let Some(found) = probes.next().await else { return false };
        edges = found.unwrap_or_default();
    }
}

async fn follow(group: &Group, edge: Edge) -> Option<Vec<Edge>> {
    let cluster = group.cluster.upgrade()?;
    let node = edge.node.parse().ok()?;
    let purpose = Purpose::Trace { shard: edge.shard, id: edge.id };
    wire::probe(&cluster, &node, Channel(edge.channel), &purpose, group.pause_budget / 8).await.ok()
}
