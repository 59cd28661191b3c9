//! Finds out through the store whether a running process has a replica's default name, before its node starts.
//!
//! A node cannot change its name, and replicas that start together have no rows yet. So each first writes a row that
//! only *reserves* the name, and the older reservation wins. The node's first heartbeat deletes it.
//!
//! A *rival* is another row with the name. Its process runs if its *beat* rises, and is taken to have ended once it has
//! missed three heartbeats. A wrong outcome is safe, because membership still refuses a second process of one name.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::{fs, io};

use cluster_admin::internal::DefaultName;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Cluster, NodeId};
use tokio::time::{Instant, sleep, timeout};

use super::description::Description;
use super::peers::ANY_BEAT;
use super::startup::Startup;
use super::timing::Timing;
use crate::store::calls::bounded;
use crate::store::{Heartbeat, NodeRow, Ruling, Store};

/// A program that serves no group through the store gives its reservation up after this many failure timeouts.
const BUDGETS_TO_SERVE: u32 = 10;

pub(crate) struct Reservation {
    store: Arc<dyn Store>,
    default: DefaultName,
    timing: Timing,
    id: u64,
    /// The last beat that was sent, or 0.
    beat: u64,
}

impl Reservation {
    pub(crate) fn new(store: Arc<dyn Store>, default: DefaultName) -> Self {
        let timing = Timing { budget: default.pause_budget };
        // The id has 63 bits, because SQL's integers are signed.
        Self { store, default, timing, id: random() >> 1, beat: 0 }
    }

    /// Another name, if the default one is taken. The first failed call ends the search, so a silent store holds up
    /// the start for the timeout of one call.
    pub(crate) async fn other_name(&mut self, startup: &mut Startup) -> Option<NodeId> {
        startup.reservation = Some(self.id);
        let is_taken = self.is_taken(startup).await.unwrap_or_else(|error| {
            tracing::debug!(
                problem = display_chain(&error),
                "the store does not tell whether this host's name is taken"
            );
            false
        });
        let name = self.default.with_suffix(self.id as u32).filter(|_| is_taken)?;
        tracing::info!(target: "cluster::node", "another replica has the name {}, so this one is {name}", self.default.name);
        Some(name)
    }

    async fn is_taken(&mut self, startup: &mut Startup) -> io::Result<bool> {
        let own = Description {
            name: self.default.name.to_string(),
            cluster: self.default.cluster.clone(),
            tokens: self.default.tokens.clone(),
            socket: startup.socket(self.default.bind),
            ..Description::default()
        };
        // This fails where there is no store, which a heartbeat would create.
        bounded(self.store.expects_group("")).await?;
        let body = Description { reserved_for: Some(Box::new(own.clone())), ..Description::default() }.encode();
        let create = Heartbeat { is_new: true, name: own.name.clone(), body: Some(body), ..Heartbeat::default() };
        let mut rivals = rivals_in(&self.send(create).await?, self.id, &own);
        let late_at = Instant::now() + self.timing.late();
        while !rivals.is_empty() && Instant::now() < late_at {
            sleep(self.timing.short_interval()).await;
            let latest = rivals_in(&self.send(Heartbeat::default()).await?, self.id, &own);
            if latest.iter().any(|(id, beat)| rivals.get(id) != Some(beat)) {
                return Ok(true);
            }
            rivals = latest;
        }
        startup.late = rivals;
        Ok(false)
    }

    /// Renews the reservation until the node's own row has replaced it, since a program may take long to serve.
    pub(crate) fn keep(mut self, cluster: &Cluster) {
        if self.beat == 0 {
            return;
        }
        let stopping = cluster.stopping();
        cluster.spawner().spawn(Box::pin(async move {
            let renewing = timeout(BUDGETS_TO_SERVE * self.timing.budget, self.renew_until_deleted());
            let is_deleted = matches!(stopping.run_until_cancelled(renewing).await, Some(Ok(())));
            if !is_deleted {
                self.release().await;
            }
        }));
    }

    async fn renew_until_deleted(&mut self) {
        loop {
            sleep(self.timing.interval()).await;
            if self.send(Heartbeat::default()).await.is_ok_and(|ruling| ruling.previous.is_none()) {
                return;
            }
        }
    }

    pub(crate) async fn release(mut self) {
        if self.beat > 0 {
            // If the row stays, the next server evicts it.
            let _ = self.send(Heartbeat { evicted: [(self.id, ANY_BEAT)].into(), ..Heartbeat::default() }).await;
        }
    }

    async fn send(&mut self, heartbeat: Heartbeat) -> io::Result<Ruling> {
        self.beat += 1;
        bounded(self.store.arbitrate(&Heartbeat { id: self.id, beat: self.beat, ..heartbeat })).await
    }
}

/// The beats of the rivals, by their ids.
fn rivals_in(ruling: &Ruling, own_id: u64, own: &Description) -> BTreeMap<u64, u64> {
    let Some(rows) = &ruling.rows else { return BTreeMap::new() };
    let own_since = rows.get(&own_id).map_or(0, |row| row.since);
    let is_rival = |row: &NodeRow| {
        let described = Description::decode(&row.body);
        let comes_first = described.reserved_for.is_none() || row.since < own_since;
        let other = described.reserved_for.as_deref().unwrap_or(&described);
        // For the same socket, binding it tells at once whether that process runs.
        comes_first && other.name == own.name && other.is_same_cluster(own) && !other.has_same_socket(own)
    };
    ruling.beats.iter().filter(|(id, _)| rows.get(id).is_some_and(is_rival)).map(|(id, beat)| (*id, *beat)).collect()
}

impl Startup {
    /// Where the system does not identify its network stack, no two processes are taken to share one.
    pub(crate) fn on_this_machine() -> Self {
        Self { network_stack: network_stack().unwrap_or_else(|_unknown| random()), ..Self::default() }
    }
}

fn network_stack() -> io::Result<u64> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let namespace = fs::read_link("/proc/self/ns/net")?;
    let hash = blake3::hash(format!("{boot} {}", namespace.display()).as_bytes());
    Ok(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
}

/// Containers share their process ids, so those would not do.
fn random() -> u64 {
    RandomState::new().hash_one(0)
}
