//! What a node reports about itself and the others: explanations, health, metrics.

use std::time::Duration;

use cluster_pool::Peer;
use cluster_pool::internal::{Renewal, anywhere, refused_clients};
use cluster_pool::transport::LinkClass;
use cluster_pool::transport::internal::QuicInternals;
use cluster_types::{NodeId, State};
use tokio::sync::oneshot;

use super::Cluster;
use crate::config::readiness::Readiness;
use crate::driver::Command;
use crate::driver::standing::Standing;
use crate::joining::address::other_source;
use crate::problem::{ProblemKind, ProblemSlot};
use crate::report::explain::{ExplainError, Explanation, LinkReport, RECENT_MAX};
use crate::report::health::Health;
use crate::report::layers::Layers;
use crate::report::metrics::{Metrics, Sources};

/// A loop that works answers within microseconds.
const LOOP_TIMEOUT: Duration = Duration::from_secs(1);

/// # Health and diagnostics
impl Cluster {
    /// The health of this node. Answers within a second, even if the membership loop does not.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn health(&self) -> Health {
        let (reply, health) = oneshot::channel();
        let ask = async {
            self.command(Command::Health { reply }).await?;
            health.await.ok()
        };
        let answer = anywhere(std::pin::pin!(async { tokio::time::timeout(LOOP_TIMEOUT, ask).await })).await;
        let health = match answer {
            Ok(Some(health)) => health,
            Ok(None) => Health { leaving: true, ..Health::default() },
            Err(_elapsed) => Health::default(),
        };
        let health = self.complete_health(health);
        if !health.loop_answers {
            return health;
        }
        // No discovery has said yet whether there is a cluster to join.
        let unanswered = health.discoveries.iter().any(|discovery| discovery.answers == 0);
        let joining = match self.0.held.config.expect {
            Some(expected) => health.most_seen < expected,
            None => health.joining || (unanswered && health.live_others == 0),
        };
        let only_itself_at = health.only_itself_at.clone().filter(|_| self.0.held.config.expect.is_none());
        let readiness = match self.0.held.config.readiness {
            // The arbiter knows whether an isolated node is the one that serves.
            Readiness::Any if self.0.held.leading.servers.has_arbiter.is_set() => Readiness::Always,
            policy => policy,
        };
        Health { joining, only_itself_at, expected: self.0.held.config.expect, readiness, ..health }
    }

    /// Makes room for a problem of your own in this node's [health](Self::health).
    #[must_use]
    pub fn problem_slot(&self, kind: ProblemKind) -> ProblemSlot {
        self.0.problems.add(kind)
    }

    /// This node's standing: whether a majority has answered it recently. That is a guarantee only with a roster.
    ///
    /// To answer on behalf of the cluster, from a lease or a cache, first read what you will answer with, *then* call
    /// this, and answer only if the standing [is good](Standing::is_good).
    ///
    /// **With a [roster](crate::ClusterConfig::roster)** this is a lease from a majority of the voters: of two nodes in good
    /// standing, neither leaves the other out of its view, whatever is cut, restarted or joined. Only voters are ever
    /// good. After a voter was killed, the others are not good for up to the failure timeout (6.3 s in `lan`), unless they
    /// [trust the kernel](crate::ClusterConfig::trust_kernel).
    ///
    /// A member that was given no roster still gets only advice, even if others have one. On such a member, prefer a
    /// lease from [`hold`](Self::hold), which lasts while a majority of the voters renews it.
    ///
    /// **Without one** it is advice, because each node counts its majority among the members that it knows: both sides
    /// of a partition can be good if members change sides or all nodes of one side restart, once more nodes run
    /// than [`expect`](crate::ClusterConfig::expect) says. An answer counts for 4.8 s in `lan`. A node that was away
    /// or has just joined is good one failure timeout and one probe period after a majority answers. Members that fell
    /// silent count against the smaller side until they are back or [forgotten](crate::membership::Membership::forget), and newcomers there do not
    /// count for it.
    ///
    /// Without a roster, a cluster that has shrunk to half of `expect` is neither in good standing nor ready by
    /// majority. So restart its nodes with a lower number before you shrink it. A node is also not good if half of the
    /// known members had failed before it joined. Forget those members.
    ///
    /// * A node that leaves is not good.
    /// * The [epoch](Standing::Good::epoch) changes when the node was without a majority, or hears that it was declared
    ///   failed.
    /// * Time counts from when the node asked, on a clock that runs while the process is stopped or the machine is
    ///   suspended. A hypervisor that freezes that clock goes unnoticed, and so does a kernel's report that is forged.
    /// * It cannot guard a write, which may come after a pause: use [`lead`](Self::lead) and its token.
    ///
    /// Costs a few atomic loads while the standing is good. The first call makes the node ask the others often enough:
    /// call it once when the node has started.
    ///
    /// ```
    /// use cluster_manager::membership::Standing;
    /// use cluster_manager::Cluster;
    ///
    /// // A value that was cached in some epoch, if no other node can have taken over since.
    /// fn answer(cluster: &Cluster, value: u32, cached_in: u64) -> Option<u32> {
    ///     matches!(cluster.standing(), Standing::Good { epoch, .. } if epoch == cached_in).then_some(value)
    /// }
    /// ```
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.0.held.standing.read()
    }

    /// All metrics of this node, read now. [`Metrics::record`] passes them to a metrics library.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn metrics(&self) -> Metrics {
        self.metrics_with(self.health().await)
    }

    /// Explains why a member is in its state: what is known about it, from whom, since when, and what would change it.
    /// Works for this node itself, too, and for members that failed or left, until they are forgotten.
    ///
    /// # Errors
    /// No member of that name is known, or the node is shutting down.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn explain(&self, node: &NodeId) -> Result<Explanation, ExplainError> {
        let (reply, grounds) = oneshot::channel();
        self.command(Command::Explain { node: node.clone(), reply }).await.ok_or(ExplainError::ShuttingDown)?;
        let (at, grounds, link_failure) = grounds.await.map_err(|_stopped| ExplainError::ShuttingDown)?;
        let grounds = grounds.ok_or_else(|| ExplainError::Unknown { node: node.clone() })?;
        let mut recent = self.0.held.registry.recent(node);
        recent.drain(..recent.len().saturating_sub(RECENT_MAX));
        Ok(Explanation {
            own: *node == self.0.held.own.node,
            at,
            grounds,
            verdict: self.0.held.registry.last_verdict(node),
            recent,
            link_failure,
            link: self.0.held.pool.current(LinkClass::Control, node).as_ref().map(LinkReport::of),
            peer: self.0.held.peers.known(node).as_ref().map(Peer::explain),
        })
    }

    pub(super) fn metrics_with(&self, health: Health) -> Metrics {
        let members = self.0.held.registry.snapshot();
        let count = |state| (state, members.iter().filter(|member| member.state() == state).count());
        let (pool, peers) = (&self.0.held.pool, self.0.held.peers.totals());
        let mut metrics = Metrics::from_sources(Sources {
            node: self.0.held.own.node.to_string(),
            config_hash: self.0.held.config.shared_hash(),
            good_standing: self.0.held.standing.good_if_wanted(),
            health,
            states: State::ALL.map(count).to_vec(),
            events: self.0.held.registry.event_counts(),
            events_dropped: self.0.held.registry.dropped_events(),
            datagrams_dropped: pool.dropped_datagrams(),
            handshakes_refused: pool.refused_handshakes(),
            links: [LinkClass::Control, LinkClass::Data].map(|class| (class, pool.open_links(class))),
            pool: pool.stats(),
            peers: peers.all,
            peers_now: peers.now,
            breakers_open: peers.breakers_open,
            peer_events_missed: peers.events_missed,
            quorum_requests_abandoned: self.0.stragglers.abandoned(),
            router: self.0.held.peers.router().stats(),
        });
        for layer in self.0.layers.all() {
            metrics.add_group(layer.group(), layer.metrics());
        }
        metrics
    }

    /// Adds what is known without the membership loop.
    pub(super) fn complete_health(&self, mut health: Health) -> Health {
        if let Some(port) = self.0.held.ports.tcp.upgrade() {
            port.complete(&mut health);
        }
        let certificate = &self.0.held.certificate;
        let (reported, reported_severity) = self.0.problems.read();
        Health {
            reported,
            reported_severity,
            buffer_shortage: self.0.held.ports.udp.upgrade().map(|udp| udp.buffer_shortage()).unwrap_or_default(),
            discoveries: self.0.held.searches.statuses(),
            certificate_left: Some(certificate.left()),
            certificate_span: Some(certificate.span()),
            authority_warning: certificate.authority_warning(),
            other_source: other_source(self.local_addr(), self.this_node().advertised_addr(), &health.seeds_failed),
            renewal: self.0.held.renewal.as_ref().map(Renewal::status),
            tokens: certificate.tokens(),
            outdated_lists: certificate.outdated_lists(),
            unverified_list: certificate.unverified_list(),
            stalls: self.0.held.peers.router().stalls(),
            refused_clients: refused_clients(self.0.held.peers.router()),
            too_old: self.0.held.pool.too_old_peers(),
            data_links_down: self.0.held.peers.links_down(),
            keys: self.0.held.keys.status(),
            are_keys_awaited: self.0.held.keys.is_awaited(),
            shards: crate::services::shards::groups(&self.0.held.leading),
            shard_stats: self.0.held.leading.servers.stats(),
            names_led: self.0.held.leading.names_led(),
            state_set_aside: self.0.held.peer_cache.set_aside(),
            ..health
        }
    }
}

// Here, so that the reports do not depend on the handle that collects them.
impl Layers {
    /// Those of this node.
    #[must_use]
    pub fn of(cluster: &Cluster) -> &Self {
        &cluster.0.layers
    }
}
