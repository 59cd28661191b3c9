//! Opens a group in its store, with retries, and then starts to serve it.
//!
//! Three things can keep a group from being served: the store is down, a restore or a move has closed the group's name,
//! or a later `Entity::VERSION` has written it. A node with `Settings::waits_for_store` then stays unready, and keeps
//! trying in the background. Any other node returns an error after five seconds, and only warns of a later version.
//! With `StoreReadiness::Any`, a store that is down or closed makes the node unready only while others serve the group.
//!
//! A *deployed* node is any but a local, test or simulated one. It takes a store that lacks its group for a wrong URL,
//! unless `cluster-durable init` has prepared that store, or the node serves another group from it. Either can still
//! come about, so the node waits for it unready, whatever its settings are. A removed group needs an `init` that names it.
//!
//! The *arbiter* decides which node owns each shard, and is either the cluster's voters or the store. A *replica* is a
//! node that `crate::start` has started. The groups of one store share the arbiter's context and a `Poller`, which
//! finds due messages.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::health::{ProblemKind, ProblemSlot, Severity};
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::layers::Layers;
use cluster_manager::internal::shards::ArbiterHost;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Cluster, WeakCluster};
use cluster_shards::internal::ShardsInternals;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::state::NodeState;
use crate::arbiter::{self, ArbiterContext};
use crate::caller::address::Address;
use crate::entity::erased::ErasedEntity;
use crate::error::DurableError;
use crate::owner;
use crate::owner::context::GroupContext;
use crate::owner::database::Database;
use crate::owner::messages::poller::Poller;
use crate::readiness::StoreReadiness;
use crate::settings::Settings;
use crate::store::calls::{TIMEOUT, bounded};
use crate::store::closure::{Closure, tombstone};
use crate::store::{Arbiter, Group, Store, StoreError, StoreErrorKind};

const AWAITED: ProblemKind = ProblemKind::new("durable_store_awaited");
const OUTDATED: ProblemKind = ProblemKind::new("durable_program_outdated");

/// In the background, the pause between two attempts doubles between these.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The pause between two looks at whether others serve the group. A rollout must not take a node for ready meanwhile.
const OWNERS_INTERVAL: Duration = Duration::from_millis(50);

/// A group that is about to be served.
pub(crate) struct Opening {
    pub(crate) address: Arc<Address>,
    pub(crate) entity: Box<dyn ErasedEntity>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) settings: Settings,
}

/// A group as its store has it.
#[derive(Clone, Copy)]
struct Opened {
    group: Group,
    /// The highest `Entity::VERSION` that has written the group.
    version: u32,
}

/// Whether a group may be created in a store that does not expect it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MayCreate {
    Always,
    UnlessRemoved,
    Never,
}

impl Opening {
    /// The future is boxed, because the body of an `async fn` would be compiled again in the user's crate.
    pub(crate) fn serve(mut self, cluster: &Cluster) -> BoxFuture<'_, Result<(), DurableError>> {
        if NodeState::of(cluster).is_replica.load(Ordering::Relaxed) {
            self.settings.arbiter.get_or_insert(Arbiter::Store);
            self.settings.waits_for_store = true;
        }
        // Requests can come before the store has answered, and only the store tells which members share it.
        let may_wait = self.settings.waits_for_store || Layers::of(cluster).is_deployed();
        let awaits_arbiter = self.settings.arbiter == Some(Arbiter::Store) && may_wait;
        let hold = awaits_arbiter.then(|| self.address.shards.hold_requests());
        Box::pin(async move {
            self.open_and_start(cluster).await?;
            if let Some(hold) = hold {
                hold.keep();
            }
            Ok(())
        })
    }

    async fn open_and_start(self, cluster: &Cluster) -> Result<(), DurableError> {
        let life = cluster.life().get();
        let give_up = Instant::now() + TIMEOUT;
        let address = Arc::clone(&self.address);
        let mut health = HealthReport::new(cluster, &address.name);
        let may_wait = self.settings.waits_for_store;
        loop {
            match self.open(life, self.may_create(cluster)).await.map(|opened| (opened, self.later_version(opened))) {
                Ok((opened, None)) => return self.start(cluster, opened),
                Ok((_, Some(later))) if may_wait => {
                    break health.show_outdated(Severity::Unready, later, address.entity.version);
                }
                Ok((opened, Some(later))) => {
                    health.show_outdated(Severity::Warning, later, address.entity.version);
                    spawn_until_draining(cluster, &address, health.keep());
                    return self.start(cluster, opened);
                }
                Err(error) if is_missing(&error) || (may_wait && may_pass(&error)) => {
                    break health.show(self.severity(&error), &error);
                }
                Err(error) if Instant::now() >= give_up => return Err(DurableError::Store(error)),
                Err(_) => sleep(PAUSE_MIN).await,
            }
        }
        address.host.note_waiting_server();
        if self.settings.readiness == StoreReadiness::Required {
            spawn_until_draining(cluster, &address, self.wait(cluster.downgrade(), life, health));
            return Ok(());
        }
        NodeState::of(cluster).usable_stores.require_one(cluster, self.settings.arbiter);
        // Otherwise the store's return would make all instances unready at once that have started during its outage.
        address.shards.await_first_shard_only_if_served();
        let behind = show_while_others_serve(Arc::clone(&address), cluster.problem_slot(AWAITED));
        let wait = self.wait(cluster.downgrade(), life, health);
        spawn_until_draining(cluster, &address, async {
            tokio::select! {
                biased;
                () = wait => {}
                () = behind => {}
            }
        });
        Ok(())
    }

    async fn wait(self, cluster: WeakCluster, life: u64, mut health: HealthReport) {
        let mut pause = Duration::ZERO;
        let opened = loop {
            pause = Doubling::new(PAUSE_MIN, PAUSE_MAX).after(pause);
            sleep(pause).await;
            let Some(may_create) = cluster.upgrade().map(|cluster| self.may_create(&cluster)) else { return };
            match self.open(life, may_create).await.map(|opened| (opened, self.later_version(opened))) {
                _ if cluster.upgrade().is_none() => return,
                Ok((opened, None)) => break opened,
                Ok((_, Some(later))) => health.show_outdated(Severity::Unready, later, self.address.entity.version),
                Err(error) => health.show(self.severity(&error), &error),
            }
        };
        let Some(Err(error)) = cluster.upgrade().map(|cluster| self.start(&cluster, opened)) else { return };
        // No caller is left to tell, so the node stays unready. Its program takes it for a server, so it also keeps
        // holding requests back, which could otherwise reach another database.
        health.show(Severity::Unready, &error);
        health.keep().await;
    }

    /// A store that lacks the group is no outage, so a rollout must stall on it even if other stores work.
    fn severity(&self, error: &io::Error) -> Severity {
        if is_missing(error) { Severity::Unready } else { self.settings.readiness.severity() }
    }

    /// Only a group on the same handle vouches for the store. A second handle has a URL of its own, which may lead to the
    /// first one's database by mistake.
    fn may_create(&self, cluster: &Cluster) -> MayCreate {
        if !Layers::of(cluster).is_deployed() {
            MayCreate::Always
        } else if NodeState::of(cluster).pollers.has(&self.store) {
            MayCreate::UnlessRemoved
        } else {
            MayCreate::Never
        }
    }

    /// Creates the group unless it exists. A new group records `life`, the id of this run of the node, as its origin.
    async fn open(&self, life: u64, may_create: MayCreate) -> io::Result<Opened> {
        let Address { name, count, .. } = &*self.address;
        if may_create != MayCreate::Always && !bounded(self.store.expects_group(name)).await? {
            // A store that awaits a service expects any name, and an `init` may have come since the first question.
            if bounded(self.store.expects_group(&tombstone(name))).await?
                && !bounded(self.store.expects_group(name)).await?
            {
                let text = "this group was removed from it: check the store's URL, take the group out of the program, \
                            import it, or run `cluster-durable init` with --recreate and its name to get it back empty";
                return Err(StoreErrorKind::Missing.with(text).into());
            }
            if may_create == MayCreate::Never {
                return Err(StoreError::missing("it has neither this group nor another that this node serves").into());
            }
        }
        let group = bounded(self.store.open(name, *count, life)).await?;
        if let Some(reason) = Closure::of(group) {
            return Err(StoreErrorKind::Unavailable
                .with(format!("the group {name:?} is closed, because {reason}"))
                .into());
        }
        let found = bounded(self.store.find(name)).await?;
        let (_, version) = found.ok_or_else(|| io::Error::other("the group was opened, and then not found"))?;
        if self.settings.arbiter == Some(Arbiter::Store) {
            bounded(arbiter::check(&*self.store)).await?;
        }
        Ok(Opened { group, version })
    }

    /// The group's version, if this program cannot read it. A store reports 1 if it has recorded none.
    fn later_version(&self, opened: Opened) -> Option<u32> {
        (opened.version > self.address.entity.version.max(1)).then_some(opened.version)
    }

    fn start(self, cluster: &Cluster, opened: Opened) -> Result<(), DurableError> {
        let Self { address, entity, store, settings } = self;
        let Address { name, count, host, .. } = &*address;
        if opened.group.shards != *count {
            let text = format!(
                "it has the group {name:?} with {0} shards, not {count}, and that cannot change in place: give {0}, or see \"Moving a store\" in docs/operations/backups.md",
                opened.group.shards
            );
            return Err(DurableError::Store(StoreErrorKind::Invalid.with(text).into()));
        }
        if opened.group.origin == cluster.life().get() {
            // This is a warning because in an old service it may mean a renamed group.
            tracing::warn!(node = %cluster.node(), group = &**name, shards = count, "created an empty group in the store");
        }
        let node = NodeState::of(cluster);
        if settings.readiness == StoreReadiness::Any {
            node.usable_stores.require_one(cluster, settings.arbiter);
        }
        let poller = node.pollers.get_or_create(&store, |_| Poller::start(cluster, &store));
        let database = Database::new(cluster, poller.clock(), name, opened.group, &settings);
        let arbiter = (settings.arbiter == Some(Arbiter::Store)).then(|| {
            let host = ArbiterHost::replace_voters(host);
            let startup = node.startup.get().cloned().unwrap_or_default();
            let create =
                |handle| Arc::new(ArbiterContext::new(cluster, host, handle, startup, Arc::clone(&node.usable_stores)));
            let context = node.arbiters.get_or_create(&store, create);
            arbiter::add_group(
                cluster,
                context,
                store,
                name,
                opened.group,
                Arc::clone(&database.identity),
                settings.readiness,
            )
        });
        // With voters, an outage after the start makes no node unready.
        let usable = arbiter.is_none().then(|| node.usable_stores.add(Arbiter::Voters));
        let group = GroupContext::new(address, entity, settings, database, Arc::clone(&node.directory));
        Ok(owner::start(cluster, &Arc::new(group), poller, arbiter, usable)?)
    }
}

/// Keeps the node unready while other members serve a group whose store it has not opened. Never returns.
async fn show_while_others_serve(address: Arc<Address>, slot: ProblemSlot) {
    let name = &address.name;
    loop {
        if address.shards.has_other_owner() {
            let problem = format!(
                "others serve the group {name:?}, and this node cannot: check its URL and its way to the store"
            );
            slot.set(Severity::Unready, problem);
        } else {
            slot.clear();
        }
        sleep(OWNERS_INTERVAL).await;
    }
}

fn is_missing(error: &io::Error) -> bool {
    StoreError::find(error).is_some_and(|cause| cause.kind() == StoreErrorKind::Missing)
}

/// An error without a `StoreError` says nothing of its cause, so waiting may help.
fn may_pass(error: &io::Error) -> bool {
    StoreError::find(error).is_none_or(|cause| cause.kind().is_transient() || cause.is_missing_grant())
}

fn spawn_until_draining(cluster: &Cluster, address: &Address, work: impl Future<Output = ()> + Send + 'static) {
    let host = cluster.shard_host(&address.name).expect("the shards have checked the name");
    cluster.spawner().spawn(Box::pin(async move {
        tokio::select! {
            biased;
            () = host.draining() => {}
            () = work => {}
        }
    }));
}

/// Says why the group is not served. Health shows that until this value is dropped, and the log gets each text once.
struct HealthReport {
    cluster: WeakCluster,
    awaited: ProblemSlot,
    outdated: ProblemSlot,
    group: Arc<str>,
    logged: String,
}

impl HealthReport {
    fn new(cluster: &Cluster, group: &Arc<str>) -> Self {
        Self {
            cluster: cluster.downgrade(),
            awaited: cluster.problem_slot(AWAITED),
            outdated: cluster.problem_slot(OUTDATED),
            group: Arc::clone(group),
            logged: String::new(),
        }
    }

    fn show(&mut self, severity: Severity, error: &dyn std::error::Error) {
        let problem = display_chain(error);
        self.awaited.set(severity, format!("the group {:?} waits for its store: {problem}", self.group));
        if problem != self.logged {
            tracing::warn!(group = &*self.group, problem, "durable state waits for its store");
            self.logged = problem;
        }
    }

    fn show_outdated(&mut self, severity: Severity, stored: u32, own: u32) {
        let problem = format!(
            "the group {:?} has been written in version {stored}, and this program has version {own}: run the later release, or \
             see \"Going back\" in docs/durable/changing-types.md",
            self.group
        );
        self.outdated.set(severity, &*problem);
        self.awaited.clear();
        if problem != self.logged {
            tracing::warn!(group = &*self.group, problem, "this program is older than its data");
            self.logged = problem;
        }
    }

    /// Keeps the problem in health for as long as the node exists.
    async fn keep(self) {
        while self.cluster.upgrade().is_some() {
            sleep(PAUSE_MAX).await;
        }
    }
}
