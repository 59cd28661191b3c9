//! Runs a node as a process.

use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::{Cluster, Pki, Profile};
use raft_kv::Failure;
use raft_kv::node::Replica;
use raft_kv::store::Store;
use tokio::signal::unix::{SignalKind, signal};

use super::{Serve, http};

/// How long operations in flight may take when the node is told to stop.
const SHUTDOWN: Duration = Duration::from_secs(5);

pub(super) async fn run(settings: Serve) -> Result<(), Failure> {
    let Serve { name, pki, data, bind, join, voters, http } = settings;
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let credentials = Pki::new(pki).load_or_issue(&name, UNIX_EPOCH.elapsed()?.as_secs())?;
    let store = Store::open(&data)?;
    let builder = Cluster::builder(credentials, Profile::Lan).bind(bind).state(data.join("members.json"));
    let cluster = builder.seeds(&join).start().await?;
    let node = Replica::start(&cluster, &store).await?;
    // The node also serves if no one reads this line.
    let _ = say!("{name} serves at {}", cluster.local_addr());
    let serve = async {
        if !voters.is_empty() {
            node.found(&voters).await?;
        }
        match http {
            Some(addr) => http::serve(addr, node.clone()).await,
            None => std::future::pending().await,
        }
    };
    let outcome = tokio::select! {
        failed = serve => failed,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        why = node.failed() => Err(format!("Raft has stopped: {why}").into()),
    };
    node.stop().await;
    cluster.shutdown(SHUTDOWN).await;
    outcome
}
