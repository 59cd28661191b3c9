//! One process: a voter, or a member that serves counters.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use cluster_manager::{Channel, Cluster, ClusterBuilder, Context, NodeId, Pki, Profile, Roster, TypedRequest};
use cluster_shards::Shards;
use counter::{Add, Counters};
use serde::{Deserialize, Serialize};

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
    name: NodeId,
    dir: PathBuf,
    seed: SocketAddr,
    #[command(flatten)]
    settings: Settings,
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
        let builder = self.settings.builder(&self.name, &self.dir)?.seeds([self.seed]);
        let cluster = if VOTERS.contains(&self.name.as_str()) {
            let roster = Roster::new(VOTERS)?;
            let state = self.dir.join(format!("{}.json", self.name));
            builder.state(state).configure(|config| config.roster = Some(roster)).start().await?
        } else {
            let cluster = builder.start().await?;
            cluster.router().answer(|_: Context, _: ByName| async { Ok(0) })?;
            self.serve(&cluster)?;
            cluster
        };
        // A service would wait for SIGTERM. This way, no process outlives a demonstration that is killed.
        tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await?;
        cluster.shutdown(Duration::from_secs(20)).await;
        Ok(())
    }

    fn serve(&self, cluster: &Cluster) -> Result<(), Failure> {
        let counters = Shards::new(cluster, GROUP, self.settings.shards)?;
        #[cfg(feature = "bench")]
        if let Some(host) = &self.postgres {
            let store = Pooled::new(host, self.settings.shards, Duration::from_millis(self.latency_ms))?;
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
