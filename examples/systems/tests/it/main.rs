//! The four systems in the simulated world: machines pause, crash and return, and networks split and lose packets.

mod cache;
mod orders;
mod pubsub;
mod scheduler;
mod sequences;

use std::time::Duration;

use cluster_manager::Roster;
use cluster_testkit::SimNode;

const S: Duration = Duration::from_secs(1);

/// All machines of the world vote.
fn roster_of(node: &SimNode) -> Roster {
    Roster::new(node.names().iter().map(|name| name.as_str())).unwrap()
}
