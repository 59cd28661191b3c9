//! One process: a voter, or a member that serves counters.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::time::UNIX_EPOCH;
#[cfg(feature = "bench")]
use std::{path::PathBuf, time::Duration};

use clap::Args;
use cluster_admin::Node;
use cluster_manager::{Channel, Cluster, ClusterBuilder, Context, NodeId, Pki, Profile, TypedRequest};
use cluster_shards::Shards;
use counter::{Add, Counters};
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::remote::Remote;
#[cfg(feature = "bench")]
use super::{pooled::Pooled, timed::Timed};

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(super) const VOTERS: [&str; 3] = ["voter-1", "voter-2", "voter-3"];
pub(super) const GROUP: &str = "counters";

/// What all processes agree on.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Settings {
    /// The number of shards.
    #[arg(long, default_value_t = 256)]
    pub(super) shards: u32,
    /// Ends the leases of a process as soon as its kernel reports its death.
    #[arg(long)]
    pub(super) trust_kernel: bool,
}

impl Settings {
    pub(super) fn builder(self, name: &NodeId, dir: &Path) -> Result<ClusterBuilder, Failure> {
        let credentials = Pki::new(dir.join("pki")).load_or_issue(name, UNIX_EPOCH.elapsed()?.as_secs())?;
        let builder = Cluster::builder(credentials, Profile::Lan).bind(([127, 0, 0, 1], 0).into());
        Ok(builder.configure(|config| config.trust_kernel = self.trust_kernel))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Member {
    #[arg(long)]
    shards: u32,
    /// The directory of the socket of the benchmark's database.
    #[cfg(feature = "bench")]
    #[arg(long)]
    postgres: Option<PathBuf>,
    #[cfg(feature = "bench")]
    #[arg(long, default_value_t = 0)]
    latency_ms: u64,
}

impl Member {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let node = Node::from_env().await?;
        let cluster = node.cluster();
        if cluster.roster().is_none() {
            cluster.router().answer(|_: Context, _: ByName| async { Ok(0) })?;
            self.serve(cluster)?;
        }
        // This way, no process outlives a demonstration that is killed.
        let (end, input_ended) = oneshot::channel();
        std::thread::spawn(move || end.send(io::copy(&mut io::stdin(), &mut io::sink())));
        let stopping = pin!(node.stopping());
        node.run_with(select(input_ended, stopping)).await?;
        Ok(())
    }

    fn serve(&self, cluster: &Cluster) -> Result<(), Failure> {
        let counters = Shards::new(cluster, GROUP, self.shards)?;
        #[cfg(feature = "bench")]
        if let Some(host) = &self.postgres {
            let store = Pooled::new(host, self.shards, Duration::from_millis(self.latency_ms))?;
            return Ok(counters.serve(Timed::new(cluster, store)?, 1)?);
        }
        Ok(counters.serve(Counters(Remote::new(cluster)?), 1)?)
    }
}

/// The baseline of `counter cost`: the same request without shards, to a handler that does nothing.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ByName(pub(super) Add);

impl TypedRequest for ByName {
    const CHANNEL: Channel = Channel(3);
    type Reply = u64;
}
