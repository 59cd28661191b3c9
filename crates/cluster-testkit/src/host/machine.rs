//! The environment of a process when it starts: certificate, disk, address and task spawner. With these it starts its
//! node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_manager::internal::{BuilderInternals, ConfigInternals};
use cluster_manager::pool::transport::UnixTime;
use cluster_manager::{Cluster, ClusterBuilder, ClusterConfig, Credentials, Delivery, Host, Profile, StartError};
use cluster_pool::resolver::Resolver;
use cluster_pool::{QuicTransport, Transport};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, Seed};
use tokio::time::Instant as Moment;

use super::disk::{STATE_FILE, SimDisk};
use super::gate::Gate;
use super::signal::Signal;
use super::tap::{Packets, Tap};
use super::{Lives, SimWallClock, Values};
use crate::later::LaterTransport;
use crate::naming::Reported;
use crate::net::SimNet;
use crate::panics::ProblemLog;
use crate::subscriber::Subscriber;
use crate::trace::Trace;

/// One process, both before and after it has started its node. Cheap to clone; all clones are the same process.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) index: usize,
    /// The number of this process among those of the node, from 1.
    pub(crate) boots: u64,
    /// Whether its node simulates a later version.
    pub(crate) is_later: bool,
    /// The number of machines in the schedule.
    pub(crate) size: usize,
    pub(crate) addr: SocketAddr,
    /// The settings that all nodes of the world share.
    pub(crate) config: ClusterConfig,
    pub(crate) credentials: Credentials,
    pub(crate) unix_time: UnixTime,
    pub(crate) wall_clock: Arc<SimWallClock>,
    pub(crate) disk: SimDisk,
    pub(crate) names: Arc<dyn Resolver>,
    pub(crate) net: SimNet,
    /// The seed of this process.
    pub(crate) seed: Seed,
    pub(crate) node: Gate,
    /// Runs data links and handlers, if `node` does not.
    pub(crate) links: Option<Gate>,
    pub(crate) observer: Gate,
    pub(crate) started: Arc<OnceLock<Started>>,
    pub(crate) lives: Lives,
    pub(crate) signal: Signal,
    /// The values that all participants of this world share.
    pub(crate) shared: Values,
    pub(crate) witness: Witness,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("index", &self.index).field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// A node that was started by a process.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) cluster: Cluster,
    /// The node's incarnation when it started.
    pub(crate) first: Option<u64>,
    /// The state that the world's own subscriber derives from the node's events.
    pub(crate) subscriber: Arc<Mutex<Subscriber>>,
}

/// Everything that all nodes have reported so far.
pub(crate) type Reports = Arc<Mutex<Vec<Reported>>>;

/// The node, the process number and the time since the world's origin, for each started node.
pub(crate) type Starts = Arc<Mutex<Vec<(usize, u64, Duration)>>>;

/// Where the world records what nodes report.
#[derive(Clone)]
pub(crate) struct Witness {
    pub(crate) origin: Moment,
    pub(crate) reports: Reports,
    pub(crate) starts: Starts,
    pub(crate) trace: Trace,
    /// `None` if the packets of membership are not recorded.
    pub(crate) packets: Option<Packets>,
    pub(crate) troubles: ProblemLog,
    /// Called with the name of each event.
    pub(crate) counted: Arc<dyn Fn(&'static str) + Send + Sync>,
}

impl Machine {
    /// A builder with this world's settings, but without handlers.
    pub(crate) fn builder(&self) -> ClusterBuilder {
        let builder = Cluster::builder(self.credentials.clone(), Profile::Lan);
        builder.configure(|config| config.clone_from(&self.config)).state(STATE_FILE)
    }

    /// Writes a line to the trace.
    pub(crate) fn note(&self, text: &str) {
        self.witness.trace.note_text(self.witness.origin.elapsed(), text);
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.started.get().map(|started| &started.cluster)
    }

    /// Starts the node of this process.
    ///
    /// # Errors
    /// Like [`ClusterBuilder::start_on`], or the process has already started a node.
    pub(crate) fn start(&self, builder: ClusterBuilder) -> Result<Cluster, StartError> {
        if self.started.get().is_some() {
            return Err(StartError::Thread(std::io::Error::other("this process has started a node before")));
        }
        let mut quic = builder.settings().quic.clone();
        quic.rng_seed = Some(quic_seed(self.seed));
        quic.unix_time = Some(Arc::clone(&self.unix_time));
        let socket = Arc::new(self.net.bind(self.index, self.addr));
        let transport = QuicTransport::over(socket, Arc::new(self.node.clone()), quic, &self.credentials)?;
        let mut transport: Arc<dyn Transport> = self.net.with_tcp(transport);
        if let Some(packets) = self.witness.packets.clone() {
            transport = Tap { packets, origin: self.witness.origin, node: self.index }.on(transport);
        }
        let host = Host {
            links: self.links.clone().map(|gate| Arc::new(gate) as _),
            lifelines: self.config.swim.lifelines.then(|| Arc::new(self.net.lifelines(self.index)) as _),
            transport: if self.is_later { Arc::new(LaterTransport::new(transport)) } else { transport },
            spawner: Arc::new(self.node.clone()),
            wall_clock: Arc::clone(&self.wall_clock) as _,
            resolver: Arc::clone(&self.names),
            storage: Arc::new(self.disk.clone()),
            seed: self.seed.draw(0),
        };
        let builder = builder.for_trials().without_rejoining().configure(|config| config.vote_without_state());
        let cluster = builder.start_on(host)?;
        self.lives.lock().push(cluster.life());
        let subscriber = self.observe(&cluster);
        let starts = &self.witness.starts;
        starts.lock().push((self.index, self.boots, self.witness.origin.elapsed()));
        // It was checked above to be unset, and all this runs on one thread.
        let _ = self.started.set(Started { cluster: cluster.clone(), first: own_incarnation(&cluster), subscriber });
        Ok(cluster)
    }

    /// Records what the node reports.
    fn observe(&self, cluster: &Cluster) -> Arc<Mutex<Subscriber>> {
        let mut events = cluster.subscribe();
        let Witness { origin, reports, trace, troubles, counted, .. } = self.witness.clone();
        let by = self.index;
        let subscriber = Arc::new(Mutex::new(Subscriber::of(cluster.node().clone())));
        let taking = Arc::clone(&subscriber);
        self.observer.spawn_here(async move {
            while let Some(delivery) = events.recv().await {
                let at = origin.elapsed();
                taking.lock().take(&delivery);
                match delivery {
                    Delivery::Event { event, .. } => {
                        trace.note_report(at, by, &event.kind);
                        counted(event.kind.as_str());
                        let reported = Reported { at: Instant::after_origin(at), by, kind: event.kind.clone() };
                        reports.lock().push(reported);
                    }
                    // The checks would be wrong if events were missing.
                    Delivery::Lagged { missed } => troubles.add(format!("{missed} events of node {by} were missed")),
                    Delivery::Snapshot { .. } => {}
                }
            }
        });
        subscriber
    }
}

fn own_incarnation(cluster: &Cluster) -> Option<u64> {
    let Ok(Delivery::Snapshot { state, .. }) = cluster.subscribe().try_recv() else { return None };
    state.member(cluster.node().as_str()).map(|own| own.claim.incarnation.get())
}

/// Expands the seed to the 32 bytes that quinn needs.
pub(crate) fn quic_seed(seed: Seed) -> [u8; 32] {
    let seed = seed.derive("quic", 0);
    let mut bytes = [0; 32];
    for (n, chunk) in bytes.chunks_mut(8).enumerate() {
        chunk.copy_from_slice(&seed.draw(n as u64).to_le_bytes());
    }
    bytes
}
