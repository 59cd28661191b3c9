//! Named stores on a simulated network, which a test starts, stops and changes step by step.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::health::ProblemKind;
use cluster_manager::{Cluster, ClusterBuilder, ConnectionConfig, ConnectionManager, NodeId, follow_members};
use cluster_replicas::{Change, FirstLayout, Layout, Phase, Replicas};
use cluster_testkit::TestNet;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::db::{Db, S, get, put};

pub(crate) const KEYS: Range<u64> = 0..200;
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn id(name: &str) -> NodeId {
    name.parse().unwrap()
}

/// Waits for up to two virtual minutes.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + 120 * S;
    while !holds().await {
        assert!(Instant::now() < deadline, "it never came to pass that {what}");
        sleep(S / 20).await;
    }
}

pub(crate) async fn write_all(replicas: &Replicas, version: u64) {
    for (key, outcome) in KEYS.zip(join_all(KEYS.map(|key| put(replicas, key, version))).await) {
        outcome.unwrap_or_else(|error| panic!("key {key}: {error}"));
    }
}

/// Reads all keys, each of which must have this version or fail. Returns how many have failed.
pub(crate) async fn failed_reads(replicas: &Replicas, version: u64) -> usize {
    let reads = join_all(KEYS.map(|key| get(replicas, key))).await;
    let wrong = reads.iter().flatten().filter(|found| **found != Some(version)).count();
    assert_eq!(wrong, 0, "reads that miss version {version}");
    reads.iter().filter(|read| read.is_err()).count()
}

#[derive(Default)]
struct Disk {
    db: Arc<Db>,
    /// A directory that was never used has no layout file.
    generation: u32,
}

#[derive(Default)]
pub(crate) struct Fleet {
    pub(crate) net: TestNet,
    pub(crate) nodes: BTreeMap<&'static str, Cluster>,
    disks: BTreeMap<&'static str, Disk>,
}

impl Fleet {
    /// These stores, which all know their first layout of three replicas.
    pub(crate) async fn of(stores: &[&'static str]) -> Self {
        let mut fleet = Self::default();
        for store in stores {
            fleet.start(store).await;
        }
        fleet.create(stores).await;
        fleet
    }

    pub(crate) async fn create(&self, stores: &[&'static str]) -> Layout {
        let first = FirstLayout::new(stores.iter().copied().map(id), 3);
        self.at(stores[0]).create(&first, TIMEOUT).await.unwrap();
        self.settled().await
    }

    /// Starts a member that is no store yet. Its seeds are those that are up.
    pub(crate) fn join(&mut self, name: &'static str, build: impl FnOnce(ClusterBuilder) -> ClusterBuilder) -> Cluster {
        let seeds = Vec::from_iter(self.nodes.keys().copied());
        let cluster = self.net.start(name, |builder| build(builder.state("state.json").seeds(seeds))).unwrap();
        self.nodes.insert(name, cluster.clone());
        cluster
    }

    pub(crate) async fn start(&mut self, name: &'static str) {
        self.start_with(name, |builder| builder).await;
    }

    pub(crate) async fn start_with(
        &mut self,
        name: &'static str,
        build: impl FnOnce(ClusterBuilder) -> ClusterBuilder,
    ) {
        let cluster = self.join(name, build);
        self.db(name).serve(&cluster, &self.directory(name)).await.unwrap();
    }

    pub(crate) fn db(&mut self, name: &'static str) -> Arc<Db> {
        Arc::clone(&self.disks.entry(name).or_default().db)
    }

    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        format!("data-{}", self.disks.get(name).map_or(0, |disk| disk.generation)).into()
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.net.kill(name);
        self.nodes.remove(name);
    }

    pub(crate) fn remove_layout_file(&mut self, name: &'static str) {
        self.disks.entry(name).or_default().generation += 1;
    }

    /// The store comes back with an empty disk.
    pub(crate) async fn wipe(&mut self, name: &'static str) {
        self.kill(name);
        self.remove_layout_file(name);
        self.db(name).entries.lock().clear();
        self.start(name).await;
        self.connected().await;
    }

    pub(crate) fn at(&self, name: &str) -> Replicas {
        Replicas::new(&self.nodes[name])
    }

    pub(crate) async fn connect(&self, through: &str) -> ConnectionManager {
        let client = self.net.client("client", ConnectionConfig::new([format!("{through}:7946")])).await.unwrap();
        follow_members(&client, |_| true).await.unwrap();
        client
    }

    /// Waits until each node that is up takes exactly the processes that are up for live.
    pub(crate) async fn connected(&self) {
        let up = BTreeSet::from_iter(self.nodes.values().map(Cluster::life));
        let agrees = |node: &Cluster| BTreeSet::from_iter(node.live_members().iter().map(|member| member.life)) == up;
        until("all nodes know who is up", async || self.nodes.values().all(agrees)).await;
    }

    /// Waits until all that are up have the same stable layout, and have finished deleting.
    pub(crate) async fn settled(&self) -> Layout {
        self.connected().await;
        let all = Vec::from_iter(self.nodes.values().map(Replicas::new));
        let is_settled = async || {
            let status = all[0].status(S).await.unwrap();
            let Some(layout) = status.layout.filter(|layout| layout.phase() == Phase::Stable) else { return false };
            let mut stores = self.nodes.keys().filter(|name| self.disks.contains_key(*name));
            let is_done = |name: &&str| {
                let mut announced = status.stores.iter().filter(|store| store.name.as_str() == *name && store.is_up);
                announced.any(|store| store.version == layout.version() && !store.is_deleting)
            };
            stores.all(is_done) && all.iter().all(|replicas| replicas.layout().as_ref() == Some(&layout))
        };
        until("the layout has settled", is_settled).await;
        all[0].layout().unwrap()
    }

    pub(crate) async fn begin(&self, at: &str, change: Change) -> Layout {
        let operator = self.at(at);
        operator.apply(&operator.plan(&change, TIMEOUT).await.unwrap(), TIMEOUT).await.unwrap()
    }

    pub(crate) async fn change(&self, at: &str, change: Change) -> Layout {
        let begun = self.begin(at, change).await;
        let settled = self.settled().await;
        assert_eq!(Some(settled.ring()), begun.next_ring());
        settled
    }

    pub(crate) fn keys_of(&mut self, name: &'static str) -> Vec<u64> {
        self.db(name).snapshot().into_iter().map(|put| put.key).collect()
    }

    pub(crate) async fn problems(&self, at: &str, kind: ProblemKind) -> Vec<String> {
        let all = self.nodes[at].health().await.diagnose();
        all.into_iter().filter(|problem| problem.kind == kind).map(|problem| problem.text).collect()
    }

    pub(crate) async fn until_problem(&self, at: &str, kind: ProblemKind, words: &str) {
        let is_listed = async || self.problems(at, kind).await.iter().any(|text| text.contains(words));
        until(&format!("{at} lists {kind} with {words:?}"), is_listed).await;
    }
}
