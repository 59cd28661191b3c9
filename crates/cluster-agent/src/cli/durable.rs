//! Arguments of the commands for durable state.

use clap::{Args, Subcommand};

use super::admin::AdminArgs;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum DurableCommand {
    /// List the groups, with their rates, latencies, backlogs and busiest keys
    Groups(Output),
    /// List the keys that have a state
    Keys(KeysArgs),
    /// Show the state of a key as JSON
    State(StateArgs),
    /// List and count the messages and timers that have not been applied, the next first
    Messages(MessagesArgs),
    /// Run a message that has failed now; fails with the handler's error
    Retry(RetryArgs),
    /// Print a message, and delete it without running it
    Drop(MendArgs),
    /// Send a key a request that its program allows to operators, and print the reply
    Ask(AskArgs),
}

impl DurableCommand {
    pub(crate) const fn admin(&self) -> &AdminArgs {
        &self.output().admin
    }

    /// The arguments that are keys or parts of keys.
    pub(crate) fn keys_mut(&mut self) -> Vec<&mut String> {
        match self {
            Self::Groups(_) => Vec::new(),
            Self::Keys(KeysArgs { prefix, after, .. }) => prefix.iter_mut().chain(after).collect(),
            Self::Messages(MessagesArgs { name, .. }) => name.iter_mut().collect(),
            Self::State(StateArgs { name, .. })
            | Self::Retry(RetryArgs { message: MendArgs { name, .. }, .. })
            | Self::Ask(AskArgs { name, .. })
            | Self::Drop(MendArgs { name, .. }) => vec![name],
        }
    }

    pub(crate) const fn output(&self) -> &Output {
        match self {
            Self::Groups(output)
            | Self::Keys(KeysArgs { output, .. })
            | Self::State(StateArgs { output, .. })
            | Self::Messages(MessagesArgs { output, .. })
            | Self::Retry(RetryArgs { message: MendArgs { output, .. }, .. })
            | Self::Ask(AskArgs { output, .. })
            | Self::Drop(MendArgs { output, .. }) => output,
        }
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Output {
    /// Print the route's whole answer as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Take a key in the form in which it is printed, with double quotes and escapes
    #[arg(long)]
    pub(crate) quoted: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct KeysArgs {
    /// The group
    pub(crate) group: String,
    /// Only the keys that begin with this
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Only the keys whose whole state is this. It reads every state until it has found enough
    #[arg(long, value_name = "JSON")]
    pub(crate) state: Option<String>,
    /// Begin behind this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    pub(crate) after: Option<String>,
    /// The most keys, up to 1000
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct StateArgs {
    /// The group
    pub(crate) group: String,
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MessagesArgs {
    /// The group
    pub(crate) group: String,
    /// Only those for this key
    #[arg(value_name = "KEY")]
    pub(crate) name: Option<String>,
    /// Only those that have failed
    #[arg(long)]
    pub(crate) failing: bool,
    /// Only those that should have run by now
    #[arg(long, conflicts_with = "failing")]
    pub(crate) due: bool,
    /// Go on where the last page has ended
    #[arg(long, value_name = "PLACE")]
    pub(crate) after: Option<String>,
    /// The most messages, up to 100
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    pub(crate) limit: u32,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) message: MendArgs,
    /// Run it without the fields that a later release has added, which are then lost
    #[arg(long)]
    pub(crate) ignore_unknown_fields: bool,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct MendArgs {
    /// The group
    pub(crate) group: String,
    /// The key that the message is for
    #[arg(value_name = "KEY")]
    pub(crate) name: String,
    /// Its id, as `cluster durable messages` shows it
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct AskArgs {
    /// The group
    pub(crate) group: String,
    /// The key
    #[arg(value_name = "KEY")]
    pub(crate) name: String,
    /// The request, as JSON
    #[arg(allow_negative_numbers = true)]
    pub(crate) request: String,
    /// An id of your choice, such as a ticket's number. A repeat with it gets the first reply
    #[arg(long)]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) output: Output,
}
