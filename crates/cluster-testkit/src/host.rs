//! A machine of a stack world: its address, certificate, wall clock, and the process that runs on it.

pub(crate) mod disk;
pub(crate) mod gate;
pub(crate) mod machine;
pub(crate) mod owner;
pub(crate) mod signal;
pub(crate) mod stops;
pub(crate) mod tap;

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use cluster_manager::host::WallClock;
use cluster_manager::{Cluster, Credentials, NodeId};
use cluster_types::Life;
use cluster_types::internal::sync::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::naming::ORIGIN_UNIX_MS;
use disk::SimDisk;
use gate::Gate;
use machine::Machine;
use stops::Stops;

/// A wall clock that follows virtual time, and can be changed.
#[derive(Debug)]
pub(crate) struct SimWallClock {
    /// The runtime whose time the clock follows, even when it is read from outside that runtime.
    runtime: Handle,
    origin: Instant,
    set_by_ms: AtomicI64,
    drift_ppm: AtomicI64,
}

impl SimWallClock {
    pub(crate) const fn new(runtime: Handle, origin: Instant) -> Self {
        Self { runtime, origin, set_by_ms: AtomicI64::new(0), drift_ppm: AtomicI64::new(0) }
    }

    pub(crate) fn step(&self, by_ms: i64) {
        self.set_by_ms.store(self.set_by_ms.load(Ordering::Relaxed).saturating_add(by_ms), Ordering::Relaxed);
    }

    /// Sets by how many parts per million the clock runs fast. The time it currently shows does not jump.
    pub(crate) fn drift(&self, ppm: i64) {
        let gained = self.gained_ms();
        self.drift_ppm.store(ppm, Ordering::Relaxed);
        self.step(gained - self.gained_ms());
    }

    fn passed_ms(&self) -> u64 {
        let _entered = self.runtime.enter();
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// How far the clock is ahead because it runs fast.
    fn gained_ms(&self) -> i64 {
        let passed = i64::try_from(self.passed_ms()).unwrap_or(i64::MAX);
        passed.saturating_mul(self.drift_ppm.load(Ordering::Relaxed)) / 1_000_000
    }
}

impl WallClock for SimWallClock {
    fn unix_ms(&self) -> u64 {
        let wrong_by = self.set_by_ms.load(Ordering::Relaxed).saturating_add(self.gained_ms());
        (ORIGIN_UNIX_MS + self.passed_ms()).saturating_add_signed(wrong_by)
    }
}

/// Holds one value of each type. Clones share the values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Values(Arc<Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>>);

impl Values {
    pub(crate) fn set<T: Any + Send + Sync>(&self, value: T) {
        self.0.lock().insert(TypeId::of::<T>(), Arc::new(value));
    }

    pub(crate) fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        Arc::clone(self.0.lock().get(&TypeId::of::<T>())?).downcast().ok()
    }
}

/// A process on a host. Clones are the same process.
#[derive(Debug, Clone)]
pub(crate) struct Process {
    /// The process's environment, and its node once it has started one.
    pub(crate) machine: Machine,
    /// The values that its system has exposed.
    pub(crate) exposed: Values,
    /// Whether the world has begun to shut its node down. Errors of its system after that are not findings.
    pub(crate) asked_to_stop: Arc<AtomicBool>,
    /// Whether its system has returned.
    pub(crate) has_returned: Arc<AtomicBool>,
    /// All tasks of the node: endpoint, loop and links.
    pub(crate) node: Gate,
    /// The tasks that the world runs as the node's owner: joining, stopping, sending transfers.
    pub(crate) application: Gate,
    /// The user's own tasks.
    pub(crate) workload: Gate,
    /// Records the node's events for the world. It is not part of the process.
    pub(crate) observer: Gate,
}

impl Process {
    /// The process's node, if it has started one.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.machine.cluster()
    }

    pub(crate) fn kill(&self) {
        [&self.workload, &self.application, &self.node, &self.observer].into_iter().for_each(Gate::kill);
    }
}

/// The lives of a host's processes so far, in order. Clones share one list.
pub(crate) type Lives = Arc<Mutex<Vec<Life>>>;

#[derive(Debug)]
pub(crate) struct SimHost {
    pub(crate) name: NodeId,
    pub(crate) addr: SocketAddr,
    /// The credentials outlive the process, as files would.
    pub(crate) credentials: Credentials,
    pub(crate) wall_clock: Arc<SimWallClock>,
    pub(crate) disk: SimDisk,
    /// `None` before the first process starts and after the last one has ended.
    pub(crate) process: Option<Process>,
    /// The number of processes so far.
    pub(crate) boots: u64,
    /// The lives of these processes.
    pub(crate) lives: Lives,
    /// Whether the current process was told to stop.
    pub(crate) stopping: bool,
    /// When the last process ended or was told to stop, since the world's origin.
    pub(crate) ended: Option<Duration>,
    /// How often the process's loop was stopped.
    pub(crate) stops: Stops,
}

impl SimHost {
    /// The wall clock in the form needed for checking certificates.
    pub(crate) fn unix_time(&self) -> cluster_manager::pool::transport::UnixTime {
        let clock = Arc::clone(&self.wall_clock);
        Arc::new(move || Duration::from_millis(clock.unix_ms()))
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running().is_some()
    }

    /// The process, if there is one and it was not told to stop.
    pub(crate) fn running(&self) -> Option<&Process> {
        self.process.as_ref().filter(|_| !self.stopping)
    }
}
