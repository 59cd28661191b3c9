//! The flags and variables of a node. The agent takes both, and an application only the variables.

mod address;
mod admin;
mod advertise;
mod variables;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::error::{ContextKind, ContextValue};
use clap::{Args, FromArgMatches, ValueEnum};
use cluster_manager::config::Readiness;
use cluster_manager::pool::identity::internal::input::{cut, without_tokens};
use cluster_manager::{NodeId, Profile};

use crate::discover::{Discover, SeedArg};
use crate::keys::KeyArgs;
use crate::list::{List, Pairs};
use crate::plain::plain;
pub(crate) use address::Address;
pub use address::with_port;
pub use admin::{AdminAt, Role, loopback};
pub(crate) use advertise::{AddressFilter, Advertise};

/// Flags override the environment, which overrides the file.
#[derive(Debug, Clone, Default, Args)]
pub struct AgentArgs {
    /// This node's name: 1 to 64 of a-z A-Z 0-9 . _ - [default with a token: the host's name; with --cert: the name in
    /// the certificate]
    #[arg(long, env = "CLUSTER_NAME", value_name = "NAME")]
    pub name: Option<NodeId>,
    /// The address to bind, for UDP and TCP; port 0 picks a free port [default with a token: port 7946 of every
    /// interface]
    #[arg(long, env = "CLUSTER_BIND", value_name = "IP[:PORT]")]
    pub bind: Option<Address>,
    /// The address that other members dial, if it is not the bound one; or an interface or a network that has it
    /// [default with a token: found by the route to a seed]
    #[arg(long, env = "CLUSTER_ADVERTISE", value_name = "IP[:PORT]")]
    pub advertise: Option<Advertise>,
    /// A second address at which other members reach this node, such as an IPv6 address in addition to an IPv4 one
    #[arg(long, env = "CLUSTER_ADVERTISE_ALSO", value_name = "IP[:PORT]")]
    pub advertise_also: Option<Address>,
    /// A member to join through, on port 7946 unless another is given; may be repeated, any one is enough. Polled
    /// for as long as the agent runs
    #[arg(long, env = "CLUSTER_JOIN", value_name = "HOST[:PORT]")]
    pub join: Vec<List<SeedArg>>,
    /// Where to look for other members, for as long as the agent runs: dns:NAME:PORT, srv:NAME or file:PATH
    #[arg(long, env = "CLUSTER_DISCOVER", value_name = "WHERE")]
    pub discover: Vec<List<Discover>>,
    /// Become ready only after N members have been present, this node included; 1 starts a cluster if no other member
    /// is found
    #[arg(long, env = "CLUSTER_EXPECT", value_name = "N")]
    pub expect: Option<usize>,
    /// How much of its cluster the node must reach to stay ready: any (other member), majority, or always
    /// [default: any]
    #[arg(long, env = "CLUSTER_READINESS", value_name = "POLICY")]
    pub readiness: Option<Readiness>,
    /// The agents that vote on locks, usually three or five; the same on each of them. `--readiness majority` counts them
    #[arg(long, env = "CLUSTER_ROSTER", value_name = "NAMES")]
    pub roster: Vec<List<NodeId>>,
    /// Free an agent's locks as soon as a kernel reports that its process has ended; a forged report gives a lock two
    /// holders [default: false]
    #[arg(long, env = "CLUSTER_TRUST_KERNEL", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    pub trust_kernel: Option<bool>,
    /// Start drained, as during maintenance: take no shards until `cluster undrain` [default: false]
    #[arg(long, env = "CLUSTER_DRAINED", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    pub drained: Option<bool>,
    /// Answer admin commands and serve the status page here: on a loopback address, on a socket that only this user can
    /// open, or both [default with a token: the socket /tmp/cluster-UID/admin]
    #[arg(long, env = "CLUSTER_ADMIN", value_name = "IP:PORT|PATH")]
    pub admin: Vec<List<AdminAt>>,
    /// What every user of this machine may do through the loopback address [default: read]
    #[arg(long, env = "CLUSTER_ADMIN_ROLE", value_name = "ROLE", value_parser = Role::parser())]
    pub admin_role: Option<Role>,
    /// A socket for services: the users in its group may read, write keys and take locks, and nothing else
    #[arg(long, env = "CLUSTER_SERVICE_SOCKET", value_name = "PATH")]
    pub service_socket: Option<PathBuf>,
    /// A client that may change things from other machines; other clients with a certificate may only read
    #[arg(long, env = "CLUSTER_OPERATOR", value_name = "CLIENT")]
    pub operator: Vec<List<NodeId>>,
    /// Answer /metrics, /healthz and /readyz here as well, and nothing else: on any address, for anyone
    #[arg(long, env = "CLUSTER_METRICS", value_name = "IP:PORT", value_parser = listening_at)]
    pub metrics: Option<SocketAddr>,
    /// The kind of network that the cluster runs in: lan, wan or local [default: lan]
    #[arg(long, env = "CLUSTER_PROFILE", value_name = "PROFILE")]
    pub profile: Option<Profile>,
    /// The failure domain of this node
    #[arg(long, env = "CLUSTER_ZONE", value_name = "ZONE")]
    pub zone: Option<String>,
    /// Metadata that this node publishes; may be repeated, or several with commas between them
    #[arg(long, env = "CLUSTER_META", value_name = "KEY=VALUE")]
    pub meta: Vec<Pairs>,
    /// Remember the members in this file, to find them again after a restart without seeds. Voters need it
    #[arg(long, env = "CLUSTER_STATE", value_name = "FILE")]
    pub state: Option<PathBuf>,
    /// Read settings from this TOML file; its keys are the names of the long flags
    #[arg(long, env = "CLUSTER_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The format of the events on standard output [default: text]
    #[arg(long, env = "CLUSTER_EVENTS", value_name = "FORMAT")]
    pub events: Option<EventFormat>,
    #[command(flatten)]
    #[expect(missing_docs, reason = "clap would read the comment")]
    pub keys: KeyArgs,
    /// The program that these settings are for.
    #[arg(skip)]
    pub program: Program,
}

/// Whose process a node runs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Program {
    #[default]
    Agent,
    /// It keeps its standard output and its channels to itself, and may block its runtime.
    Application,
}

/// How events are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum EventFormat {
    /// One JSON object per line
    Json,
    /// Sentences for people
    #[default]
    Text,
    /// Nothing
    None,
}

/// Parses a command line together with the variables of this process.
pub fn parse<T: FromArgMatches>(command: clap::Command, args: Vec<OsString>) -> Result<T, clap::Error> {
    let (command, args) = variables::applied(command, args);
    let parsed = command.try_get_matches_from(args).and_then(|matches| T::from_arg_matches(&matches));
    parsed.map_err(with_plain_values).map_err(variables::named_in)
}

/// The most characters of a value that an error quotes.
const QUOTED_LEN_MAX: usize = 200;

/// Escapes and shortens the values that an error quotes: a line break in one would begin a line of its own.
fn with_plain_values(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(value)) = error.get(kind)
            && let quoted = plain(&cut(&without_tokens(value), QUOTED_LEN_MAX))
            && quoted != *value
        {
            error.insert(kind, ContextValue::String(quoted));
            // A tip repeats the value.
            error.insert(ContextKind::Suggested, ContextValue::None);
        }
    }
    error
}

fn listening_at(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().or(Err("give an IP address with a port, such as 127.0.0.1:8002, or 0.0.0.0:8002 for every interface"))
}
