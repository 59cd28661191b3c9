//! The state that the arbiter's loops and a node's groups share. A node has one context for each handle of a store.
//!
//! A *row* is a process's entry in the store's membership table. A *term* is this node's ownership of one shard under
//! one fencing token.
//!
//! All mutable state is behind one mutex, which is never held across an await. A change that the store should hear of
//! goes through `update`, which wakes the heartbeat loop.
//!
//! The *arbiter* is the store in its role of granting shards. A *heartbeat* is the call that renews the row and its
//! terms, and a *server* is a process that was admitted to own shards.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, MutexGuard};

use cluster_manager::internal::shards::{ArbiterHost, Session};
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Cluster, NodeId, WeakCluster};
use cluster_sites::planted;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::allowlist::Allowlist;
use super::description::Description;
use super::health::HealthReport;
use super::paths::Suspicion;
use super::registration::{Registration, Seed};
use super::startup::Startup;
use super::timing::Timing;
use crate::encoding::format::millis;
use crate::readiness::UsableStores;

pub(crate) struct ArbiterContext {
    pub(super) cluster: WeakCluster,
    pub(super) node: NodeId,
    /// Makes sessions, and tells when the node has stopped.
    pub(super) host: ArbiterHost,
    pub(super) timing: Timing,
    /// Whether the loops have been spawned.
    pub(super) has_started: AtomicBool,
    state: Mutex<State>,
    /// Wakes the heartbeat loop.
    pub(super) has_work: Notify,
    /// Wakes the loop that probes.
    pub(super) has_suspects: Notify,
    /// Wakes the loop that joins.
    pub(super) has_seeds: Notify,
    /// Wakes the loop that asks to be dialled.
    pub(super) has_diallers: Notify,
}

pub(super) struct State {
    /// The state machine of this process's row, with what it knows of the other rows.
    pub(super) registration: Registration,
    /// Renews and ends all terms of the present row together.
    pub(super) session: Arc<Session>,
    /// The groups by their ids in the store.
    pub(super) groups: BTreeMap<u32, GroupStatus>,
    /// The members to which a link has failed.
    pub(super) suspects: BTreeMap<NodeId, Suspicion>,
    /// The addresses through which this node should join.
    pub(super) seeds: Vec<Seed>,
    /// The servers that this node should ask to dial it.
    pub(super) diallers: Vec<NodeId>,
    /// Why the last attempt to join has failed.
    pub(super) join_failure: Option<String>,
    /// Why the last heartbeat has failed.
    pub(super) store_failure: Option<String>,
    pub(super) health: HealthReport,
}

/// What a group was last told.
pub(super) struct GroupStatus {
    pub(super) name: String,
    /// Why this node may not serve the group.
    pub(super) refusal: Option<String>,
    /// The members that are known to use this database, and not a copy of it.
    pub(super) allowlist: Allowlist,
    /// The members that may get the group's shards and requests. `None` would allow all.
    pub(super) servers: Option<BTreeSet<NodeId>>,
    /// Wakes the group's server.
    pub(super) changed: Arc<Notify>,
}

impl State {
    /// Tells each group its servers. Call this whenever the rows have changed, or a name may have a new process.
    pub(super) fn update_servers(&mut self, cluster: &Cluster) {
        let members = cluster.members();
        let are_terms_valid = self.session.is_valid();
        for (id, group) in &mut self.groups {
            group.allowlist.update(self.registration.servers(*id), &members);
            // Without current rows, this node learns of new servers from the gossip of those that it trusts.
            if !are_terms_valid || self.store_failure.is_some() {
                group.allowlist.add_vouched();
            }
            let allows_all = !are_terms_valid && planted!(TrustsStrangers);
            let servers = (!allows_all).then(|| group.allowlist.servers(&members, are_terms_valid));
            if std::mem::replace(&mut group.servers, servers) != group.servers {
                group.changed.notify_one();
            }
        }
    }
}

impl ArbiterContext {
    pub(crate) fn new(
        cluster: &Cluster,
        host: ArbiterHost,
        handle: u32,
        startup: Startup,
        usable_stores: Arc<UsableStores>,
    ) -> Self {
        let timing = Timing { budget: cluster.config().swim.budget.total() };
        let also_at = cluster.member(cluster.node().as_str()).and_then(|own| own.also_at);
        let description = Description {
            name: cluster.node().to_string(),
            life: cluster.life().get(),
            handle,
            addresses: [cluster.this_node().advertised_addr()]
                .iter()
                .chain(&also_at)
                .map(ToString::to_string)
                .collect(),
            socket: startup.socket(cluster.local_addr()),
            dials_back: true,
            cluster: cluster.this_node().cluster_name().to_string(),
            pause_budget_ms: millis(timing.budget),
            spares_last_servers: true,
            ..Description::default()
        };
        let state = State {
            registration: Registration::new(Instant::now(), description, timing, startup),
            session: Arc::new(host.session()),
            groups: BTreeMap::new(),
            suspects: BTreeMap::new(),
            seeds: Vec::new(),
            diallers: Vec::new(),
            join_failure: None,
            store_failure: None,
            health: HealthReport::new(cluster, timing, usable_stores),
        };
        Self {
            cluster: cluster.downgrade(),
            node: cluster.node().clone(),
            host,
            timing,
            has_started: AtomicBool::new(false),
            state: Mutex::new(state),
            has_work: Notify::new(),
            has_suspects: Notify::new(),
            has_seeds: Notify::new(),
            has_diallers: Notify::new(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Makes a change that the next heartbeat should follow.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.has_work.notify_one();
        result
    }
}

impl fmt::Debug for ArbiterContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ArbiterContext").field("node", &self.node).finish_non_exhaustive()
    }
}
