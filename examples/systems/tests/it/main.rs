//! The four systems in the simulated world: machines pause, crash and return, and networks split and lose packets.

mod cache;
mod orders;
mod pubsub;
mod scheduler;
mod sequences;

use std::time::Duration;

const S: Duration = Duration::from_secs(1);
