//! One process of the store. It runs until it is stopped or killed.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use cluster_manager::{Cluster, ClusterBuilder, NodeId, Pki, Profile};
use raft_kv::node::Replica;
use raft_kv::store::Store;
use tokio::signal::unix::{SignalKind, signal};

use super::group::Between;
use super::over_tonic;

#[derive(Debug, Args)]
pub(crate) struct Settings {
    /// The transport between the nodes.
    pub(crate) between: Between,
    /// The number of this node, starting at 0.
    #[arg(long)]
    pub(crate) place: usize,
    /// The directory with the store and the certificates.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The addresses of all nodes.
    pub(crate) addrs: Vec<SocketAddr>,
}

pub(super) fn name(place: usize) -> NodeId {
    format!("n{place}").parse().expect("a name")
}

pub(crate) fn run(settings: Settings) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async move {
        let store = Store::open(&settings.dir.join(name(settings.place).as_str())).expect("a store");
        match settings.between {
            Between::Links => serve(&settings, &store).await,
            Between::Tonic => {
                let ids = Vec::from_iter((0..settings.addrs.len()).map(|place| (&name(place)).into()));
                over_tonic::serve(&settings.dir, settings.place, &ids, &settings.addrs, &store).await;
            }
        }
    });
}

pub(crate) fn builder(Settings { place, dir, addrs, .. }: &Settings) -> ClusterBuilder {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let credentials = Pki::new(dir.join("pki")).load_or_issue(&name(*place), now).expect("credentials");
    Cluster::builder(credentials, Profile::Lan).bind(addrs[*place])
}

async fn serve(settings: &Settings, store: &Store) {
    let Settings { place, addrs, .. } = settings;
    let cluster = builder(settings).start().await.expect("it starts");
    let node = Replica::start(&cluster, store).await.expect("it takes part");
    let mut terminate = signal(SignalKind::terminate()).expect("a handler");
    println!("ready");
    cluster
        .membership()
        .join_retrying(addrs.iter().copied().filter(|addr| *addr != addrs[*place]))
        .await
        .expect("it joins");
    let voters: Vec<NodeId> = (0..addrs.len()).map(name).collect();
    node.found(&voters).await.expect("it is one of them");
    terminate.recv().await;
    node.stop().await;
    cluster.shutdown(Duration::from_secs(5)).await;
}
