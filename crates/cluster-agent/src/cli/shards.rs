//! Arguments of the commands for shards.

use clap::Args;

use super::admin::AdminArgs;

#[derive(Debug, Clone, Args)]
pub(crate) struct ShardsArgs {
    /// Show only this group, with the shards of each member
    pub(crate) group: Option<String>,
    /// Show only the shard and the owner of this key; fails if it has no owner
    #[arg(value_name = "KEY")]
    pub(crate) shard_key: Option<String>,
    /// Take a key in the form in which it is printed, with double quotes and escapes
    #[arg(long)]
    pub(crate) quoted: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DrainArgs {
    /// Wait until other members serve all its shards, and fail if that takes longer than this
    #[arg(long, value_name = "DURATION")]
    pub(crate) wait: Option<humantime::Duration>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
