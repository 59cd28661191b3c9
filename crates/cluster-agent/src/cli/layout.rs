//! Arguments of the commands for the layout of replicated data.

use clap::{ArgGroup, Args, Subcommand};
use cluster_admin::internal::list::key_value;
use cluster_manager::NodeId;

use super::admin::AdminArgs;

#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct LayoutArgs {
    #[command(subcommand)]
    command: Option<LayoutCommand>,
    #[command(flatten)]
    output: LayoutOutput,
}

impl LayoutArgs {
    pub(crate) fn into_command(self) -> LayoutCommand {
        self.command.unwrap_or(LayoutCommand::Show(self.output))
    }
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum LayoutCommand {
    /// Show the stores, the phase, and what a change waits for. This is the default
    Show(LayoutOutput),
    /// Create the first layout, once, while all its stores run. No data is copied or deleted
    Create(CreateArgs),
    /// Add, remove, replace or alter stores, and show the share of keys that move
    Apply(ApplyArgs),
    /// Give up a change that is still copying, and return to the former stores
    Abandon(AbandonArgs),
}

impl LayoutCommand {
    pub(crate) const fn output(&self) -> &LayoutOutput {
        match self {
            Self::Show(output)
            | Self::Create(CreateArgs { output, .. })
            | Self::Apply(ApplyArgs { output, .. })
            | Self::Abandon(AbandonArgs { output, .. }) => output,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LayoutOutput {
    /// Wait until the layout is stable and its running stores have ended their deletions, and fail if that takes longer than this
    #[arg(long, value_name = "DURATION")]
    pub(crate) wait: Option<humantime::Duration>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct CreateArgs {
    /// The stores. Their zones and places come from their metadata
    #[arg(value_name = "STORE", required_unless_present = "from_members", value_delimiter = ',')]
    pub(crate) stores: Vec<NodeId>,
    /// Take all members with this metadata as the stores
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, conflicts_with = "stores")]
    pub(crate) from_members: Option<(String, String)>,
    /// How many stores keep each key. It can never be changed, and may exceed the number of stores
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    pub(crate) replicas: u8,
    /// A store's relative share of the keys; 1 by default
    #[arg(long, value_name = "STORE=N", value_delimiter = ',')]
    pub(crate) weight: Vec<String>,
    /// Fail unless keys get the owners of the placement with this id. Use it for stores that have data already
    #[arg(long, value_name = "ID")]
    pub(crate) expect: Option<String>,
    #[command(flatten)]
    pub(crate) output: LayoutOutput,
}

#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct ApplyArgs {
    /// Add a running store. Its zone and place come from its metadata
    #[arg(long, value_name = "STORE", value_delimiter = ',', group = "change")]
    pub(crate) add: Vec<NodeId>,
    /// Remove a store. It deletes its data once the layout is stable
    #[arg(long, value_name = "STORE", value_delimiter = ',', group = "change")]
    pub(crate) remove: Vec<NodeId>,
    /// Give exactly the keys of a store to its new disk, or to the store NEW
    #[arg(long, value_name = "STORE[=NEW]", value_delimiter = ',', group = "change")]
    pub(crate) replace: Vec<String>,
    /// Set a store's relative share of the keys
    #[arg(long, value_name = "STORE=N", value_delimiter = ',', group = "change")]
    pub(crate) weight: Vec<String>,
    /// Set a store's zone in the layout
    #[arg(long, value_name = "STORE=ZONE", value_delimiter = ',', group = "change")]
    pub(crate) zone: Vec<String>,
    /// Only show what would change
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Fail unless the layout still has this version, such as that of a dry run
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<u64>,
    #[command(flatten)]
    pub(crate) output: LayoutOutput,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AbandonArgs {
    /// The version that is copying, as `cluster layout` shows it. No other change is abandoned
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: u64,
    #[command(flatten)]
    pub(crate) output: LayoutOutput,
}
