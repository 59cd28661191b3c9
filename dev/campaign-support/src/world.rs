//! What lies outside the simulated machines and survives their crashes: the operator's settings and the history.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use cluster_manager::{Cluster, Roster};
use cluster_testkit::SimNode;
use cluster_testkit::internal::name_of;

use crate::history::History;

/// An error that fails the run.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// One second.
pub const S: Duration = Duration::from_secs(1);
/// The number of nodes at the start of a run.
pub const NODES: usize = 6;
/// The time within which a healthy cluster must answer a call.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The rate at which each node must call while the world is under load.
pub const CALLS_PER_SECOND: u32 = 4;

/// The state that the nodes and the nemesis of one run share.
#[derive(Debug, Default)]
pub struct World {
    /// The calls of all nodes.
    pub history: History,
    /// Whether the nemesis wants some writes to time out and arrive late.
    pub is_database_flaky: bool,
    /// Whether the nodes should make calls.
    pub is_under_load: bool,
    /// Whether goodput has returned after the last fault.
    pub has_recovered: bool,
    pub(crate) voters: [usize; 3],
    /// The nodes that have the roster in their settings: all that vote or once did.
    pub(crate) with_roster: BTreeSet<usize>,
    /// Which state file each node starts with. A new number loses the file, and an earlier one restores a backup.
    pub(crate) state_files: [u64; NODES],
}

impl World {
    /// Makes the value for `Simulation::sharing`. The first three nodes vote.
    pub fn new() -> Mutex<Self> {
        Mutex::new(Self { voters: [0, 1, 2], with_roster: [0, 1, 2].into(), ..Self::default() })
    }

    pub(crate) fn roster(&self) -> Roster {
        Roster::new(self.voters.map(name_of)).unwrap()
    }
}

/// Locks the node's world for one access.
pub fn with<T>(node: &SimNode, access: impl FnOnce(&mut World) -> T) -> T {
    access(&mut node.shared::<Mutex<World>>().lock().unwrap())
}

/// Starts a node with the settings and the state file that the operator has given it.
pub async fn start(node: &SimNode) -> Result<Cluster, Failure> {
    let builder = with(node, |world| {
        let roster = world.with_roster.contains(&node.index()).then(|| world.roster());
        let state = format!("state-{}.json", world.state_files[node.index()]);
        node.builder().state(state).configure(|config| config.roster = roster)
    });
    Ok(node.start(builder).await?)
}
