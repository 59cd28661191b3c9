//! Arguments of the commands that hand members or keys to other programs.

use std::ffi::OsString;
use std::num::{NonZeroU16, NonZeroU32};

use clap::Args;
use cluster_admin::internal::list::key_value;

use super::admin::AdminArgs;

#[derive(Debug, Clone, Args)]
pub(crate) struct MetaFilter {
    /// Only the members with this metadata
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    meta: Option<(String, String)>,
}

impl MetaFilter {
    pub(crate) fn pair(&self) -> Option<String> {
        self.meta.as_ref().map(|(key, value)| format!("{key}={value}"))
    }
}

#[derive(Debug, Clone, Args)]
pub(crate) struct OwnerArgs {
    /// Any text, such as the name of a user or a shard
    #[arg(value_name = "KEY")]
    pub(crate) name: String,
    /// How many owners to print, in different zones as far as possible
    #[arg(long, value_name = "N", default_value = "1")]
    pub(crate) count: NonZeroU32,
    #[command(flatten)]
    pub(crate) filter: MetaFilter,
    /// Print a JSON object, with their addresses and metadata
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct TargetsArgs {
    /// The port to scrape on each member [default: that of the agent's --metrics]
    #[arg(long)]
    pub(crate) port: Option<NonZeroU16>,
    #[command(flatten)]
    pub(crate) filter: MetaFilter,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct WatchArgs {
    /// Watch the keys that begin with this, instead of the members; "" for all keys
    #[arg(long, conflicts_with = "meta")]
    pub(crate) prefix: Option<String>,
    #[command(flatten)]
    pub(crate) filter: MetaFilter,
    /// The command and its arguments. Its standard input is the whole list, as JSON
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}
