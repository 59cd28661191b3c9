//! Opens a group in its store, and then serves it. A node that may wait for its store does that in the background.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::in_words;
use cluster_manager::{Cluster, ProblemKind, ProblemSlot, Severity, WeakCluster};
use cluster_shards::Shards;
use tokio::time::{Instant, sleep};

use crate::arbiter;
use crate::caller::address::Address;
use crate::entity::Entity;
use crate::error::DurableError;
use crate::owner::database::Database;
use crate::owner::messages::poller::Poller;
use crate::settings::Settings;
use crate::store::calls::{TIMEOUT, bounded};
use crate::store::{Arbiter, Group, Store, StoreError, StoreErrorKind};
use crate::wire::Call;

/// Users' log filters name this target, so it does not follow the module's path.
const LOG_TARGET: &str = "cluster_durable::owner::opening";

const AWAITED: ProblemKind = ProblemKind::new("durable_store_awaited");
const OUTDATED: ProblemKind = ProblemKind::new("durable_program_outdated");

/// The pause between two attempts doubles up to the second while a node waits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Opening<E> {
    pub(crate) shards: Shards<Call<E>>,
    pub(crate) address: Arc<Address>,
    pub(crate) entity: E,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) settings: Settings,
}

/// A group as its store has it.
#[derive(Debug, Clone, Copy)]
struct Opened {
    group: Group,
    /// `None` if the store records none.
    version: Option<u32>,
}

impl<E: Entity> Opening<E> {
    pub(crate) async fn serve(self, cluster: &Cluster) -> Result<(), DurableError> {
        let life = cluster.life().get();
        let give_up = Instant::now() + TIMEOUT;
        let mut notice = Notice::new(cluster, &self.address.name);
        loop {
            let error = match self.open(life).await {
                Ok(opened) => {
                    let Some(later) = Self::later_version(opened) else { return self.start(cluster, opened) };
                    return self.go_on_outdated(cluster, opened, later, notice);
                }
                Err(error) => error,
            };
            let is_transient = StoreError::find(&error).is_none_or(|cause| cause.kind().is_transient());
            if self.settings.waits_for_store && is_transient {
                notice.show(&error);
                self.wait_in_background(cluster, notice);
                return Ok(());
            }
            if Instant::now() >= give_up {
                return Err(DurableError::Store(error));
            }
            sleep(PAUSE_MIN).await;
        }
    }

    async fn open(&self, life: u64) -> io::Result<Opened> {
        let Address { name, count, .. } = &*self.address;
        let group = bounded(self.store.open(name, *count, life)).await?;
        let version = match bounded(self.store.find(name)).await {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => None,
            found => Some(found?.ok_or_else(|| io::Error::other("it does not find a group that it has opened"))?.1),
        };
        if self.settings.arbiter == Some(Arbiter::Store) {
            bounded(arbiter::check(&*self.store)).await?;
        }
        Ok(Opened { group, version })
    }

    /// The group's version, if this program cannot read it. No store records version 1.
    fn later_version(opened: Opened) -> Option<u32> {
        opened.version.filter(|version| *version > E::VERSION.max(1))
    }

    /// A node that may not wait is ready and serves the keys that it can read, as one of 0.5.0 does.
    fn go_on_outdated(
        self,
        cluster: &Cluster,
        opened: Opened,
        later: u32,
        mut notice: Notice,
    ) -> Result<(), DurableError> {
        if self.settings.waits_for_store {
            notice.show_outdated(Severity::Unready, later, E::VERSION);
            self.wait_in_background(cluster, notice);
            return Ok(());
        }
        notice.show_outdated(Severity::Warning, later, E::VERSION);
        until_draining(cluster, &self.address, notice.keep());
        self.start(cluster, opened)
    }

    fn start(self, cluster: &Cluster, Opened { group, version }: Opened) -> Result<(), DurableError> {
        let Self { shards, address, entity, store, settings } = self;
        let (name, count) = (Arc::clone(&address.name), address.count);
        if group.shards != count {
            let text = format!(
                "it has the group {name:?} with {0} shards, not {count}, and that cannot change in place: give {0}, or see \"Moving a group\" in docs/durable-data.md",
                group.shards
            );
            return Err(DurableError::Store(StoreErrorKind::Invalid.with(text).into()));
        }
        if group.origin == cluster.life().get() {
            // Loud, because on an old cluster it means a wrong URL.
            tracing::warn!(target: LOG_TARGET, node = %cluster.node(), group = &*name, shards = count, "created an empty group in the store");
        }
        let poller = Poller::of(cluster, &store);
        let database = Database::new(cluster, poller.clock(), &name, (group, version.is_some()), &settings);
        let arbiter =
            (settings.arbiter == Some(Arbiter::Store)).then(|| arbiter::of_group(cluster, &store, (&name, group)));
        Ok(crate::owner::start(cluster, (&shards, arbiter), (entity, address), (database, poller), settings)?)
    }

    fn wait_in_background(self, cluster: &Cluster, notice: Notice) {
        let address = Arc::clone(&self.address);
        until_draining(cluster, &address, self.wait(cluster.downgrade(), cluster.life().get(), notice));
    }

    async fn wait(self, cluster: WeakCluster, life: u64, mut notice: Notice) {
        let mut pause = PAUSE_MIN;
        let opened = loop {
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
            match self.open(life).await.map(|opened| (opened, Self::later_version(opened))) {
                _ if cluster.upgrade().is_none() => return,
                Ok((opened, None)) => break opened,
                Ok((_, Some(later))) => notice.show_outdated(Severity::Unready, later, E::VERSION),
                Err(error) => notice.show(&error),
            }
        };
        let Some(Err(error)) = cluster.upgrade().map(|cluster| self.start(&cluster, opened)) else { return };
        // No caller is left to tell, so the node stays unready.
        notice.show(&error);
        notice.keep().await;
    }
}

fn until_draining(cluster: &Cluster, address: &Address, work: impl Future<Output = ()> + Send + 'static) {
    let host = cluster.shard_host(&address.name).expect("the shards have checked the name");
    cluster.spawner().spawn(Box::pin(async move {
        tokio::select! {
            biased;
            () = host.draining() => {}
            () = work => {}
        }
    }));
}

/// What it has shown stays in health for as long as it lives.
struct Notice {
    cluster: WeakCluster,
    awaited: ProblemSlot,
    outdated: ProblemSlot,
    group: Arc<str>,
    logged: String,
}

impl Notice {
    fn new(cluster: &Cluster, group: &Arc<str>) -> Self {
        Self {
            cluster: cluster.downgrade(),
            awaited: cluster.problem_slot(AWAITED),
            outdated: cluster.problem_slot(OUTDATED),
            group: Arc::clone(group),
            logged: String::new(),
        }
    }

    fn show(&mut self, error: &dyn std::error::Error) {
        let problem = in_words(error);
        self.awaited.set(Severity::Unready, format!("the group {:?} waits for its store: {problem}", self.group));
        if problem != self.logged {
            tracing::warn!(target: LOG_TARGET, group = &*self.group, problem, "durable state waits for its store");
            self.logged = problem;
        }
    }

    fn show_outdated(&mut self, severity: Severity, stored: u32, own: u32) {
        let problem = format!(
            "the group {:?} has been written in version {stored}, and this program has version {own}: run the later release, or \
             see \"Going back\" in docs/guide/durable-releases.md",
            self.group
        );
        self.outdated.set(severity, &*problem);
        self.awaited.clear();
        if problem != self.logged {
            tracing::warn!(target: LOG_TARGET, group = &*self.group, problem, "this program is older than its data");
            self.logged = problem;
        }
    }

    async fn keep(self) {
        while self.cluster.upgrade().is_some() {
            sleep(PAUSE_MAX).await;
        }
    }
}
