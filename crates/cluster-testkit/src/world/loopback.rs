//! The loopback world: complete nodes over real sockets of this machine, in real time (fidelity L2).
//!
//! Each node has its own runtime with one thread. A crash shuts that runtime down, and a stop blocks its only thread,
//! so that even the sockets are not read: the same effects as the system's signals have on a process. Runs are not
//! reproducible; this world confirms the results of the simulated ones. It cannot simulate network faults.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use cluster_manager::internal::BuilderInternals;
use cluster_manager::pool::identity::Validity;
use cluster_manager::pool::{QuicConfig, QuicTransport};
use cluster_manager::{Authority, Cluster, Credentials, Delivery, Host, JoinSeed, Profile, State};
use cluster_pool::identity::internal::display_chain;
use cluster_types::Instant;
use cluster_types::internal::sync::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant as Moment;

use crate::host::disk::{STATE_FILE, SimDisk};
use crate::net::LinkModel;
use crate::panics::ProblemLog;
use crate::scenario::{Act, Scenario};
use crate::world::{Reported, World, cluster_name, name_of};

/// How long a node may take to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the runtime of a killed node may take to end. Its tasks end at their next await.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

/// An address at which nothing listens: the port of the discard protocol.
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 9);

struct Running {
    cluster: Cluster,
    runtime: Runtime,
    /// Dropping it lets the blocked thread continue.
    stopped: Option<SyncSender<()>>,
}

struct Machine {
    credentials: Credentials,
    disk: SimDisk,
    /// The address to which it was first bound, and is bound again after a restart.
    addr: Option<SocketAddr>,
    process: Option<Running>,
    /// Whether it was told to leave.
    leaving: bool,
}

/// A cluster of complete nodes on loopback, in real time. Dropping it ends every node.
///
/// ```
/// use cluster_manager::{Profile, State};
/// use cluster_testkit::internal::LoopbackWorld;
/// use cluster_testkit::world::World;
/// use cluster_testkit::Act;
/// use std::time::Duration;
///
/// let mut world = LoopbackWorld::new(Profile::Local);
/// world.act(&Act::Start { node: 0, seeds: vec![] });
/// world.act(&Act::Start { node: 1, seeds: vec![0] });
/// let have_met = (0..1_000).any(|_| {
///     world.run_for(Duration::from_millis(10));
///     world.state(0, 1) == Some(State::Alive)
/// });
/// assert!(have_met, "within ten seconds");
/// ```
pub struct LoopbackWorld {
    profile: Profile,
    origin: Moment,
    authority: Authority,
    machines: Vec<Machine>,
    reports: Arc<Mutex<Vec<Reported>>>,
    troubles: ProblemLog,
    /// The world's own runtime: it receives the nodes' events and waits.
    runtime: Option<Runtime>,
}

impl fmt::Debug for LoopbackWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoopbackWorld").field("nodes", &self.machines.len()).finish_non_exhaustive()
    }
}

fn runtime() -> Runtime {
    let built = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    built.unwrap_or_else(|e| panic!("cannot build a runtime: {e}"))
}

fn now_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

impl LoopbackWorld {
    /// Creates an empty world.
    ///
    /// # Panics
    /// If the system provides no randomness for keys, or no threads.
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        let runtime = runtime();
        let origin = runtime.block_on(async { Moment::now() });
        let authority = Authority::generate(cluster_name(), now_s());
        Self {
            profile,
            origin,
            authority: authority.unwrap_or_else(|e| panic!("the world needs an authority: {e}")),
            machines: Vec::new(),
            reports: Arc::default(),
            troubles: ProblemLog::default(),
            runtime: Some(runtime),
        }
    }

    /// Whether this world can play the scenario. It cannot simulate network faults, and all nodes share one clock.
    #[must_use]
    pub fn can_play(scenario: &Scenario) -> bool {
        scenario.links == LinkModel::lan() && scenario.steps.iter().all(|step| can_act(&step.act))
    }

    fn world(&self) -> &Runtime {
        self.runtime.as_ref().unwrap_or_else(|| unreachable!("taken only by the drop"))
    }

    fn credentials_of(&self, i: usize) -> Credentials {
        let issued = self.authority.issue(&name_of(i), Validity::days(now_s(), 1));
        issued.unwrap_or_else(|e| panic!("the world needs certificates: {e}"))
    }

    fn start(&mut self, i: usize, addr: Option<SocketAddr>, seeds: &[usize]) {
        let seeds =
            seeds.iter().map(|seed| self.machines.get(*seed).and_then(|machine| machine.addr).unwrap_or(NOWHERE));
        let seeds: Vec<JoinSeed> = seeds.map(JoinSeed::Addr).collect();
        if i == self.machines.len() {
            let (credentials, disk) = (self.credentials_of(i), SimDisk::new(cluster_types::Seed::new(i as u64)));
            self.machines.push(Machine { credentials, disk, addr, process: None, leaving: false });
        }
        self.reap(i);
        let (origin, reports) = (self.origin, Arc::clone(&self.reports));
        let machine = &mut self.machines[i];
        let runtime = runtime();
        let entered = runtime.enter();
        let bind = machine.addr.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0)));
        let transport = QuicTransport::bind(bind, QuicConfig::default(), &machine.credentials)
            .unwrap_or_else(|e| panic!("node {i} got no endpoint at {bind}: {}", display_chain(&e)));
        let host = Host::system(Arc::new(transport)).unwrap_or_else(|e| panic!("no randomness: {e}"));
        let host = Host { storage: Arc::new(machine.disk.clone()), ..host };
        let builder = Cluster::builder(machine.credentials.clone(), self.profile).for_trials().state(STATE_FILE);
        let cluster =
            builder.start_on(host).unwrap_or_else(|e| panic!("node {i} did not start: {}", display_chain(&e)));
        drop(entered);
        machine.addr = Some(cluster.local_addr());
        let mut events = cluster.subscribe();
        let world = self.runtime.as_ref().unwrap_or_else(|| unreachable!("taken only by the drop"));
        // Ends with the event bus or with the world.
        drop(world.spawn(async move {
            while let Some(delivery) = events.recv().await {
                if let Delivery::Event { event, .. } = delivery {
                    let at = Instant::after_origin(origin.elapsed());
                    let reported = Reported { at, by: i, kind: event.kind.clone() };
                    reports.lock().push(reported);
                }
            }
        }));
        let node = cluster.clone();
        let through: Vec<JoinSeed> = seeds.into_iter().chain(node.membership().remembered()).collect();
        // Ends with the node's runtime.
        drop(runtime.spawn(async move {
            if !through.is_empty() {
                // Each failed round is reported as an event.
                let _ = node.membership().join_retrying(through).await;
            }
        }));
        machine.process = Some(Running { cluster, runtime, stopped: None });
        machine.leaving = false;
    }

    /// Shuts down a node's runtime first, then drops everything else, so the node cannot announce its departure.
    fn kill(&mut self, i: usize) {
        if let Some(Running { cluster, runtime, stopped }) = self.machines[i].process.take() {
            // A blocked thread could not end.
            drop(stopped);
            runtime.shutdown_timeout(KILL_TIMEOUT);
            drop(cluster);
        }
    }

    /// Waits until a node that was told to leave has shut down.
    fn reap(&mut self, i: usize) {
        if !self.machines[i].leaving {
            return;
        }
        let Some(process) = self.machines[i].process.take() else { return };
        // A second call waits for the first and returns the same report.
        let report = self.world().block_on(process.cluster.shutdown(SHUTDOWN_TIMEOUT));
        if !report.is_clean() {
            self.troubles.add(format!("node {i} did not stop cleanly: {report}"));
        }
        process.runtime.shutdown_timeout(KILL_TIMEOUT);
    }

    fn leave(&mut self, i: usize) {
        self.machines[i].leaving = true;
        if let Some(process) = &self.machines[i].process {
            let cluster = process.cluster.clone();
            // Ends with the node's runtime.
            drop(process.runtime.spawn(async move {
                cluster.shutdown(SHUTDOWN_TIMEOUT).await;
            }));
        }
    }

    fn pause(&mut self, i: usize) {
        let Some(process) = &mut self.machines[i].process else { return };
        let (go_on, wait) = sync_channel::<()>(1);
        process.stopped = Some(go_on);
        // This blocks the node's only thread: nothing in the node runs, and arriving packets are not read.
        drop(process.runtime.spawn(async move {
            // Whether the sender sends or is dropped, the node continues.
            let _ = wait.recv();
        }));
    }

    fn resume(&mut self, i: usize) {
        if let Some(process) = &mut self.machines[i].process {
            process.stopped = None;
        }
    }

    fn running(&self, i: usize) -> Option<&Running> {
        self.machines.get(i)?.process.as_ref().filter(|_| !self.machines[i].leaving)
    }
}

const fn can_act(act: &Act) -> bool {
    matches!(
        act,
        Act::Start { .. }
            | Act::StartAt { .. }
            | Act::Crash(_)
            | Act::Leave(_)
            | Act::Pause(_)
            | Act::Resume(_)
            | Act::Wipe(_)
            | Act::Disk { .. }
            | Act::CloseLinks { .. }
    )
}

impl World for LoopbackWorld {
    fn act(&mut self, act: &Act) -> bool {
        match act {
            Act::Start { node, seeds } => self.start(*node, None, seeds),
            Act::StartAt { node, place, seeds } => {
                self.reap(*place);
                let addr = self.machines[*place].addr;
                self.start(*node, addr, seeds);
            }
            Act::Crash(node) => self.kill(*node),
            Act::Leave(node) => self.leave(*node),
            Act::Pause(node) => self.pause(*node),
            Act::Resume(node) => self.resume(*node),
            Act::Wipe(node) => {
                self.machines[*node].disk.wipe();
                self.machines[*node].credentials = self.credentials_of(*node);
            }
            Act::Disk { node, slow_by_ms, full } => {
                self.machines[*node].disk.set(Duration::from_millis(*slow_by_ms), *full);
            }
            Act::CloseLinks { node, to } => {
                if let Some(process) = self.running(*node) {
                    process.cluster.close_links(&name_of(*to));
                }
            }
            _ => return false,
        }
        true
    }

    fn run_for(&mut self, span: Duration) {
        self.world().block_on(async { tokio::time::sleep(span).await });
    }

    fn now(&self) -> Instant {
        Instant::after_origin(self.origin.elapsed())
    }

    fn reports(&self) -> Vec<Reported> {
        let mut reports = self.reports.lock().clone();
        reports.sort_by_key(|reported| reported.at);
        reports
    }

    fn state(&self, i: usize, j: usize) -> Option<State> {
        self.running(i)?.cluster.member(name_of(j).as_str()).map(|member| member.state)
    }

    /// Always 0: only the operating system knows.
    fn bytes_sent(&self) -> u64 {
        0
    }

    fn loose_ends(&self) -> Vec<String> {
        Vec::new()
    }

    fn finish(&mut self) -> Vec<String> {
        for i in 0..self.machines.len() {
            self.resume(i);
            if self.running(i).is_some() {
                self.leave(i);
            }
        }
        (0..self.machines.len()).for_each(|i| self.reap(i));
        self.troubles.all()
    }

    /// A run in real time is not reproducible, so the hash is always 0.
    fn trace_hash(&self) -> (u128, u64) {
        (0, self.reports().len() as u64)
    }
}

impl Drop for LoopbackWorld {
    fn drop(&mut self) {
        (0..self.machines.len()).for_each(|i| self.kill(i));
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
