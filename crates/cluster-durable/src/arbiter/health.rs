//! Words the problems of a node whose shards the store grants as their *arbiter*, and shows them in health and the log.
//!
//! A *row* is a process's entry in the store's membership table. A *term* is this node's ownership of one shard under
//! one fencing token.
//!
//! An *obstacle* keeps this node from serving, and by default makes it unready. Two problems are only warnings: an
//! *outsider* has a row but cannot reach this node, and a *stranger* is a member that serves without a row. Users' alerts
//! name the kinds, which `docs/reference/problems.md` lists, so they must stay.
//!
//! `Registration::obstacle` finds an obstacle, and the heartbeat loop passes it here. A `ProblemSlot` shows one problem
//! in health until it is cleared or dropped.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::ClusterInternals;
use cluster_manager::{Cluster, MemberInfo, NodeId, WeakCluster};
use tokio::time::Instant;

use super::description::Description;
use super::peers::Peer;
use super::registration::Obstacle;
use super::timing::Timing;
use crate::caller::affinity::OTHER_DATABASE;
use crate::readiness::{StoreReadiness, UsableStore, UsableStores};
use crate::store::Arbiter;

const AWAITED: ProblemKind = ProblemKind::new("durable_store_awaited");
const STORE_LOST: ProblemKind = ProblemKind::new("durable_store_lost");
const APART: ProblemKind = ProblemKind::new("durable_nodes_apart");
const GROUP_SHARED: ProblemKind = ProblemKind::new("durable_group_shared");
const OTHER_ARBITER: ProblemKind = ProblemKind::new("durable_other_arbiter");

/// Why this node does not serve, as the operator reads it.
pub(super) struct Cause {
    kind: ProblemKind,
    pub(super) text: String,
}

/// Says why the terms have expired. If no heartbeat has failed, none was sent in time.
pub(super) fn why_silent(failure: Option<&str>) -> String {
    let failure = failure.unwrap_or("the process was paused");
    format!("the store has not renewed this node's terms, so it serves no shard of that store's groups: {failure}")
}

fn name_and_address(description: &Description) -> String {
    format!("{} at {}", description.name, description.addresses.first().map_or("no address", String::as_str))
}

fn how_to_connect(description: &Description) -> String {
    let port = description.seeds().next().map_or(0, |address| address.port());
    format!("let the nodes reach each other on UDP and TCP port {port}, and check the addresses that they advertise")
}

/// A row does not show its process's version, but a link's hello does.
fn first_too_old<'a>(servers: &[&'a Peer], cluster: &Cluster) -> Option<&'a Description> {
    let too_old = cluster.too_old_nodes();
    let mut described = servers.iter().map(|server| &server.description);
    described.find(|server| too_old.iter().any(|node| node.as_str() == server.name))
}

impl Cause {
    pub(super) fn starting(group: &str) -> Self {
        Self { kind: AWAITED, text: format!("the store has not admitted this node to the group {group:?} yet") }
    }

    pub(super) fn silent(failure: Option<&str>) -> Self {
        Self { kind: STORE_LOST, text: why_silent(failure) }
    }

    pub(super) fn of(obstacle: &Obstacle<'_>, group: &str, join_failure: Option<&str>, cluster: &Cluster) -> Self {
        let (kind, text) = match obstacle {
            Obstacle::Starting => return Self::starting(group),
            Obstacle::Orphaned(peer) => {
                let server = name_and_address(peer);
                (AWAITED, format!("this node waits until the heartbeat of {server} has stood still for long enough"))
            }
            Obstacle::Apart(servers) if let Some(server) = first_too_old(servers, cluster) => (
                APART,
                format!(
                    "this node stays out, because {} runs a version older than 0.9.0: upgrade all nodes to 0.9.0 first",
                    name_and_address(server)
                ),
            ),
            Obstacle::Apart(servers) => {
                let more = if servers.len() > 1 { format!(" and {} more", servers.len() - 1) } else { String::new() };
                let unreached = name_and_address(&servers[0].description) + &more;
                let failure = join_failure.map(|failure| format!("; {failure}")).unwrap_or_default();
                let advice = how_to_connect(&servers[0].description) + &failure;
                let holder = &servers[0].description.name;
                let text = format!(
                    "this node stays out, because it reaches the store but not {unreached}: {advice}; if {holder} should not \
                     hold the shards, stop it or cut it off from the database, and set CLUSTER_ADVERTISE to the replicas' network"
                );
                (APART, text)
            }
            Obstacle::Undialable(own) => {
                let place = name_and_address(own);
                (
                    APART,
                    format!("this node stays out, because the servers cannot dial {place}: {}", how_to_connect(own)),
                )
            }
            Obstacle::OtherCluster(peer) => (
                GROUP_SHARED,
                format!(
                    "this node stays out of the group {group:?}, because {} has another token or cluster name, and was there \
                     first: give this cluster a database or a `schema` of its own, or stop that one and restart this node",
                    name_and_address(peer)
                ),
            ),
            Obstacle::Voters => (
                OTHER_ARBITER,
                format!(
                    "this node stays out of the group {group:?}, because voters are its arbiter: see \"Changing the arbiter\" \
                     in docs/operations/durable-services.md"
                ),
            ),
        };
        Self { kind, text }
    }
}

pub(super) struct HealthReport {
    cluster: WeakCluster,
    node: NodeId,
    /// An obstacle is logged only once it has lasted this long, because every start meets some for a moment.
    log_after: Duration,
    obstacle: Option<ShownObstacle>,
    /// The highest that any group of this store gives to an obstacle.
    severity: Severity,
    usable_stores: Arc<UsableStores>,
    /// Counts this store while it has no obstacle.
    usable: Option<UsableStore>,
    outsider: ProblemSlot,
    stranger: ProblemSlot,
    /// The last text about a stranger that the log has got.
    logged_stranger: String,
}

struct ShownObstacle {
    kind: ProblemKind,
    slot: ProblemSlot,
    since: Instant,
    /// The text that the log has got last.
    logged: Option<String>,
}

impl HealthReport {
    pub(super) fn new(cluster: &Cluster, timing: Timing, usable_stores: Arc<UsableStores>) -> Self {
        Self {
            cluster: cluster.downgrade(),
            node: cluster.node().clone(),
            log_after: timing.interval(),
            obstacle: None,
            severity: Severity::Warning,
            usable_stores,
            usable: None,
            outsider: cluster.problem_slot(APART),
            stranger: cluster.problem_slot(OTHER_DATABASE),
            logged_stranger: String::new(),
        }
    }

    pub(super) fn add_group(&mut self, readiness: StoreReadiness) {
        self.severity = self.severity.max(readiness.severity());
    }

    /// Shows the cause for as long as there is one.
    pub(super) fn show_obstacle(&mut self, cause: Option<Cause>) {
        self.usable =
            cause.is_none().then(|| self.usable.take().unwrap_or_else(|| self.usable_stores.add(Arbiter::Store)));
        let Some((Cause { kind, text }, cluster)) = cause.zip(self.cluster.upgrade()) else {
            if self.obstacle.take().is_some_and(|shown| shown.logged.is_some()) {
                // The default filter lets this target through.
                tracing::info!(target: "cluster::node", node = %self.node, "the store now admits this node");
            }
            return;
        };
        // The former problem is dropped last, so that no probe finds the node ready in between.
        let _former = self.obstacle.take_if(|shown| shown.kind != kind);
        let new = || ShownObstacle { kind, slot: cluster.problem_slot(kind), since: Instant::now(), logged: None };
        let shown = self.obstacle.get_or_insert_with(new);
        shown.slot.set(self.severity, &*text);
        if shown.since.elapsed() >= self.log_after && shown.logged.as_ref() != Some(&text) {
            tracing::warn!(node = %self.node, kind = kind.as_str(), problem = text, "this node serves no durable state");
            shown.logged = Some(text);
        }
    }

    /// Warns on an outsider's behalf. An outsider is no member here, so no tool would find its own health.
    pub(super) fn show_outsider(&self, outsider: Option<&Description>, own: &Description) {
        let Some(outsider) = outsider else { return self.outsider.clear() };
        let outsider = name_and_address(outsider);
        let advice = how_to_connect(own);
        let text = format!("{outsider} stays out, because it reaches the store but not this node: {advice}");
        self.outsider.set(Severity::Warning, text);
    }

    /// Warns of a member that serves the named group from another database.
    pub(super) fn show_stranger(&mut self, stranger: Option<(MemberInfo, &str)>) {
        let Some((MemberInfo { node, addr, .. }, group)) = stranger else {
            self.logged_stranger.clear();
            return self.stranger.clear();
        };
        let text = format!(
            "{node} at {addr} serves the group {group:?} but has no heartbeat in this node's database, so this node passes \
             it no requests: if either uses a copy of the database, stop it, and give it a token of its own"
        );
        self.stranger.set(Severity::Warning, &*text);
        if text != self.logged_stranger {
            tracing::warn!(node = %self.node, problem = text, "a member may use another database");
            self.logged_stranger = text;
        }
    }
}
