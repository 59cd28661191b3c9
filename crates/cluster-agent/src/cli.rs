//! The command line and its help.

mod address;
mod admin;
mod kv;
mod locks;
mod members;
mod pki;
mod token;
mod variables;
mod verbs;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use cluster_manager::{NodeId, Profile, Readiness};

use crate::discover::{Discover, Seed};
use crate::keys::KeyArgs;
use crate::list::{List, Pairs};
use crate::plain::{plain, shown};
pub(crate) use address::{Address, with_port};
pub(crate) use admin::{AdminArgs, AdminAt, Role};
pub(crate) use kv::{KvCommand, KvGetArgs, KvSetArgs};
pub(crate) use locks::{LockArgs, RecoverArgs, RosterArgs};
pub(crate) use members::{OwnerArgs, TargetsArgs, WatchArgs};
pub(crate) use pki::PkiCommand;
pub(crate) use token::TokenCommand;
pub(crate) use verbs::{BroadcastArgs, DebugArgs, ForgetArgs, JoinArgs, LogArgs, MetaArgs, PageArgs, TopArgs};

/// Cluster membership: an agent, and its tools.
#[derive(Debug, Parser)]
#[command(name = "cluster", version, about, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// The whole command line. The flags for a client's identity appear only in the long help of the commands that ask
    /// an agent, because few users need them.
    pub(crate) fn whole() -> clap::Command {
        let is_of_identity = |arg: &clap::Arg| arg.get_help_heading() == Some("Identity");
        let quiet = |arg: clap::Arg| if is_of_identity(&arg) { arg.hide_short_help(true) } else { arg };
        Self::command().mut_subcommands(|command| match command.get_name() {
            "agent" => command,
            "lock" => command.mut_args(|arg| if is_of_identity(&arg) { arg.hide(true) } else { arg }),
            "kv" => command.mut_subcommands(|command| command.mut_args(quiet)),
            _ => command.mut_args(quiet),
        })
    }

    /// Parses the command line and the variables.
    pub(crate) fn from_command_line() -> Self {
        let (command, args) = variables::applied(Self::whole());
        let parsed = command.try_get_matches_from(args).and_then(|matches| Self::from_arg_matches(&matches));
        parsed.map_err(with_plain_values).map_err(variables::named_in).unwrap_or_else(|error| {
            let (said, shown) = (error.to_string(), shown(&error.to_string()));
            match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => error.exit(),
                kind if said != shown => {
                    clap::Error::raw(kind, format!("{}\n", shown.trim_start_matches("error: "))).exit()
                }
                _ => error.exit(),
            }
        })
    }
}

/// Escapes the values that an error quotes: a line break in one would begin a line of its own.
fn with_plain_values(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(value)) = error.get(kind)
            && plain(value) != *value
        {
            error.insert(kind, ContextValue::String(plain(value)));
            // A tip repeats the value.
            error.insert(ContextKind::Suggested, ContextValue::None);
        }
    }
    error
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a member of a cluster until told to stop (SIGTERM, SIGINT or `cluster leave`).
    Agent(Box<AgentArgs>),
    /// List the members that an agent knows.
    Members(MembersArgs),
    /// Explain the state of a member: who last heard it and when, who suspects it, and what would change that.
    Explain(ExplainArgs),
    /// Check whether an agent is ready for work; fails if it is not.
    Health(HealthArgs),
    /// Ask every agent for its own state and its view of the others, and report what does not match and what to do.
    /// Fails if there is a problem.
    Doctor(DoctorArgs),
    /// Print an agent's events as JSON lines, starting now.
    Events(AdminArgs),
    /// Send a text to a member, which prints it among its events, and report the outcome.
    Send(SendArgs),
    /// Test whether a member answers, by asking it to send a text back.
    Request(RequestArgs),
    /// Make an agent join a cluster through other members.
    Join(JoinArgs),
    /// Make a cluster forget a member that has failed or left and will not return.
    Forget(ForgetArgs),
    /// Change an agent's metadata, and show all of it.
    Meta(MetaArgs),
    /// Read and watch the key-value pairs of all members, and write those of an agent.
    #[command(subcommand)]
    Kv(KvCommand),
    /// Run a command now and whenever the members or their keys change. Survives restarts of the agent.
    Watch(WatchArgs),
    /// Print the members that own a key, by rendezvous hashing. Agents that know the same members agree.
    Owner(OwnerArgs),
    /// Print the members as targets for Prometheus' service discovery.
    Targets(TargetsArgs),
    /// Send a short text to every member, which prints it among its events. There are no replies.
    Broadcast(BroadcastArgs),
    /// Acquire a cluster-wide lock, and run a command while holding it. Exits with the command's code.
    Lock(LockArgs),
    /// Show the roster in force, the voters that are missing, and who holds each lock.
    Leaders(MembersArgs),
    /// Change the roster (the voters for locks and leader election) at one agent, until it stops.
    Roster(RosterArgs),
    /// Put a new roster in force after a majority of the voters is lost for good.
    Recover(RecoverArgs),
    /// Change what an agent logs, until it stops.
    Log(LogArgs),
    /// Make an agent reload its private key, certificates and revocations now, as SIGHUP does.
    Reload(AdminArgs),
    /// Make an agent leave its cluster and exit.
    Leave(LeaveArgs),
    /// Show the state of a cluster, updated until q or Ctrl-C.
    Top(TopArgs),
    /// Serve an agent's status page on this machine, until Ctrl-C.
    Page(PageArgs),
    /// Save the state of a cluster to a directory, for troubleshooting. It holds no private keys, token or member keys.
    Debug(DebugArgs),
    /// Create the one secret that a cluster needs, and issue certificates from it.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Create, sign, show and revoke the private keys and certificates of a cluster.
    #[command(subcommand)]
    Pki(PkiCommand),
    /// Check an agent's settings.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print a completion script for a shell.
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages of all commands.
    Man {
        /// The directory; created if it does not exist
        dir: PathBuf,
    },
    /// Watch real agents on this machine form a cluster, lose one member, and see another one leave.
    Demo(DemoArgs),
}

/// Flags override the environment, which overrides the file.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AgentArgs {
    /// This node's name: 1 to 64 of a-z A-Z 0-9 . _ - [default with a token: the host's name; with --cert: the name in
    /// the certificate]
    #[arg(long, env = "CLUSTER_NAME", value_name = "NAME")]
    pub(crate) name: Option<NodeId>,
    /// The address to bind, for UDP and TCP; port 0 picks a free port [default with a token: port 7946 of every
    /// interface]
    #[arg(long, env = "CLUSTER_BIND", value_name = "IP[:PORT]")]
    pub(crate) bind: Option<Address>,
    /// The address that other members dial, if it is not the bound one [default with a token: found by the route to a
    /// seed]
    #[arg(long, env = "CLUSTER_ADVERTISE", value_name = "IP[:PORT]")]
    pub(crate) advertise: Option<Address>,
    /// A second address at which other members reach this node, such as an IPv6 address in addition to an IPv4 one
    #[arg(long, env = "CLUSTER_ADVERTISE_ALSO", value_name = "IP[:PORT]")]
    pub(crate) advertise_also: Option<Address>,
    /// A member to join through, on port 7946 unless another is given; may be repeated, any one is enough. Polled
    /// for as long as the agent runs
    #[arg(long, env = "CLUSTER_JOIN", value_name = "HOST[:PORT]")]
    pub(crate) join: Vec<List<Seed>>,
    /// Where to look for other members, for as long as the agent runs: dns:NAME:PORT, srv:NAME or file:PATH
    #[arg(long, env = "CLUSTER_DISCOVER", value_name = "WHERE")]
    pub(crate) discover: Vec<List<Discover>>,
    /// Become ready only after N members have been present, this node included; 1 starts a cluster if no other member
    /// is found
    #[arg(long, env = "CLUSTER_EXPECT", value_name = "N")]
    pub(crate) expect: Option<usize>,
    /// How much of its cluster the node must reach to stay ready: any (other member), majority, or always
    /// [default: any]
    #[arg(long, env = "CLUSTER_READINESS", value_name = "POLICY")]
    pub(crate) readiness: Option<Readiness>,
    /// The agents that vote on locks, usually three or five; the same on each of them. `--readiness majority` counts them
    #[arg(long, env = "CLUSTER_ROSTER", value_name = "NAMES")]
    pub(crate) roster: Vec<List<NodeId>>,
    /// Free an agent's locks as soon as a kernel reports that its process has ended; a forged report gives a lock two
    /// holders [default: false]
    #[arg(long, env = "CLUSTER_TRUST_KERNEL", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new())]
    pub(crate) trust_kernel: Option<bool>,
    /// Answer admin commands and serve the status page here: on a loopback address, on a socket that only this user can
    /// open, or both [default with a token: the socket /tmp/cluster-UID/admin]
    #[arg(long, env = "CLUSTER_ADMIN", value_name = "IP:PORT|PATH")]
    pub(crate) admin: Vec<List<AdminAt>>,
    /// What every user of this machine may do through the loopback address [default: read]
    #[arg(long, env = "CLUSTER_ADMIN_ROLE", value_name = "ROLE")]
    pub(crate) admin_role: Option<Role>,
    /// A socket for services: the users in its group may read, write keys and take locks, and nothing else
    #[arg(long, env = "CLUSTER_SERVICE_SOCKET", value_name = "PATH")]
    pub(crate) service_socket: Option<PathBuf>,
    /// A client that may change things from other machines; other clients with a certificate may only read
    #[arg(long, env = "CLUSTER_OPERATOR", value_name = "CLIENT")]
    pub(crate) operator: Vec<List<NodeId>>,
    /// Answer /metrics, /healthz and /readyz here as well, and nothing else: on any address, for anyone
    #[arg(long, env = "CLUSTER_METRICS", value_name = "IP:PORT")]
    pub(crate) metrics: Option<SocketAddr>,
    /// The kind of network that the cluster runs in: lan, wan or local [default: lan]
    #[arg(long, env = "CLUSTER_PROFILE", value_name = "PROFILE")]
    pub(crate) profile: Option<Profile>,
    /// The failure domain of this node
    #[arg(long, env = "CLUSTER_ZONE", value_name = "ZONE")]
    pub(crate) zone: Option<String>,
    /// Metadata that this node publishes; may be repeated, or several with commas between them
    #[arg(long, env = "CLUSTER_META", value_name = "KEY=VALUE")]
    pub(crate) meta: Vec<Pairs>,
    /// Remember the members in this file, to find them again after a restart without seeds. Voters need it
    #[arg(long, env = "CLUSTER_STATE", value_name = "FILE")]
    pub(crate) state: Option<PathBuf>,
    /// Read settings from this TOML file; its keys are the names of the long flags
    #[arg(long, env = "CLUSTER_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The format of the events on standard output [default: text]
    #[arg(long, env = "CLUSTER_EVENTS", value_name = "FORMAT")]
    pub(crate) events: Option<EventFormat>,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
}

/// How events are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum EventFormat {
    /// One JSON object per line
    Json,
    /// Sentences for people
    #[default]
    Text,
    /// Nothing
    None,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Announce a restart: the other members wait this long for the node to return, then declare it failed
    #[arg(long, value_name = "DURATION")]
    pub(crate) restart_within: Option<humantime::Duration>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MembersArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Also try the path between every two members, in both directions; for operators, up to 256 members
    #[arg(long)]
    pub(crate) pairs: bool,
    /// Print a JSON object instead of sentences
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct ExplainArgs {
    /// The member to explain; may be the agent itself
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Print a JSON object instead of sentences
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Check only whether the agent works at all
    #[arg(long)]
    pub(crate) live: bool,
    /// Print a JSON object instead of sentences
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct SendArgs {
    /// The member to send to
    pub(crate) node: NodeId,
    /// The text
    pub(crate) text: String,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// Whether to send it before or after other waiting messages
    #[arg(long, value_name = "PRIORITY", default_value = "normal")]
    pub(crate) priority: SendPriority,
    /// How long to wait for the outcome; after that, the text is no longer sent
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    pub(crate) timeout: humantime::Duration,
}

/// The priority of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SendPriority {
    /// Before other messages
    High,
    /// The default
    Normal,
    /// Only when nothing else is waiting
    Low,
}

impl SendPriority {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::High => "high",
            Self::Normal => "normal",
            Self::Low => "low",
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RequestArgs {
    /// The member to ask
    #[arg(required_unless_present = "all")]
    pub(crate) node: Option<NodeId>,
    /// The text that it sends back
    #[arg(required_unless_present = "all")]
    pub(crate) text: Option<String>,
    /// Ask every live member to send this text back; fails if one does not
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["node", "text"])]
    pub(crate) all: Option<String>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
    /// How long to wait for the reply
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    pub(crate) timeout: humantime::Duration,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check whether an agent could start with a settings file, and say what is wrong if not
    Check {
        /// The TOML file
        file: PathBuf,
    },
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct DemoArgs {
    /// How many agents to start
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(3..=64))]
    pub(crate) nodes: u16,
    /// Stop one agent for good instead of killing it: its kernel reports that it still exists, so the others wait
    /// for the whole pause budget
    #[arg(long)]
    pub(crate) hang: bool,
    /// Keep the remaining agents and their status page running until Ctrl-C
    #[arg(long)]
    pub(crate) keep: bool,
    /// Write the timeline to standard error and the result as one JSON line to standard output
    #[arg(long)]
    pub(crate) json: bool,
}

#[cfg(test)]
mod tests;
