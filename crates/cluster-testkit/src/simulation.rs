//! Tests of your own system on simulated machines: the system on each node, clients, faults, a nemesis, invariants and
//! many seeds.

pub(crate) mod drawn;
mod environment;
mod failure;
mod faults;
mod logs;
mod nemesis;
mod recovery;
mod run;
mod seed_run;
mod verify;
mod written;

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::ClusterConfig;

use crate::host::Values;
use crate::net::LinkModel;
use crate::program::node;
use crate::scenario::{Act, Scenario};
use crate::world::stack::Configure;

use crate::program::client::ClientProgram;
pub(crate) use crate::program::client::SimClient;
pub(crate) use crate::program::node::SimNode;
use crate::program::system::System;
pub(crate) use crate::program::system::WorkloadEnd;
pub use environment::SEED_VARIABLE;
pub use failure::Failure;
pub use nemesis::Nemesis;

use crate::program::system::{Ending, ending, system};

/// How long, in real time, a seed may run without virtual time passing.
const LIVELOCK: Duration = Duration::from_secs(30);

/// Separates an invariant's name from the time at which it first failed.
const BROKEN_AT: &str = ": not at ";

type OfAll = Arc<dyn Fn(&[SimNode]) -> bool + Send + Sync>;
type OfEach = Arc<dyn Fn(&SimNode) -> bool + Send + Sync>;
type OfTheEnd = Arc<dyn Fn(&End) -> Result<(), String> + Send + Sync>;
type Share = Arc<dyn Fn(&Values) + Send + Sync>;
type NemesisProgram = Arc<dyn Fn(Nemesis) -> Ending + Send + Sync>;

/// The conditions a system must meet: a description and a check for each.
#[derive(Clone, Default)]
struct Checks {
    always: Vec<(String, OfAll)>,
    finally: Vec<(String, OfEach)>,
    at_the_end: Vec<(String, OfTheEnd)>,
}

/// A simulated world at the end of a run, before its nodes are stopped.
///
/// ```
/// use cluster_testkit::{End, Simulation};
/// use std::sync::atomic::{AtomicUsize, Ordering};
///
/// struct Started(AtomicUsize);
///
/// fn all_have_started(end: &End) -> Result<(), String> {
///     match end.shared::<Started>().0.load(Ordering::Relaxed) {
///         started if started == end.nodes().len() => Ok(()),
///         started => Err(format!("{started} have started")),
///     }
/// }
///
/// Simulation::new(3)
///     .sharing(|| Started(AtomicUsize::new(0)))
///     .workload(|node| async move {
///         node.shared::<Started>().0.fetch_add(1, Ordering::Relaxed);
///     })
///     .at_the_end("all have started", all_have_started)
///     .run();
/// ```
#[derive(Debug, Clone)]
pub struct End {
    nodes: Vec<SimNode>,
    shared: Values,
}

impl End {
    /// The running nodes.
    #[must_use]
    pub fn nodes(&self) -> &[SimNode] {
        &self.nodes
    }

    /// The value that [`Simulation::sharing`] made for this world.
    ///
    /// # Panics
    /// This world shares no value of this type.
    #[must_use]
    pub fn shared<T: Any + Send + Sync>(&self) -> Arc<T> {
        node::shared(&self.shared)
    }
}

/// A test of a system built on the cluster: complete nodes over a simulated network, in virtual time.
///
/// Besides the invariants you give it, it checks the cluster's own promises, as every scenario does: no verdict without
/// a cause, all nodes agree at the end, and stopped nodes leave nothing behind.
///
/// It verifies each valid signature once for all its nodes, so it uses less CPU time than a real cluster. Measure CPU
/// time on real processes.
///
/// # Making simulations faster
///
/// Cryptography and packet handling dominate the run time. These settings in your `Cargo.toml` optimise them:
///
/// ```toml
/// [profile.dev.package]
/// ring.opt-level = 2
/// rustls.opt-level = 1
/// quinn.opt-level = 1
/// tokio.opt-level = 1
/// cluster-identity.opt-level = 1
/// cluster-transport.opt-level = 1
/// cluster-pool.opt-level = 1
/// cluster-gossip.opt-level = 1
/// cluster-testkit.opt-level = 1
/// # One of its debug assertions may fail when an address changes. That failure is harmless.
/// quinn-proto = { opt-level = 1, debug-assertions = false }
/// ```
#[derive(Clone)]
pub struct Simulation {
    scenario: Scenario,
    seeds: Vec<u64>,
    configure: Option<Configure>,
    system: Option<System>,
    clients: Vec<ClientProgram>,
    nemesis: Option<(Range<Duration>, NemesisProgram)>,
    /// When the random faults of each seed happen.
    swarms: Vec<Range<Duration>>,
    has_second_nemesis: bool,
    /// Whether the swarm's faults include lying and lost disks.
    lying_disks: bool,
    shares: Vec<Share>,
    /// Shrinking a failure keeps at least this many nodes.
    nodes_min: usize,
    covering: bool,
    recovering: bool,
    /// Makes the simulation of each seed, if they differ.
    draw: Option<drawn::Draw>,
    watchdog: Duration,
    checks: Checks,
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("scenario", &self.scenario)
            .field("seeds", &self.seeds)
            .finish_non_exhaustive()
    }
}

impl Simulation {
    /// A cluster of `nodes` nodes on a faultless local network. They join through the first, and one seed runs for a
    /// minute. They hold lifelines as in production, so a crash is known at once, unless [`configure`](Self::configure)
    /// turns them off.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        let mut scenario = Scenario::new(&failure::name_of_this()).cluster(nodes).then_quiet(Duration::from_secs(60));
        (scenario.shuffled, scenario.lifelines) = (true, true);
        Self {
            scenario,
            seeds: vec![0],
            configure: None,
            system: None,
            clients: Vec::new(),
            nemesis: None,
            swarms: Vec::new(),
            has_second_nemesis: false,
            lying_disks: false,
            shares: Vec::new(),
            nodes_min: 1,
            covering: false,
            recovering: false,
            draw: None,
            watchdog: LIVELOCK,
            checks: Checks::default(),
        }
    }

    /// The name under which failures are saved. The default is the name of the test that creates the simulation, or of
    /// the program.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        name.clone_into(&mut self.scenario.name);
        self
    }

    /// The seeds to run, each in a world of its own. Several run in parallel.
    ///
    /// # Panics
    /// The list of seeds does not fit into memory, as with `0..u64::MAX`.
    #[must_use]
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = u64>) -> Self {
        self.seeds = seeds.into_iter().collect();
        self
    }

    /// How long the world keeps running after the last act.
    #[must_use]
    pub fn then_quiet(mut self, span: Duration) -> Self {
        let last = self.scenario.steps.last().map_or(0, |step| step.at_ms);
        self.scenario.until_ms = last;
        self.scenario = self.scenario.then_quiet(span);
        self
    }

    /// The model of the network paths between the nodes.
    #[must_use]
    pub fn over(mut self, links: LinkModel) -> Self {
        self.scenario.links = links;
        self
    }

    /// Lets the fabric's own code take rare branches at the places it marks with `buggify!`. Each seed draws which
    /// ones.
    #[must_use]
    pub const fn unusual_turns(mut self) -> Self {
        self.scenario.storm = true;
        self
    }

    /// Runs ready tasks in the order in which they were woken. By default, the order is drawn from the seed.
    #[must_use]
    pub const fn in_order(mut self) -> Self {
        self.scenario.shuffled = false;
        self
    }

    /// Changes the settings of every node.
    #[must_use]
    pub fn configure(mut self, change: impl Fn(&mut ClusterConfig) + Send + Sync + 'static) -> Self {
        self.configure = Some(Arc::new(change));
        self
    }

    /// Keeps at least this many nodes when a failure is shrunk. What a system survives depends on its size: with two
    /// copies on two nodes, crashing both loses the data with or without the bug you are looking for.
    #[must_use]
    pub const fn at_least(mut self, nodes: usize) -> Self {
        self.nodes_min = nodes;
        self
    }

    /// Marks the end of a span with an act, so that the quiet time begins after it.
    fn until_after(self, end: Duration) -> Self {
        self.at(end, Act::Heal)
    }

    /// The program that runs on each machine, called at each boot. It first has only its [disk](SimNode::disk); it then
    /// builds its router and [starts](SimNode::start) its node with it. It pauses and crashes with its machine. An
    /// `Err` or a panic fails the seed, whether in the program itself, in a task it spawned or in a handler, because
    /// nothing would restart it. It also fails the seed if it has not started its node by the end. After it returns,
    /// its node remains a member. To run shutdown code of its own, it awaits [`SimNode::stopping`].
    ///
    /// A handler that owns the `Cluster` of its own node keeps that node from ending, which is reported as leftover
    /// tasks. Get it from the handler's context instead (`Cluster::of`).
    ///
    /// ```
    /// use cluster_manager::{Channel, Router};
    /// use cluster_pool::{Context, request_fn};
    /// use cluster_testkit::Simulation;
    ///
    /// Simulation::new(3)
    ///     .system(|node| async move {
    ///         let file = node.disk().open("boots").await?;
    ///         file.append(b"+").await?;
    ///         file.sync().await?;
    ///         let boots = bytes::Bytes::from(file.read().await?);
    ///         let answer = request_fn(move |_from: Context, _body| {
    ///             let boots = boots.clone();
    ///             async { Ok(boots) }
    ///         });
    ///         let router = Router::builder().on_request(Channel(1), answer).build()?;
    ///         let _cluster = node.start(node.builder().router(router)).await?;
    ///         Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
    ///     })
    ///     .run();
    /// ```
    #[must_use]
    pub fn system<F, E>(mut self, run: impl Fn(SimNode) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = E> + Send + 'static,
        E: WorkloadEnd + 'static,
    {
        self.system = Some(system(run));
        self
    }

    /// Like [`system`](Self::system), for programs without handlers: called once the node has joined.
    #[must_use]
    pub fn workload<F, E>(self, workload: impl Fn(SimNode) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = E> + Send + 'static,
        E: WorkloadEnd + 'static,
    {
        let workload = Arc::new(workload);
        self.system(move |node| {
            let workload = Arc::clone(&workload);
            async move {
                // The node has already stopped.
                let Ok(_cluster) = node.start(node.builder()).await else { return None };
                Some(workload(node).await)
            }
        })
    }

    /// A program that runs outside the cluster from the start of the world. It finds the nodes through
    /// [`SimClient::hosts`] and must end by itself. Its machine has no faults. May be called more than once to add
    /// several clients.
    #[must_use]
    pub fn client<F, E>(mut self, client: impl Fn(SimClient) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = E> + Send + 'static,
        E: WorkloadEnd + 'static,
    {
        let client = Arc::new(client);
        self.clients.push(Arc::new(move |sim| {
            let client = Arc::clone(&client);
            ending(move || client(sim))
        }));
        self
    }

    /// A program that observes the nodes and injects faults during this time span. At the end of the span it is dropped,
    /// every path is healed, and the nodes that it paused or crashed resume or boot again. There is at most one: the
    /// simulation fails if it is given a second.
    #[must_use]
    pub fn nemesis<F, E>(
        mut self,
        during: Range<Duration>,
        nemesis: impl Fn(Nemesis) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = E> + Send + 'static,
        E: WorkloadEnd + 'static,
    {
        self = self.until_after(during.end);
        let nemesis = Arc::new(nemesis);
        let program: NemesisProgram = Arc::new(move |hands| {
            let nemesis = Arc::clone(&nemesis);
            ending(move || nemesis(hands))
        });
        self.has_second_nemesis |= self.nemesis.replace((during, program)).is_some();
        self
    }

    /// Creates one value per world, which the world's systems, clients, nemesis and checks [share](SimNode::shared): a
    /// history of requests and replies, for instance. A value captured by a closure would be shared by all seeds, which
    /// run in parallel.
    #[must_use]
    pub fn sharing<T: Any + Send + Sync>(mut self, make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        self.shares.push(Arc::new(move |values| values.set(make())));
        self
    }

    /// Fails if no seed hit some `sometimes!`, `reachable!` or `always!` of this program. Hits are counted per process,
    /// so run only one such test per process: use nextest, or one test per test binary.
    #[must_use]
    pub const fn covering(mut self) -> Self {
        self.covering = true;
        self
    }

    /// How long, in real time, a seed may run without virtual time passing before it fails: a task that spins stops
    /// virtual time. Default: 30 s. The spinning thread remains until the process ends.
    #[must_use]
    pub const fn watchdog(mut self, timeout: Duration) -> Self {
        self.watchdog = timeout;
        self
    }

    /// A condition that must hold for the running nodes at all times. It is checked every 100 ms.
    #[must_use]
    pub fn invariant(mut self, name: &str, holds: impl Fn(&[SimNode]) -> bool + Send + Sync + 'static) -> Self {
        self.checks.always.push((name.to_owned(), Arc::new(holds)));
        self
    }

    /// A condition that must hold for each running node at the end.
    #[must_use]
    pub fn finally(mut self, name: &str, holds: impl Fn(&SimNode) -> bool + Send + Sync + 'static) -> Self {
        self.checks.finally.push((name.to_owned(), Arc::new(holds)));
        self
    }

    /// A condition that must hold at the end for all running nodes and the values the world [shares](Self::sharing).
    /// The error describes what is wrong.
    #[must_use]
    pub fn at_the_end(
        mut self,
        name: &str,
        holds: impl Fn(&End) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.checks.at_the_end.push((name.to_owned(), Arc::new(holds)));
        self
    }
}
