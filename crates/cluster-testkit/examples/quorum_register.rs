//! A register on three machines, read and written through majorities (Attiya, Bar-Noy and Dolev, 1995). Once a read has
//! returned a value, no later read may return an older one. For that, a read writes back what it has found.
//!
//! `cargo run --release -p cluster-testkit --example quorum_register` runs ten worlds with random faults.
//! Add `-- --without-write-back` to see the simulator find a read that goes back in time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::{HandlerError, request_fn};
use cluster_manager::{Channel, Cluster, Request, Router};
use cluster_testkit::{Disk, DiskFile, SimNode, Simulation};

type Fails = Box<dyn std::error::Error + Send + Sync>;

/// Offers a replica a value. It keeps the higher one, and replies with it.
const OFFER: Channel = Channel(1);
const S: Duration = Duration::from_secs(1);

/// What the test knows and the machines do not.
#[derive(Debug, Default)]
struct History {
    /// The highest value that a write has begun with.
    written: AtomicU64,
    /// The highest value that an operation has returned.
    returned: AtomicU64,
}

fn last_value(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(0, |value| u64::from_le_bytes(*value))
}

/// The value of one machine, and the file that holds it.
struct Replica {
    value: u64,
    file: DiskFile,
}

impl Replica {
    async fn open(disk: &Disk) -> std::io::Result<Self> {
        let file = disk.open("register").await?;
        let value = last_value(&Self::cut_torn_end(&file).await?);
        Ok(Self { value, file })
    }

    async fn cut_torn_end(file: &DiskFile) -> std::io::Result<Vec<u8>> {
        file.set_len(file.len().await? / 8 * 8).await?;
        file.sync().await?;
        file.read().await
    }

    /// After an error or a cancellation, the slot is empty and the file is read again.
    async fn offer(slot: &mut Option<Self>, disk: &Disk, value: u64) -> std::io::Result<u64> {
        let mut replica = match slot.take() {
            Some(replica) => replica,
            None => Self::open(disk).await?,
        };
        if value > replica.value {
            replica.file.append(&value.to_le_bytes()).await?;
            replica.file.sync().await?;
            replica.value = value;
        }
        Ok(slot.insert(replica).value)
    }
}

/// Offers a value to all replicas; returns the highest value of the first majority that answers. The other requests go
/// on, so the slowest replica gets the value too.
async fn offer(node: &SimNode, cluster: &Cluster, value: u64) -> Option<u64> {
    let (names, request) = (node.names(), Request::new(OFFER, value.to_le_bytes().to_vec(), S));
    let majority = cluster.quorum_caller().call(&names, names.len() / 2 + 1, request).await.ok()?;
    majority.replies.iter().map(|(_, reply)| last_value(&reply.body)).max()
}

async fn read(node: &SimNode, cluster: &Cluster, write_back: bool) -> Option<u64> {
    let found = offer(node, cluster, 0).await?;
    if write_back {
        offer(node, cluster, found).await?;
    }
    Some(found)
}

async fn machine(node: SimNode, write_back: bool) -> Result<(), Fails> {
    // The machine may boot while its disk is full, so the file is opened by the first request that can.
    let (replica, disk) = (Arc::new(tokio::sync::Mutex::new(None)), node.disk());
    let handler = request_fn(move |_, body: Bytes| {
        let (replica, disk) = (Arc::clone(&replica), disk.clone());
        async move {
            let kept = Replica::offer(&mut *replica.lock().await, &disk, last_value(&body)).await;
            Ok(Bytes::copy_from_slice(&kept.map_err(|e| HandlerError::failed(e.to_string()))?.to_le_bytes()))
        }
    });
    let cluster = node.start(node.builder().router(Router::builder().on_request(OFFER, handler).build()?)).await?;
    let (history, mut draws) = (node.shared::<History>(), node.rng("operations"));
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(draws.below(60))).await;
        let known = history.returned.load(Relaxed);
        let returned = if draws.below(4) == 0 {
            let value = history.written.fetch_add(1, Relaxed) + 1;
            offer(&node, &cluster, value).await.map(|_| value)
        } else {
            read(&node, &cluster, write_back).await
        };
        let Some(value) = returned else { continue };
        if value < known {
            return Err(format!("a read returned {value} after another operation had returned {known}").into());
        }
        history.returned.fetch_max(value, Relaxed);
    }
    Ok(())
}

fn main() {
    let write_back = !std::env::args().any(|arg| arg == "--without-write-back");
    Simulation::new(3)
        .named("quorum_register")
        .sharing(History::default)
        .system(move |node| machine(node, write_back))
        .swarm(2 * S..20 * S)
        .finally("operations have returned", |node| node.shared::<History>().returned.load(Relaxed) > 0)
        .seeds(0..10)
        .run();
}
