//! Arguments of the commands for member keys.

use clap::{Args, Subcommand};
use cluster_admin::internal::list::key_value;
use cluster_manager::NodeId;

use super::admin::AdminArgs;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KvCommand {
    /// Show a key of every member that has it, or all keys; fails if a named key is not there
    Get(KvGetArgs),
    /// Set keys of this agent, all at once. They last until it stops
    #[command(alias = "put")]
    Set(KvSetArgs),
    /// Remove keys of this agent, all at once. Other members keep theirs
    Del(KvDelArgs),
    /// Print the keys of all members as JSON lines, then `caught_up`, then every change
    Watch(KvWatchArgs),
}

impl KvCommand {
    pub(crate) const fn admin(&self) -> &AdminArgs {
        match self {
            Self::Get(KvGetArgs { admin, .. })
            | Self::Set(KvSetArgs { admin, .. })
            | Self::Del(KvDelArgs { admin, .. })
            | Self::Watch(KvWatchArgs { admin, .. }) => admin,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KvGetArgs {
    /// The key; with --node, only its value is printed
    #[arg(value_name = "KEY")]
    pub(crate) name: Option<String>,
    /// Show the keys that begin with this
    #[arg(long, conflicts_with = "name")]
    pub(crate) prefix: Option<String>,
    /// Show only this member's keys
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<NodeId>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Print only the bytes of the value, without a line break after them
    #[arg(long, requires_all = ["name", "node"], conflicts_with = "json")]
    pub(crate) raw: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KvSetArgs {
    /// Keys of at most 256 bytes, with values of at most 64 KiB
    #[arg(required_unless_present = "file", value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) pairs: Vec<(String, String)>,
    /// A key whose value is the content of a UTF-8 file; may be repeated
    #[arg(long, value_name = "KEY=FILE", value_parser = key_value)]
    pub(crate) file: Vec<(String, String)>,
    /// Remove them after this time, unless they are set again
    #[arg(long, value_name = "DURATION")]
    pub(crate) ttl: Option<humantime::Duration>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KvDelArgs {
    /// The keys
    #[arg(required = true, value_name = "KEY")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KvWatchArgs {
    /// Only the keys that begin with this
    pub(crate) prefix: Option<String>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
