//! Arguments of the commands about leaders.

use std::ffi::OsString;

use clap::Args;
use cluster_manager::Roster;

use super::admin::AdminArgs;

#[derive(Debug, Clone, Args)]
pub(crate) struct LockArgs {
    /// The name to hold: 1 to 128 bytes
    pub(crate) name: String,
    /// The program and its arguments. It finds the fencing token in CLUSTER_LOCK_TOKEN. It gets SIGTERM when the agent
    /// stops, and is killed before the lock can be lost
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Fail if the lock is not acquired within this time [default: wait for ever]
    #[arg(long, value_name = "SPAN")]
    pub(crate) timeout: Option<humantime::Duration>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RosterArgs {
    /// The names of the voters, with commas between them
    #[arg(value_name = "NAMES")]
    pub(crate) roster: Roster,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
