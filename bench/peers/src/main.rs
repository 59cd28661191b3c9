//! Compares other people's crates with ours in the same simulated world. `cargo run --release` lists the comparisons.

mod agents;
mod client;
mod contender;
mod foca_node;
mod keys;
mod links;
mod manager;
mod memberlist;
mod ours;
mod ping;
mod raft;
// Shared with the other runner, so that both print table cells in the same way.
#[path = "../../../dev/sim/src/measure/spread.rs"]
mod spread;
mod trials;
mod world;

use clap::{Parser, Subcommand};

#[derive(Debug, Parser)]
#[command(about = "Other people's crates beside ours")]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// A client of three servers that restart, die and misbehave, compared with tonic's balanced channel.
    Client {
        /// Only one part: restart, kill, faults or cpu.
        part: Option<String>,
    },
    /// Runs one of those servers.
    #[command(hide = true)]
    Server(raft::node::Settings),
    /// Real agents beside serf's: joining, CPU and memory at rest, a kill.
    Agents {
        /// The agent's binary.
        #[arg(long)]
        agent: std::path::PathBuf,
        /// How many agents. Of more than 100, only the start is measured.
        #[arg(default_values_t = [16, 64, 128, 250], value_parser = clap::value_parser!(u8).range(5..))]
        sizes: Vec<u8>,
    },
    /// Blocks some of 128 nodes on and off, and counts healthy nodes declared failed.
    Lifeguard {
        /// How many nodes block, in each row.
        #[arg(long, value_delimiter = ',', default_values_t = [1, 4, 8, 12, 16, 20, 24, 28, 32])]
        blocked: Vec<usize>,
        #[command(flatten)]
        choice: trials::Choice,
    },
    /// Detection time and cost, by cluster size, loss and path.
    Crash(trials::Choice),
    /// A thousand nodes, ten of which crash, lose what they send, or receive nothing; and a thousand that join through
    /// one.
    Rapid {
        /// The number of nodes.
        #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(20..))]
        nodes: u32,
        /// Leaves out this many of the first three tables; each takes minutes.
        #[arg(long, default_value_t = 0)]
        skip: usize,
        #[command(flatten)]
        choice: trials::Choice,
    },
    /// Member keys: how fast a change spreads, traffic, a newcomer, compared with chitchat; growth, simulated.
    Keys {
        /// Only one part: change, traffic, newcomer, growth or join.
        part: Option<String>,
    },
    /// Links: a connection from a pool, a request, memory, latency; compared with bb8, deadpool, bare quinn and tonic.
    Links {
        /// Only one part: pool, request, messages, bulk, paths, beside, tcp, thread, latency, memory or lock.
        part: Option<String>,
    },
    /// Whole nodes: a request by name, membership under load, start and shutdown, agents at rest.
    Manager {
        /// Only one part: request, grpc, services, tower, load, saturated, calls, threads, life or agents.
        part: Option<String>,
        /// The agent's binary, for the agents at rest.
        #[arg(long)]
        agent: Option<std::path::PathBuf>,
    },
    /// A store over Raft: writes compared with tonic, the death of a leader, a large snapshot.
    Raft {
        /// Only one part: writes, path, death or snapshot.
        part: Option<String>,
    },
    /// Runs one process of that store.
    #[command(hide = true)]
    RaftNode(raft::node::Settings),
    /// Runs the answering process of `manager saturated`.
    #[command(hide = true)]
    EchoNode { pki: std::path::PathBuf },
    /// Runs its asking process.
    #[command(hide = true)]
    AskingNode {
        #[arg(long)]
        typed: bool,
    },
    /// Simulated networks: the same UDP pings in turmoil and in ours.
    Ping,
}

fn main() {
    match Cli::parse().what {
        What::Client { part } => client::compare(part.as_deref()),
        What::Server(settings) => client::server::run(&settings),
        What::Agents { agent, sizes } => agents::compare(&agent, &sizes),
        What::Lifeguard { blocked, choice } => trials::lifeguard::print(&blocked, &choice),
        What::Crash(choice) => trials::crash::print(&choice),
        What::Rapid { nodes, skip, choice } => trials::rapid::print(nodes as usize, skip, &choice),
        What::Keys { part } => keys::compare(part.as_deref()),
        What::Links { part } => links::compare(part.as_deref()),
        What::Manager { part, agent } => manager::compare(part.as_deref(), agent.as_deref()),
        What::Raft { part } => raft::compare(part.as_deref()),
        What::RaftNode(settings) => raft::node::run(settings),
        What::EchoNode { pki } => manager::saturated::serve(&pki),
        What::AskingNode { typed } => manager::saturated::ask(typed),
        What::Ping => ping::compare(),
    }
}
