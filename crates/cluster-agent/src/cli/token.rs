//! The arguments of `cluster token`.

use std::path::PathBuf;

use clap::Subcommand;
use cluster_manager::types::ClusterName;

use super::pki::{Subject, lifetime};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Print a new token; whoever has it can take any name in the cluster
    New,
    /// Check the tokens, and print their fingerprints
    Show {
        /// The file with the tokens [default: the variable CLUSTER_TOKEN]
        #[arg(long, env = "CLUSTER_TOKEN_FILE", value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Create a key and a certificate for a client or a node that is not to have the token; it uses them with --pki
    Issue {
        /// The directory; created if it does not exist
        dir: PathBuf,
        #[command(flatten)]
        whom: Subject,
        /// The cluster's name [default: default]
        #[arg(long, env = "CLUSTER_CLUSTER", value_name = "NAME")]
        cluster: Option<ClusterName>,
        /// How long the certificate is valid
        #[arg(long = "for", value_name = "DURATION", default_value = "365days", value_parser = lifetime)]
        lifetime: humantime::Duration,
        /// The file with the tokens [default: the variable CLUSTER_TOKEN]
        #[arg(long, env = "CLUSTER_TOKEN_FILE", value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
}
