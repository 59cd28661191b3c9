//! The arguments of `cluster pki`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cluster_admin::internal::failure::Failure;
use cluster_manager::NodeId;
use cluster_manager::pool::Role;
use cluster_manager::types::ClusterName;

#[derive(Debug, Subcommand)]
pub(crate) enum PkiCommand {
    /// Create a certificate authority for a cluster
    Init {
        /// The directory; created if it does not exist
        dir: PathBuf,
        /// The cluster's name
        #[arg(long, value_name = "NAME")]
        cluster: ClusterName,
    },
    /// Create a key and a certificate for a node or a client; an existing key gets a new certificate
    Issue {
        /// The directory created by `pki init`
        dir: PathBuf,
        #[command(flatten)]
        whom: Subject,
        /// How long the certificate is valid [default: as long as the previous one, or a year]
        #[arg(long = "for", value_name = "DURATION", value_parser = lifetime)]
        lifetime: Option<humantime::Duration>,
    },
    /// Create a key and a certificate signing request (CSR) for another authority
    Csr {
        /// The directory for the key and the request; created if it does not exist
        dir: PathBuf,
        #[command(flatten)]
        whom: Subject,
        /// The cluster's name [default: that of the directory's authority]
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// The name to request: a URI or DNS name with * for the node's name, as in the agent's --identity [default:
        /// cluster://CLUSTER/*]
        #[arg(long, value_name = "PATTERN")]
        identity: Vec<String>,
    },
    /// Sign a certificate signing request (CSR) with the directory's authority
    Sign {
        /// The directory created by `pki init`
        dir: PathBuf,
        /// The request, in PEM or DER format
        request: PathBuf,
        /// The node to certify [default: the one that the request names]
        #[arg(long, value_name = "NAME", conflicts_with = "client")]
        name: Option<NodeId>,
        /// The client to certify
        #[arg(long, value_name = "NAME")]
        client: Option<NodeId>,
        /// How long the certificate is valid
        #[arg(long = "for", value_name = "DURATION", default_value = "365days", value_parser = lifetime)]
        lifetime: humantime::Duration,
    },
    /// Show the holder, expiry and problems of certificates; fails if there are any problems
    Show {
        /// The directory created by `pki init`, or a file with certificates
        path: PathBuf,
        /// Print a JSON array instead of sentences
        #[arg(long)]
        json: bool,
    },
    /// Revoke a node or a client, whatever certificate it presents; agents notice within 30 s, or at once on SIGHUP
    Revoke {
        /// The directory created by `pki init`
        dir: PathBuf,
        #[command(flatten)]
        whom: Subject,
    },
}

/// A node or a client.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Subject {
    /// The node's name
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<NodeId>,
    /// The client's name
    #[arg(long, value_name = "NAME")]
    pub(crate) client: Option<NodeId>,
}

impl Subject {
    pub(crate) fn role(self) -> Result<Role, Failure> {
        let holder = self.name.map(Role::Node).or_else(|| self.client.map(Role::Client));
        holder.ok_or_else(|| Failure::usage("give --name or --client"))
    }
}

/// Certificates count whole seconds.
pub(super) fn lifetime(text: &str) -> Result<humantime::Duration, String> {
    match text.parse::<humantime::Duration>() {
        Ok(span) if span.as_secs() == 0 => Err("the certificate would expire at once: give 1s or more".into()),
        parsed => parsed.map_err(|e| e.to_string()),
    }
}
