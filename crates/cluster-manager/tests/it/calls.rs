//! Calls as applications make them: forwarded, answered with messages, held open, and in the middle of a shutdown.

mod ending;
mod itself;
mod jams;
mod like_tasks;
mod limits;
mod order;
mod parallel;
mod rig;
mod starving;
