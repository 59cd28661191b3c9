//! The pool's tasks. Each runs in its task tracker, and ends when the pool stops.
//!
//! ```text
//! dial ---.                             .-- streams     serves inbound streams
//!         +--> install --> link_task ---+-- heartbeat   detects a dead path
//! accept -'                             '-- drain       closes without losing data
//! ```
//!
//! `dial` and `accept` each make a link. `install` puts it into its peer's slot, where it may replace another link or
//! lose to one. `link_task` then runs it until it ends. `certificates` and `maintenance` go over all links
//! periodically. `abandoned` runs the handlers whose callers have gone.
//!
//! A new task is started with `Shared::spawn`, or with `Shared::spawn_for`, which puts a data link's task on
//! `Shared::links`. It must end when `shutdown.stopped()` completes, because closing the pool waits for it.

pub(super) mod abandoned;
pub(super) mod accept;
pub(super) mod certificates;
pub(super) mod dial;
mod drain;
pub(super) mod heartbeat;
pub(super) mod install;
mod link_task;
pub(super) mod maintenance;
mod streams;
