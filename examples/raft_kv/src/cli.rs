//! The command line.

/// Prints a line. Fails if standard output is closed, as behind `| head`.
macro_rules! say {
    ($($words:tt)*) => {{
        use std::io::Write as _;
        writeln!(std::io::stdout(), $($words)*)
    }};
}

mod ask;
mod bench;
mod demo;
mod http;
mod serve;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use cluster_manager::NodeId;
use raft_kv::Failure;

/// A key-value store that survives the loss of nodes.
///
/// `raft_kv demo` shows it: it runs five processes, and kills one of them while clients write.
#[derive(Debug, Parser)]
#[command(name = "raft_kv", version, propagate_version = true, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs a node of the store.
    Serve(Serve),
    /// Sets the value of a key, and prints the previous one.
    Put {
        /// The key.
        key: String,
        /// The new value.
        value: String,
        #[command(flatten)]
        client: Connect,
    },
    /// Prints the value of a key. Exits with 1 if it has none.
    Get {
        /// The key.
        key: String,
        /// Read from any one node: faster, and possible without a leader, but the value may be outdated.
        #[arg(long)]
        stale: bool,
        #[command(flatten)]
        client: Connect,
    },
    /// Removes a key, and prints its last value.
    Del {
        /// The key.
        key: String,
        #[command(flatten)]
        client: Connect,
    },
    /// Prints every change as it is made, until stopped.
    Watch {
        /// Only keys with this prefix; by default, all keys.
        #[arg(default_value = "")]
        prefix: String,
        #[command(flatten)]
        client: Connect,
    },
    /// Prints the state of a node, and which node leads.
    Status {
        #[command(flatten)]
        client: Connect,
    },
    /// Writes for a while, and prints the number of writes per second and how long they took.
    Bench {
        /// How many clients write at the same time.
        #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
        clients: u32,
        /// How long to write.
        #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
        time: Duration,
        /// The size of a value in bytes.
        #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
        size: u32,
        #[command(flatten)]
        client: Connect,
    },
    /// Starts five nodes on this machine, writes, kills the leader, and checks that nothing is lost.
    Demo,
}

/// How to reach the store.
#[derive(Debug, Clone, Args)]
struct Connect {
    /// The address of a node, as `HOST:PORT`. One is enough, several are better.
    #[arg(long = "host", value_name = "HOST:PORT", env = "RAFT_KV_HOSTS", value_delimiter = ',', required = true)]
    hosts: Vec<String>,
    /// The directory with the certificates, created by `cluster pki init`.
    #[arg(long, env = "RAFT_KV_PKI")]
    pki: PathBuf,
    /// How long to keep trying.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    timeout: Duration,
}

/// The settings of a node.
#[derive(Debug, Clone, Args)]
struct Serve {
    /// The node's name, as in its certificate.
    #[arg(long)]
    name: NodeId,
    /// The directory with the certificates, created by `cluster pki init`.
    #[arg(long, env = "RAFT_KV_PKI")]
    pki: PathBuf,
    /// The directory for the log and the values; created if it does not exist.
    #[arg(long)]
    data: PathBuf,
    /// The address to listen on, and the node's port in the cluster.
    #[arg(long, default_value = "127.0.0.1:0")]
    bind: std::net::SocketAddr,
    /// Nodes to join, as `HOST:PORT`. The first node needs none, nor does a node that restarts.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<cluster_manager::JoinSeed>,
    /// The initial members of the group, including this node: the same list for each node. Needed only at the first
    /// start.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    voters: Vec<NodeId>,
    /// Also serve HTTP here: `GET`, `PUT` and `DELETE` on `/keys/KEY`, and `GET /status`. There is no authentication,
    /// so use a local address.
    #[arg(long, value_name = "ADDRESS:PORT")]
    http: Option<std::net::SocketAddr>,
}

impl Cli {
    /// Runs the command. Returns `false` if the answer is no.
    pub(crate) async fn run(self) -> Result<bool, Failure> {
        match self.command {
            Command::Serve(node) => serve::run(node).await.map(|()| true),
            Command::Put { key, value, client } => ask::put(&client.open().await?, key, value).await,
            Command::Get { key, stale, client } => ask::get(&client.open().await?, key, stale).await,
            Command::Del { key, client } => ask::del(&client.open().await?, key).await,
            Command::Watch { prefix, client } => ask::watch(&client.follow().await?, prefix).await,
            Command::Status { client } => ask::status(&client.open().await?).await,
            Command::Bench { clients, time, size, client } => {
                bench::run(client.open().await?, clients, time, size as usize).await.map(|()| true)
            }
            Command::Demo => demo::run().await.map(|()| true),
        }
    }
}
