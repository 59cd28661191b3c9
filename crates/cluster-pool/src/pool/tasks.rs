//! The pool's tasks.

pub(super) mod accept;
pub(super) mod certificates;
pub(super) mod dial;
mod drain;
mod heartbeat;
pub(super) mod install;
mod link_task;
pub(super) mod maintenance;
mod streams;
