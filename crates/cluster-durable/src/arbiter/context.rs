//! What the arbiter's loops and the groups of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};

use cluster_manager::shards::{ArbiterHost, Session};
use cluster_manager::{Cluster, NodeId, WeakCluster};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::description::Description;
use super::health::HealthReport;
use super::registration::Registration;
use super::timing::Timing;
use crate::encoding::format::millis;
use crate::sync::lock;

pub(crate) struct ArbiterContext {
    pub(super) cluster: WeakCluster,
    pub(super) node: NodeId,
    pub(super) host: ArbiterHost,
    pub(super) timing: Timing,
    pub(super) has_started: AtomicBool,
    state: Mutex<State>,
    /// Each wakes one loop.
    pub(super) has_work: Notify,
    pub(super) has_doubts: Notify,
    pub(super) has_seeds: Notify,
}

pub(super) struct State {
    /// It answers a claim with the session and the token of the term.
    pub(super) registration: Registration<(Arc<Session>, u64)>,
    /// The terms of the present row.
    pub(super) session: Arc<Session>,
    /// By their ids.
    pub(super) groups: BTreeMap<u32, GroupStatus>,
    pub(super) doubts: Doubts,
    pub(super) seeds: Vec<SocketAddr>,
    /// Why the last attempt to join has failed.
    pub(super) join_failure: Option<String>,
    /// Why the last heartbeat has.
    pub(super) store_failure: Option<String>,
    pub(super) health: HealthReport,
}

/// The members to which a link has failed.
pub(super) type Doubts = BTreeMap<NodeId, Doubt>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    Raised,
    /// A probe has failed too.
    Confirmed,
}

/// What a group was last told.
pub(super) struct GroupStatus {
    pub(super) name: String,
    /// Why this node may not serve it.
    pub(super) refusal: Option<String>,
    pub(super) servers: Option<BTreeSet<NodeId>>,
    pub(super) changed: Arc<Notify>,
}

impl ArbiterContext {
    pub(crate) fn new(cluster: &Cluster, host: ArbiterHost, handle: u32) -> Self {
        let timing = Timing { budget: cluster.config().swim.budget.total() };
        let second = cluster.member(cluster.node().as_str()).and_then(|own| own.also_at);
        let description = Description {
            name: cluster.node().to_string(),
            life: cluster.life().get(),
            handle,
            addresses: [cluster.advertised_addr()].iter().chain(&second).map(ToString::to_string).collect(),
            cluster: cluster.cluster_name().to_string(),
            pause_budget_ms: millis(timing.budget),
            ..Description::default()
        };
        let state = State {
            registration: Registration::new(Instant::now(), description, timing),
            session: Arc::new(host.session()),
            groups: BTreeMap::new(),
            doubts: Doubts::new(),
            seeds: Vec::new(),
            join_failure: None,
            store_failure: None,
            health: HealthReport::new(cluster, timing),
        };
        Self {
            cluster: cluster.downgrade(),
            node: cluster.node().clone(),
            host,
            timing,
            has_started: AtomicBool::new(false),
            state: Mutex::new(state),
            has_work: Notify::new(),
            has_doubts: Notify::new(),
            has_seeds: Notify::new(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Makes a change that the next heartbeat should follow.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.has_work.notify_one();
        result
    }
}
