//! Opens a group in its store, and then serves it. A node that may wait for its store does that in the background.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::in_words;
use cluster_manager::{Cluster, ProblemKind, ProblemSlot, Severity, WeakCluster};
use cluster_shards::Shards;
use tokio::time::{Instant, sleep};

use super::calls::{TIMEOUT, bounded};
use super::database::Database;
use super::poller::Poller;
use crate::entity::Entity;
use crate::error::DurableError;
use crate::settings::Settings;
use crate::store::{Group, Store, StoreError, StoreErrorKind};
use crate::wire::Call;

const AWAITED: ProblemKind = ProblemKind::new("durable_store_awaited");

/// The pause between two attempts doubles up to the second while a node waits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Opening<E> {
    pub(crate) shards: Shards<Call<E>>,
    pub(crate) name: Arc<str>,
    pub(crate) count: u32,
    pub(crate) entity: E,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) settings: Settings,
}

impl<E: Entity> Opening<E> {
    pub(crate) async fn serve(self, cluster: &Cluster) -> Result<(), DurableError> {
        let life = cluster.life().get();
        let give_up = Instant::now() + TIMEOUT;
        loop {
            let error = match self.open(life).await {
                Ok(group) => return self.start(cluster, group),
                Err(error) => error,
            };
            let is_transient = StoreError::find(&error).is_none_or(|cause| cause.kind().is_transient());
            if self.settings.waits_for_store && is_transient {
                self.wait_in_background(cluster, &error);
                return Ok(());
            }
            if Instant::now() >= give_up {
                return Err(DurableError::Store(error));
            }
            sleep(PAUSE_MIN).await;
        }
    }

    async fn open(&self, life: u64) -> io::Result<Group> {
        bounded(self.store.open(&self.name, self.count, life)).await
    }

    fn start(self, cluster: &Cluster, group: Group) -> Result<(), DurableError> {
        let Self { shards, name, count, entity, store, settings } = self;
        if group.shards != count {
            let text = format!(
                "it has the group {name:?} with {0} shards, not {count}, and that cannot change: give {0}",
                group.shards
            );
            return Err(DurableError::Store(StoreErrorKind::Invalid.with(text).into()));
        }
        if group.origin == cluster.life().get() {
            // Loud, because on an old cluster it means a wrong URL.
            tracing::warn!(node = %cluster.node(), group = &*name, shards = count, "created an empty group in the store");
        }
        let poller = Poller::of(cluster, &store);
        let database = Database::new(cluster, poller.timekeeper(), &name, group, settings.bug);
        Ok(super::start(cluster, &shards, entity, (database, poller), settings)?)
    }

    fn wait_in_background(self, cluster: &Cluster, error: &io::Error) {
        let mut notice =
            Notice { slot: cluster.problem_slot(AWAITED), group: Arc::clone(&self.name), logged: String::new() };
        notice.show(error);
        let host = cluster.shard_host(&self.name).expect("the shards have checked the name");
        let waiting = self.wait(cluster.downgrade(), cluster.life().get(), notice);
        cluster.spawner().spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = host.draining() => {}
                () = waiting => {}
            }
        }));
    }

    async fn wait(self, cluster: WeakCluster, life: u64, mut notice: Notice) {
        let mut pause = PAUSE_MIN;
        let group = loop {
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            match self.open(life).await {
                Ok(group) => break group,
                Err(_) if cluster.upgrade().is_none() => return,
                Err(error) => notice.show(&error),
            }
        };
        let Some(Err(error)) = cluster.upgrade().map(|cluster| self.start(&cluster, group)) else { return };
        // No caller is left to tell, so the node stays unready.
        notice.show(&error);
        while cluster.upgrade().is_some() {
            sleep(PAUSE_MAX).await;
        }
    }
}

/// Keeps the node unready for as long as it lives.
struct Notice {
    slot: ProblemSlot,
    group: Arc<str>,
    logged: String,
}

impl Notice {
    fn show(&mut self, error: &dyn std::error::Error) {
        let problem = in_words(error);
        self.slot.set(Severity::Unready, format!("the group {:?} waits for its store: {problem}", self.group));
        if problem != self.logged {
            tracing::warn!(group = &*self.group, problem, "durable state waits for its store");
            self.logged = problem;
        }
    }
}
