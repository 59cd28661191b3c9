//! Arguments of the commands that change a running agent, and of those that watch or save its state.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use cluster_admin::internal::list::key_value;
use cluster_manager::{JoinSeed, NodeId};

use super::admin::{AdminArgs, loopback};

#[derive(Debug, Clone, Args)]
pub(crate) struct JoinArgs {
    /// Members to join through; any one is enough
    #[arg(required = true, value_name = "HOST[:PORT]", value_parser = JoinSeed::with_default_port)]
    pub(crate) seeds: Vec<JoinSeed>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ForgetArgs {
    /// The member to forget
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MetaArgs {
    /// Keys to set, with their values
    #[arg(value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) set: Vec<(String, String)>,
    /// A key to remove; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) unset: Vec<String>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct BroadcastArgs {
    /// The text, at most 200 bytes
    pub(crate) text: String,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LogArgs {
    /// As in CLUSTER_LOG: error, warn, info, debug, trace, or levels by target
    pub(crate) levels: String,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// The time between two updates
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    pub(crate) every: humantime::Duration,
    /// Print the state once and exit
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PageArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Where to serve the page; port 0 picks a free port
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0", value_parser = loopback)]
    pub(crate) at: SocketAddr,
    /// Let the page open keys of durable state. Whoever has its URL can then read states and messages
    #[arg(long)]
    pub(crate) data: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DebugArgs {
    /// The directory; created if it does not exist
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
