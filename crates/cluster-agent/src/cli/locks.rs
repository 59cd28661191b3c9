//! Arguments of the commands about leaders.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use cluster_admin::internal::list::List;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{NodeId, Roster};

use super::admin::AdminArgs;

#[derive(Debug, Clone, Args)]
#[command(mut_arg("remote", |arg| arg.help("Always refused: a lock needs the agent on this machine")))]
pub(crate) struct LockArgs {
    /// The lock's name: 1 to 128 bytes
    pub(crate) name: String,
    /// The program and its arguments. It finds the fencing token in CLUSTER_LOCK_TOKEN. It gets SIGTERM when the agent
    /// stops, and is killed before the lock can be lost
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Fail if the lock is not acquired within this time [default: wait for ever]
    #[arg(long, value_name = "DURATION")]
    pub(crate) timeout: Option<humantime::Duration>,
    /// Make one attempt, and use distinct exit codes: 75 if the lock is taken, 69 if the agent or the voters do not
    /// answer, 74 if the lock is lost, 126 or 127 if the command cannot be run
    #[arg(long = "try", conflicts_with = "timeout")]
    pub(crate) try_once: bool,
    /// Use the exit codes of --try, with this one if the lock is taken; 0 also silences the message
    #[arg(long, short = 'E', value_name = "CODE")]
    pub(crate) conflict_exit_code: Option<u8>,
    /// Keep the lock for this long even if the command ends sooner, so that a machine whose cron is late finds it taken
    #[arg(long, value_name = "DURATION")]
    pub(crate) hold_at_least: Option<humantime::Duration>,
    /// Kill the command this long after it was sent SIGTERM [default: only before the lock can be lost], and what it leaves
    /// running this long after its end (10s otherwise)
    #[arg(long, value_name = "DURATION")]
    pub(crate) kill_after: Option<humantime::Duration>,
}

impl LockArgs {
    /// How long the rest of a job may run after its command has ended.
    pub(crate) fn cleanup(&self) -> Duration {
        self.kill_after.map_or(Duration::from_secs(10), Into::into)
    }

    pub(crate) const fn has_distinct_codes(&self) -> bool {
        self.try_once || self.conflict_exit_code.is_some()
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RecoverArgs {
    /// The new voters, with commas between them. All must be running, and this agent must be one of them
    #[arg(value_name = "NEW_ROSTER", value_parser = roster)]
    pub(crate) roster: Roster,
    /// The lost voters, which you have made sure are not running. If they are only cut off, locks get two holders
    #[arg(long, value_name = "NAMES")]
    pub(crate) stopped: Vec<List<NodeId>>,
    /// Make all new fencing tokens higher than this one: the highest that your stores have seen
    #[arg(long, value_name = "N")]
    pub(crate) token_floor: Option<u64>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RosterArgs {
    /// The names of the voters, with commas between them
    #[arg(value_name = "NAMES", value_parser = roster, required_unless_present = "wait")]
    pub(crate) roster: Option<Roster>,
    /// Wait until the roster is in force and, on a voter, until all voters vote; fail after this long. Without NAMES,
    /// change nothing and wait for the roster that the agent has
    #[arg(long, value_name = "DURATION")]
    pub(crate) wait: Option<humantime::Duration>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

/// clap would print the error without its cause.
fn roster(text: &str) -> Result<Roster, String> {
    text.parse::<Roster>().map_err(|e| display_chain(&e))
}
