//! How commands reach an agent: at its admin address, at its socket, or over a link with a client's certificate.

use clap::Args;
use cluster_admin::internal::cli::AdminAt;
pub(super) use cluster_admin::internal::cli::loopback;
use cluster_admin::internal::keys::KeyArgs;
use cluster_admin::internal::list::List;
use cluster_manager::NodeId;

/// Which agent a command asks.
#[derive(Debug, Clone, Args)]
pub(crate) struct AdminArgs {
    /// The agent's admin address or socket on this machine [default: this user's default socket]
    #[arg(long, env = "CLUSTER_ADMIN", value_name = "IP:PORT|PATH")]
    pub(crate) admin: Vec<List<AdminAt>>,
    /// Ask any member at its address instead, over a link and with a client's certificate (--as or --cert)
    #[arg(long, env = "CLUSTER_REMOTE", value_name = "HOST[:PORT]")]
    pub(crate) remote: Option<String>,
    /// The client to act as; its certificate is in the --pki directory
    #[arg(long = "as", env = "CLUSTER_AS", value_name = "CLIENT", help_heading = "Identity")]
    pub(crate) client: Option<NodeId>,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
}
