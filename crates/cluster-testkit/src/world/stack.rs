//! The stack world: complete nodes, with real quinn and rustls, over the simulated network, in virtual time (fidelity
//! L1).

mod acts;
mod as_world;
mod boot;
mod clients;
mod counts;
mod game;
mod inspect;
mod ledger;
mod load;
mod names;
pub(crate) mod numbers;
mod paths;
mod sending;
mod signatures;
mod supervisor;
mod traffic;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster_manager::{Authority, ClusterConfig, Profile};
use cluster_pool::Spawner;
use cluster_sites::Storm;
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;
use tokio::runtime::Runtime;
use tokio::time::Instant as Moment;

use crate::bounds::assert_size;
use crate::host::gate::Gate;
use crate::host::machine::{Reports, Starts};
use crate::host::tap::Packets;
use crate::host::{SimHost, Values};
use crate::net::{Guard, LinkModel, SimNet};
use crate::panics::ProblemLog;
use crate::program::{Live, ProgramErrors, System};
use crate::scenario::Act;
use crate::trace::Trace;
use crate::world::{ORIGIN_UNIX_MS, cluster_name};
use game::Games;
use ledger::Ledger;
use names::Names;
use transfer::Transfers;

/// Changes the settings of a node.
pub type Configure = Arc<dyn Fn(&mut ClusterConfig) + Send + Sync>;

/// Changes the settings of one node, given its number.
pub type ConfigureOne = Arc<dyn Fn(usize, &mut ClusterConfig) + Send + Sync>;

/// The settings of a stack world.
#[derive(Clone)]
pub struct StackConfig {
    /// The profile of every node.
    pub profile: Profile,
    /// The paths between the nodes.
    pub link: LinkModel,
    /// Changes the settings of every node when it starts.
    pub configure: Option<Configure>,
    /// How long after the start of the world the nodes keep up background traffic. `None` for no traffic.
    pub traffic: Option<Duration>,
    /// Whether ready tasks run in a random order instead of the order in which they were woken.
    pub shuffled: bool,
    /// Whether the code takes rare branches at random, where it is marked for that.
    pub storm: bool,
    /// Whether nodes get the names of their seeds instead of the addresses.
    pub names: bool,
    /// Whether nodes hold lifelines, over which kernels report the end of a process. The default is `false`: detection
    /// by silence alone is the harder case.
    pub lifelines: bool,
    /// How long a node takes to handle each message and each request of the background traffic.
    pub handling: Duration,
    /// Changes the settings of one node when it starts, given its number. Applied after `configure`.
    pub configure_one: Option<ConfigureOne>,
    /// The nodes that run a later version, whose messages have additions that this one does not know.
    pub later: BTreeSet<usize>,
}

impl fmt::Debug for StackConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StackConfig").field("profile", &self.profile).field("link", &self.link).finish_non_exhaustive()
    }
}

impl Default for StackConfig {
    fn default() -> Self {
        Self {
            profile: Profile::Lan,
            link: LinkModel::lan(),
            configure: None,
            traffic: None,
            shuffled: false,
            storm: false,
            names: false,
            lifelines: false,
            handling: Duration::ZERO,
            configure_one: None,
            later: BTreeSet::new(),
        }
    }
}

/// What it means if the runtime starts another thread.
const ESCAPED: &str = "a blocking thread was used: `spawn_blocking`, `tokio::fs` and DNS run outside virtual time, \
     where nothing repeats; a node's files are on its `disk()`";

/// How long a node may take to shut down.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// A cluster of complete nodes in virtual time. It belongs to the thread that created it, which must not be in another
/// runtime.
///
/// Everything runs on one thread, in one tokio runtime with a paused clock. When every task waits, time jumps to the
/// next timer, so an hour of a quiet cluster takes seconds. A node is the same as in production, from its handle down
/// to its packets; only its socket, its clock and the spawner of its tasks are simulated.
///
/// A method that works on a process does nothing if there is none. [`World::act`](crate::world::World::act) then writes the
/// reason to the trace.
///
/// # Panics
/// A method that takes the number of a node may panic if that node was never started.
pub struct StackWorld {
    config: StackConfig,
    seed: Seed,
    origin: Moment,
    authority: Authority,
    hosts: Vec<SimHost>,
    net: SimNet,
    /// The faults that are removed one by one.
    faults: BTreeMap<u32, Vec<Guard>>,
    trace: Trace,
    reports: Reports,
    recorded: Option<Packets>,
    transfers: Transfers,
    games: Games,
    ledger: Ledger,
    /// Ends with the world.
    _storm: Option<Storm>,
    names: Names,
    starts: Starts,
    system: Option<System>,
    size: usize,
    has_handlers_in_application: bool,
    shared: Values,
    /// The nodes that run and were not told to stop.
    live: Live,
    /// The processes that have got the stop signal, by node and boot.
    signalled: BTreeMap<(usize, u64), Arc<Mutex<supervisor::Record>>>,
    has_random_starts: bool,
    clients: Vec<(Gate, Arc<AtomicBool>)>,
    program_errors: ProgramErrors,
    troubles: ProblemLog,
    /// Reports of work on other threads.
    escaped: ProblemLog,
    /// The last field: dropping it drops every task, and the tasks still use the other fields.
    runtime: Runtime,
}

impl fmt::Debug for StackWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StackWorld").field("config", &self.config).field("net", &self.net).finish_non_exhaustive()
    }
}

impl StackWorld {
    /// Creates an empty world. The same seed gives the same trace.
    ///
    /// # Panics
    /// If the system provides no randomness for keys, or if this thread is inside another runtime.
    #[must_use]
    pub fn new(config: StackConfig, seed: u64) -> Self {
        Self::with_trace(config, seed, Trace::default())
    }

    /// Like [`new`](Self::new), with a trace that keeps its lines.
    ///
    /// # Panics
    /// As [`new`](Self::new).
    #[must_use]
    pub fn with_trace(config: StackConfig, seed: u64, trace: Trace) -> Self {
        let storm = config.storm.then(|| cluster_sites::storm(seed));
        let seed = Seed::new(seed);
        // There is no I/O driver: a real socket fails at once, and idle steps cost no system call.
        let (troubles, escaped) = (ProblemLog::default(), ProblemLog::default());
        let noted = escaped.clone();
        let mut builder = tokio::runtime::Builder::new_current_thread();
        // A task woken from outside the runtime waits until no other task is ready. By default it runs after a certain
        // number of turns, which differs when a run is repeated.
        builder
            .enable_time()
            .start_paused(true)
            .global_queue_interval(u32::MAX)
            .on_thread_start(move || noted.add(ESCAPED.to_owned()));
        let built = builder.build();
        let runtime = built.unwrap_or_else(|e| panic!("cannot build a runtime without I/O: {e}"));
        let entered = runtime.enter();
        let origin = Moment::now();
        let net = SimNet::new(seed.derive("net", 0), config.link.clone(), trace.clone());
        drop(entered);
        // Ends with the runtime, which the world owns.
        drop(runtime.spawn(net.clone().carry()));
        let authority = Authority::generate(cluster_name(), ORIGIN_UNIX_MS / 1_000)
            .unwrap_or_else(|e| panic!("the world needs an authority: {e}"));
        let program_errors = ProgramErrors::new(trace.clone(), origin);
        let (hosts, reports, transfers) = (Vec::new(), Reports::default(), Transfers::default());
        Self {
            config,
            seed,
            origin,
            authority,
            hosts,
            net,
            faults: BTreeMap::new(),
            trace,
            reports,
            recorded: None,
            transfers,
            games: Games::default(),
            ledger: Ledger::default(),
            _storm: storm,
            names: Names::default(),
            starts: Starts::default(),
            system: None,
            size: 0,
            has_handlers_in_application: false,
            shared: Values::default(),
            live: Live::default(),
            signalled: BTreeMap::new(),
            has_random_starts: false,
            clients: Vec::new(),
            program_errors,
            troubles,
            escaped,
            runtime,
        }
    }

    /// Starts `count` nodes. All but the first join through the first.
    ///
    /// # Panics
    /// If `count` is over 100,000.
    pub fn start_cluster(&mut self, count: usize) {
        assert_size(count);
        for i in 0..count {
            self.start(i, if i == 0 { &[] } else { &[0] });
        }
    }

    fn note(&self, text: &str) {
        self.trace.note_text(self.origin_elapsed(), text);
    }

    /// Writes to the trace that an act did not happen.
    pub(crate) fn note_skipped(&self, act: &Act, why: &str) {
        self.note(&format!("skipped {act:?}: {why}"));
    }

    /// Runs `look` inside the world's runtime, so that it reads virtual time.
    pub(crate) fn within<T>(&self, look: impl FnOnce() -> T) -> T {
        let _entered = self.runtime.enter();
        look()
    }

    fn origin_elapsed(&self) -> Duration {
        self.within(|| self.origin.elapsed())
    }

    /// The start of the world.
    pub(crate) const fn origin(&self) -> Moment {
        self.origin
    }

    pub(crate) const fn live(&self) -> &Live {
        &self.live
    }

    /// The network, to add faults to single paths.
    #[must_use]
    pub const fn net(&self) -> &SimNet {
        &self.net
    }

    /// Advances virtual time by `span`. All of it is simulated, so `Duration::MAX` does not return while a node runs.
    pub fn run_for(&mut self, span: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(span).await });
    }

    /// Advances time until `state` holds, checking every 10 ms. Returns how long that took, or `None` after `timeout`.
    pub fn run_until(&mut self, timeout: Duration, state: impl Fn(&Self) -> bool) -> Option<Duration> {
        let began = self.now();
        while !state(self) {
            if self.now().since(began) >= timeout {
                return None;
            }
            self.run_for(Duration::from_millis(10));
        }
        Some(self.now().since(began))
    }

    /// Runs a future in virtual time, outside of all nodes: pausing or killing a node does not affect it.
    pub fn block_on<T>(&mut self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Spawns a user task on node `i`. The task pauses and dies with the node's process, and is aborted once a node
    /// that was told to stop has shut down.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn spawn_on(&mut self, i: usize, task: impl Future<Output = ()> + Send + 'static) {
        self.process(i).workload.spawn_here(task);
    }
}

impl Gate {
    /// Like [`Spawner::spawn`], but boxes the task itself.
    pub(crate) fn spawn_here(&self, task: impl Future<Output = ()> + Send + 'static) {
        Spawner::spawn(self, Box::pin(task));
    }
}
