//! Starts processes: creates what they run on, tells them their seeds, and listens to their events.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use cluster_manager::{ClusterConfig, JoinSeed};
use cluster_pool::Credentials;
use cluster_pool::identity::internal::{CredentialsInternals, display_chain};
use cluster_pool::identity::{NodeSecret, Validity};
use cluster_types::{NodeId, Seed};

use super::traffic::{self, Talker};
use super::transfer::CountingSink;
use super::{StackWorld, load};
use crate::bounds::SPAN_MAX;
use crate::host::disk::SimDisk;
use crate::host::gate::Gate;
use crate::host::machine::{Machine, Witness, quic_seed};
use crate::host::owner::Owner;
use crate::host::signal::Signal;
use crate::host::stops::Stops;
use crate::host::{Lives, Process, SimHost, SimWallClock, Values};
use crate::program::{ProgramError, SimNode, System};
use crate::world::{ORIGIN_UNIX_MS, addr_of, name_of};

impl StackWorld {
    /// Starts node `i`, which must be the next number, or starts a new process of it after a crash or a stop. It joins
    /// through `seeds`.
    ///
    /// # Panics
    /// If the node is already running, or if a number is skipped.
    pub fn start(&mut self, i: usize, seeds: &[usize]) {
        self.start_with(i, self.seeds_of(seeds));
    }

    /// Starts node `i`, which must be the next number, at the address of a node whose process has ended: another
    /// machine has taken its place, under its own name.
    ///
    /// # Panics
    /// If `i` is not the next number, or if the node at `place` is still running.
    pub fn start_in_place_of(&mut self, i: usize, place: usize, seeds: &[usize]) {
        assert_eq!(i, self.hosts.len(), "a newcomer must take the next number");
        let former = &mut self.hosts[place];
        assert!(former.running().is_none(), "node {place} is still running");
        let addr = former.addr;
        if former.stopping {
            let left = self.reap(place);
            self.note_leak(place, left);
        }
        self.add_host(name_of(i), addr);
        self.start_with(i, self.seeds_of(seeds));
    }

    /// Starts node `i`, which must be the next number, under the name of another node, which may still run: a scheduler
    /// replaces a pod that it cannot reach.
    ///
    /// # Panics
    /// If `i` is not the next number.
    pub fn start_replacement(&mut self, i: usize, of: usize, seeds: &[usize]) {
        assert_eq!(i, self.hosts.len(), "a newcomer must take the next number");
        self.add_host(self.hosts[of].name.clone(), addr_of(i));
        self.start_with(i, self.seeds_of(seeds));
    }

    pub(super) fn start_with(&mut self, i: usize, seeds: Vec<JoinSeed>) {
        self.note(&format!("start {i} through {seeds:?}"));
        if i == self.hosts.len() {
            self.add_host(name_of(i), addr_of(i));
        } else if self.hosts.get(i).is_some_and(|host| host.stopping) {
            let left = self.reap(i);
            self.note_leak(i, left);
        }
        let process = self.boot(i);
        self.live.insert(self.node_of(&process, Vec::new()));
        match self.system.clone() {
            Some(system) => {
                let node = self.node_of(&process, seeds);
                let errors = self.program_errors.clone();
                let (asked_to_stop, has_returned) =
                    (Arc::clone(&process.asked_to_stop), Arc::clone(&process.has_returned));
                process.workload.spawn_here(async move {
                    if let Some(error) = system(node).await.filter(|_| !asked_to_stop.load(Ordering::Relaxed)) {
                        errors.add(Owner::Node(i), &error);
                    }
                    has_returned.store(true, Ordering::Relaxed);
                });
            }
            None => self.start_plain(i, &process, seeds),
        }
        self.hosts[i].process = Some(process);
    }

    /// Starts a node that handles what scenarios send, and takes part in the background traffic.
    fn start_plain(&self, i: usize, process: &Process, mut seeds: Vec<JoinSeed>) {
        let _entered = self.runtime.enter();
        let (machine, run) = (&process.machine, (i, self.hosts[i].boots));
        let routes = load::serve(CountingSink::serve(), &self.ledger, run, machine.config.quic.stream_window);
        let router = traffic::serve(routes, &self.ledger, run, self.config.handling).build();
        let builder = machine.builder().router(router.unwrap_or_else(|e| panic!("one handler per channel: {e}")));
        let cluster =
            machine.start(builder).unwrap_or_else(|e| panic!("node {i} did not start: {}", display_chain(&e)));
        seeds.extend(cluster.membership().remembered());
        let workload = process.workload.clone();
        let talker = self.config.traffic.map(|until| Talker {
            cluster: cluster.clone(),
            ledger: self.ledger.clone(),
            run,
            draws: self.seed.derive("traffic", i as u64).derive("boot", run.1).stream(),
            tasks: process.workload.clone(),
            until: self.origin + until.min(SPAN_MAX),
        });
        process.application.spawn_here(async move {
            if !seeds.is_empty() {
                // Each failed round is reported as an event. An error means that the node has stopped.
                let _ = cluster.membership().join_retrying(seeds).await;
            }
            if let Some(talker) = talker {
                workload.spawn_here(talker.talk());
            }
        });
    }

    /// Sets the system that every process runs from now on, and the number of machines it is told. The system starts
    /// the node; without a system, the world does.
    pub(crate) fn set_system(&mut self, system: System, size: usize) {
        self.system = Some(system);
        self.size = size;
    }

    /// The values that all processes and clients of this world share.
    pub(crate) const fn shared(&self) -> &Values {
        &self.shared
    }

    /// Running nodes whose systems have not started them yet.
    pub(crate) fn unstarted(&self) -> Vec<usize> {
        self.running().into_iter().filter(|&i| self.process(i).cluster().is_none()).collect()
    }

    /// The errors of the nodes' systems and of the clients.
    pub(crate) fn program_errors(&self) -> Vec<ProgramError> {
        self.program_errors.all()
    }

    fn node_of(&self, process: &Process, seeds: Vec<JoinSeed>) -> SimNode {
        let Process { machine, exposed, workload, .. } = process;
        let seed = self.seed.derive("workload", machine.index as u64).derive("boot", machine.boots);
        let (machine, tasks, exposed) = (machine.clone(), workload.clone(), exposed.clone());
        SimNode { machine, seeds, seed, tasks, exposed }
    }

    /// Creates a gate for the tasks of a process, which run in the order that the world is configured for.
    pub(super) fn gate(&self, whose: String, order: Seed) -> Gate {
        let (runtime, troubles) = (self.runtime.handle().clone(), self.troubles.clone());
        if self.config.shuffled {
            Gate::shuffled(runtime, whose, troubles, order)
        } else {
            Gate::new(runtime, whose, troubles)
        }
    }

    /// Issues new credentials. Their secret follows from the seed, because connection ids are derived from it.
    pub(super) fn issue(&self, name: &NodeId, validity: Validity) -> Credentials {
        let issued = self.authority.issue(name, validity);
        let secret = quic_seed(
            self.seed.derive(name.as_str(), self.now().since_origin().as_millis() as u64).derive("secret", 0),
        );
        issued
            .unwrap_or_else(|e| panic!("the world needs certificates: {e}"))
            .with_secret(NodeSecret::from_bytes(secret))
            .with_provider(super::signatures::provider())
    }

    fn add_host(&mut self, name: NodeId, addr: SocketAddr) {
        let i = self.hosts.len();
        let credentials = self.issue(&name, Validity::days(ORIGIN_UNIX_MS / 1_000, 30));
        self.hosts.push(SimHost {
            name,
            addr,
            credentials,
            wall_clock: Arc::new(SimWallClock::new(self.runtime.handle().clone(), self.origin)),
            disk: SimDisk::new(self.seed.derive("disk", i as u64)),
            process: None,
            boots: 0,
            lives: Lives::default(),
            stopping: false,
            ended: None,
            stops: Stops::default(),
        });
    }

    fn boot(&mut self, i: usize) -> Process {
        let order = self.seed.derive("order", i as u64).derive("boot", self.hosts.get(i).map_or(0, |host| host.boots));
        let gate = |what: &str| self.gate(format!("{what} {i}"), order.derive(what, 0)).owned_by(Owner::Node(i));
        let (node, observer) = (gate("node"), gate("the observer of"));
        let (application, workload) = (gate("the owner of"), gate("the workload of"));
        let host = self.hosts.get_mut(i).unwrap_or_else(|| panic!("nodes are numbered from 0 without gaps"));
        assert!(host.process.is_none(), "node {i} is already running");
        host.boots += 1;
        host.stopping = false;
        host.stops = Stops::default();
        let (counts, run) = (self.ledger.counts.clone(), (i, host.boots));
        let mut config = ClusterConfig::new(self.config.profile);
        config.swim.lifelines = self.config.lifelines;
        self.config.configure.iter().for_each(|change| change(&mut config));
        self.config.configure_one.iter().for_each(|change| change(i, &mut config));
        let machine = Machine {
            index: i,
            boots: host.boots,
            size: self.size,
            is_later: self.config.later.contains(&i),
            addr: host.addr,
            config,
            credentials: host.credentials.clone(),
            unix_time: host.unix_time(),
            wall_clock: Arc::clone(&host.wall_clock),
            disk: host.disk.clone(),
            names: Arc::new(self.names.clone()),
            net: self.net.clone(),
            seed: self.seed.derive("node", i as u64).derive("boot", host.boots),
            node: node.clone(),
            links: self.has_handlers_in_application.then(|| application.clone()),
            observer: observer.clone(),
            started: Arc::new(OnceLock::new()),
            lives: Arc::clone(&host.lives),
            signal: Signal::default(),
            shared: self.shared.clone(),
            witness: Witness {
                origin: self.origin,
                reports: Arc::clone(&self.reports),
                starts: Arc::clone(&self.starts),
                trace: self.trace.clone(),
                packets: self.recorded.clone(),
                troubles: self.troubles.clone(),
                counted: Arc::new(move |word| counts.note_event(run, word)),
            },
        };
        Process {
            machine,
            exposed: Values::default(),
            asked_to_stop: Arc::default(),
            has_returned: Arc::default(),
            node,
            application,
            workload,
            observer,
        }
    }
}
