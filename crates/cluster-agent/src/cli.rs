//! The command line and its help.

mod admin;
mod durable;
pub(crate) mod help;
mod kv;
mod layout;
mod locks;
mod members;
mod pki;
mod shards;
mod token;
mod verbs;

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
pub(crate) use cluster_admin::internal::cli::{AdminAt, AgentArgs, with_port};
use cluster_admin::internal::plain::shown;
use cluster_manager::NodeId;

pub(crate) use admin::AdminArgs;
pub(crate) use durable::{AskArgs, DurableCommand, KeysArgs, MendArgs, MessagesArgs, RetryArgs, StateArgs};
pub(crate) use kv::{KvCommand, KvGetArgs, KvSetArgs};
pub(crate) use layout::{ApplyArgs, CreateArgs, LayoutArgs, LayoutCommand, LayoutOutput};
pub(crate) use locks::{LockArgs, RecoverArgs, RosterArgs};
pub(crate) use members::{OwnerArgs, TargetsArgs, WatchArgs};
pub(crate) use pki::PkiCommand;
pub(crate) use shards::{DrainArgs, ShardsArgs};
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
    /// The whole command line, with its help.
    pub(crate) fn whole() -> clap::Command {
        help::with_groups(help::with_examples(Self::with_quiet_identity()), None)
    }

    /// The flags for a client's identity appear only in the long help of the commands that ask an agent, because few
    /// users need them.
    fn with_quiet_identity() -> clap::Command {
        let is_of_identity = |arg: &clap::Arg| arg.get_help_heading() == Some("Identity");
        let quiet = |arg: clap::Arg| if is_of_identity(&arg) { arg.hide_short_help(true) } else { arg };
        Self::command().mut_subcommands(|command| match command.get_name() {
            "agent" => command,
            "lock" => command.mut_args(|arg| if is_of_identity(&arg) { arg.hide(true) } else { arg }),
            _ => command.mut_args(quiet).mut_subcommands(|command| command.mut_args(quiet)),
        })
    }

    /// Parses the command line and the variables.
    pub(crate) fn from_command_line() -> Self {
        cluster_admin::internal::cli::parse(Self::whole(), std::env::args_os().collect()).unwrap_or_else(|error| {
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
    /// Send a short text to every other member, which prints it among its events. There are no replies.
    Broadcast(BroadcastArgs),
    /// Acquire a cluster-wide lock, and run a command while holding it. Exits with the command's code.
    Lock(LockArgs),
    /// Show the roster in force, the voters that are missing, and who holds each lock.
    Leaders(MembersArgs),
    /// Change the roster (the voters for locks and leader election) at one agent, until it stops.
    Roster(RosterArgs),
    /// Put a new roster in force after a majority of the voters is lost for good.
    Recover(RecoverArgs),
    /// Show who serves the shards of each group, how many have moved, and why some have no owner.
    Shards(ShardsArgs),
    /// Make the member that is asked move its shards to the others, until `cluster undrain` or its restart.
    Drain(DrainArgs),
    /// Make a drained member take its share of the shards again.
    Undrain(AdminArgs),
    /// Show the groups, keys, states and messages of durable state, and repair them.
    #[command(subcommand)]
    Durable(DurableCommand),
    /// Show, create and change the layout, which says what stores keep replicated data.
    Layout(Box<LayoutArgs>),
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
    /// for the whole failure timeout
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
