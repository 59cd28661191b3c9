//! A simulated machine, as seen by the system that runs on it, the nemesis and the invariants.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use cluster_manager::host::WallClock;
use cluster_manager::{Cluster, ClusterBuilder, JoinError, JoinSeed, NodeId, StartError};
use cluster_pool::Spawner;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Rng, Seed};

use crate::host::Values;
use crate::host::disk::Disk;
use crate::host::gate::Gate;
use crate::host::machine::Machine;
use crate::host::signal::StopSignal;
use crate::naming::name_of;
use crate::program::successes::Successes;

/// One process on a simulated machine. Cheap to clone; all clones are the same process.
///
/// A system receives it at each boot, before its node exists: the system opens its files on [`disk`](Self::disk),
/// builds its router and [starts](Self::start) its node with it.
#[derive(Debug, Clone)]
pub struct SimNode {
    pub(crate) machine: Machine,
    pub(crate) seeds: Vec<JoinSeed>,
    pub(crate) seed: Seed,
    pub(crate) tasks: Gate,
    pub(crate) exposed: Values,
}

/// How long a task stays at a pause point.
pub(crate) const PAUSE_POINT: Duration = Duration::from_millis(10);

/// The number of a process's tasks that are at a pause point.
#[derive(Debug, Default)]
struct AtPausePoint(AtomicUsize);

impl AtPausePoint {
    /// Counts a task for as long as the result lives.
    fn enter(&self) -> impl Drop + '_ {
        struct Entered<'a>(&'a AtomicUsize);
        impl Drop for Entered<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        Entered(&self.0)
    }
}

/// Why a simulated node did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootError {
    /// The node could not be started.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node was started, but ended before it had joined.
    #[error(transparent)]
    Join(#[from] JoinError),
}

impl SimNode {
    /// The number of this node, from 0.
    #[must_use]
    pub const fn index(&self) -> usize {
        self.machine.index
    }

    /// How many times this machine has booted, counting this boot: the first process is 1.
    #[must_use]
    pub const fn boot(&self) -> u64 {
        self.machine.boots
    }

    /// The name of this node.
    #[must_use]
    pub fn name(&self) -> &NodeId {
        self.machine.credentials.name()
    }

    /// A builder with this machine's credentials, settings and state file. Add a router, discovery sources or other
    /// settings, then pass it to [`start`](Self::start).
    #[must_use]
    pub fn builder(&self) -> ClusterBuilder {
        self.machine.builder()
    }

    /// Starts this process's node on the simulated machine, and joins through the schedule's seed nodes and the
    /// addresses in the state file, retrying until it succeeds. The first node of a cluster has no seeds and returns at
    /// once.
    ///
    /// # Errors
    /// The node could not be started, or ended before it had joined; see [`StartError`] and [`JoinError`].
    ///
    /// # Cancel safety
    /// If this future is dropped while joining, the node keeps running on its own.
    pub async fn start(&self, builder: ClusterBuilder) -> Result<Cluster, BootError> {
        let cluster = self.start_alone(builder)?;
        let mut seeds = self.seeds.clone();
        seeds.extend(cluster.membership().remembered());
        if !seeds.is_empty() {
            cluster.membership().join_retrying(seeds).await?;
        }
        Ok(cluster)
    }

    /// Like [`start`](Self::start), but returns at once and joins in the background, as a real node does with
    /// [`ClusterBuilder::seeds`]. It tests what your system does before its node [is ready](Cluster::ready).
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_joining(&self, builder: ClusterBuilder) -> Result<Cluster, StartError> {
        self.start_alone(builder.seeds(&self.seeds))
    }

    /// Like [`start`](Self::start), but does not join any node.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_alone(&self, builder: ClusterBuilder) -> Result<Cluster, StartError> {
        self.machine.start(builder)
    }

    /// Waits until this process is told to stop, by [`Act::Leave`](crate::Act::Leave) or
    /// [`Act::GoAway`](crate::Act::GoAway).
    ///
    /// The first call acts as a handler for SIGTERM does, even if its future is never awaited: from then on, these acts
    /// only send the signal, and the system shuts its node down itself. Until that call they shut the node down for it,
    /// so make it after [`start`](Self::start), which may wait for long. Any number of tasks can wait for the signal.
    ///
    /// The process exits once the system has returned and its node has shut down. An error of the system fails the seed.
    /// So does a process that has not exited after running for 30 s, or by its next start, or by the end of the run; it
    /// is then killed. A process that was paused or blocked after the signal fails only by the first rule. If the
    /// simulation has a swarm or a nemesis, a start within 8 s of the signal kills the process without failing the seed.
    /// A swarm that stops a node leaves it at least 9 s.
    ///
    /// From the signal on, invariants and the nemesis no longer see this node.
    ///
    /// ```
    /// use cluster_testkit::{Act, SimNode, Simulation};
    /// use std::time::Duration;
    ///
    /// const SECOND: Duration = Duration::from_secs(1);
    ///
    /// async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    ///     let file = node.disk().open("log").await?;
    ///     let cluster = node.start(node.builder()).await?;
    ///     match node.stopping().await.back_within {
    ///         Some(back_within) => cluster.shutdown_to_restart(back_within, 5 * SECOND).await,
    ///         None => cluster.shutdown(5 * SECOND).await,
    ///     };
    ///     Ok(file.sync().await?)
    /// }
    ///
    /// Simulation::new(3)
    ///     .system(system)
    ///     .at(5 * SECOND, Act::GoAway { node: 1, back_within_ms: 20_000 })
    ///     .at(15 * SECOND, Act::Start { node: 1, seeds: vec![0] })
    ///     .at(20 * SECOND, Act::Leave(2))
    ///     .run();
    /// ```
    ///
    /// # Cancel safety
    /// Safe: a later call returns the signal, too.
    pub fn stopping(&self) -> impl Future<Output = StopSignal> + Send + use<> {
        self.machine.signal.listen()
    }

    /// The nodes through which the schedule lets this node join.
    #[must_use]
    pub fn seeds(&self) -> &[JoinSeed] {
        &self.seeds
    }

    /// The node's cluster handle.
    ///
    /// # Panics
    /// The system has not started the node yet.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        let cluster = self.machine.cluster();
        cluster.unwrap_or_else(|| panic!("the system of node {} has not started its node yet", self.index()))
    }

    /// The names of the other members that this node considers alive or suspect.
    #[must_use]
    pub fn peers(&self) -> Vec<NodeId> {
        let members = self.cluster().members().into_iter().filter(|member| member.state.is_live());
        members.map(|member| member.node).filter(|node| node != self.name()).collect()
    }

    /// The disk of this machine. Synced data survives a crash of the machine.
    #[must_use]
    pub fn disk(&self) -> Disk {
        Disk::new(self.machine.disk.clone(), self.tasks.clone())
    }

    /// The time on this machine's wall clock. It follows virtual time unless the clock was set or drifts. To measure
    /// durations, use `tokio::time::Instant`.
    #[must_use]
    pub fn clock(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.machine.wall_clock.unix_ms())
    }

    /// Random numbers that repeat with the seed. Each purpose, node and boot has a sequence of its own, so drawing more
    /// or fewer numbers for one purpose does not change the others.
    #[must_use]
    pub fn rng(&self, purpose: &str) -> Rng {
        self.seed.derive(purpose, 0).stream()
    }

    /// The seed behind [`rng`](Self::rng).
    #[must_use]
    pub const fn seed(&self) -> Seed {
        self.seed
    }

    /// Spawns a task that belongs to this node's process: it pauses, resumes and dies with the process, and a panic in
    /// it fails the seed. A task spawned with `tokio::spawn` belongs to no process and survives a crash; the checks at
    /// the end report it.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        Spawner::spawn(&self.tasks, Box::pin(task));
    }

    /// Waits in virtual time.
    pub async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }

    /// Marks a place where the process may be paused, such as between a check and a write. A simulated pause begins only
    /// while tasks wait, so this waits 10 ms, in which [`pause_at_point`](crate::Nemesis::pause_at_point) or a scheduled
    /// pause can strike.
    pub async fn pause_point(&self) {
        let tasks = self.exposed::<AtPausePoint>().or_else(|| {
            self.expose(AtPausePoint::default());
            self.exposed()
        });
        let _entered = tasks.as_deref().map(AtPausePoint::enter);
        tokio::time::sleep(PAUSE_POINT).await;
    }

    pub(crate) fn is_at_pause_point(&self) -> bool {
        self.exposed::<AtPausePoint>().is_some_and(|tasks| tasks.0.load(Ordering::Relaxed) > 0)
    }

    /// Makes a value of this process visible to invariants and the nemesis, until the process ends. There is one value
    /// of each type; a new one replaces the old one.
    pub fn expose<T: Any + Send + Sync>(&self, value: T) {
        self.exposed.set(value);
    }

    /// The value of this type that the system has [exposed](Self::expose).
    #[must_use]
    pub fn exposed<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.exposed.get()
    }

    /// The value that [`Simulation::sharing`](crate::Simulation::sharing) made for this world. All its processes,
    /// clients and checks share it; other worlds have their own.
    ///
    /// # Panics
    /// This world shares no value of this type.
    #[must_use]
    pub fn shared<T: Any + Send + Sync>(&self) -> Arc<T> {
        shared(&self.machine.shared)
    }

    /// Counts one operation towards the goodput that [`Simulation::recovering`](crate::Simulation::recovering) checks.
    /// Do not count one that was refused, or that ended too late to be of use.
    pub fn note_success(&self) {
        Successes::note(&self.machine.shared);
    }

    /// Writes a line to the trace.
    pub fn note(&self, text: &str) {
        self.machine.note(&format!("node {}: {text}", self.index()));
    }

    /// The number of machines, whether they are running or not.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.machine.size
    }

    /// The names of all nodes, in order of their numbers, whether they are running or not.
    #[must_use]
    pub fn names(&self) -> Vec<NodeId> {
        (0..self.size()).map(name_of).collect()
    }
}

pub(crate) fn shared<T: Any + Send + Sync>(values: &Values) -> Arc<T> {
    let what = std::any::type_name::<T>();
    values
        .get()
        .unwrap_or_else(|| panic!("this simulation shares no {what}: `.sharing(|| ..)` makes one for each world"))
}

/// The running processes of a world, whether their systems have started a node or not. Clones share one list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Live(Arc<Mutex<BTreeMap<usize, SimNode>>>);

impl Live {
    pub(crate) fn insert(&self, node: SimNode) {
        self.0.lock().insert(node.index(), node);
    }

    pub(crate) fn remove(&self, index: usize) {
        self.0.lock().remove(&index);
    }

    /// The processes whose node has been started, in order of their numbers.
    pub(crate) fn nodes(&self) -> Vec<SimNode> {
        self.0.lock().values().filter(|node| node.machine.cluster().is_some()).cloned().collect()
    }
}
