//! User transfers in a stack world: bytes on a stream, counted by the receiver.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::{Channel, Cluster, Router};
use cluster_pool::Context;
use cluster_pool::link::LinkStream;
use cluster_pool::router::{RouterBuilder, StreamHandler};
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::reachable;

const CHUNK: usize = 16 * 1024;

/// The channel of these streams.
const BULK: Channel = Channel(1);

/// How long opening a stream may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a stream to its end, and answers with the number of bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountingSink;

impl CountingSink {
    /// The handlers of a node that has no others configured.
    pub(super) fn serve() -> RouterBuilder {
        Router::builder().on_stream(BULK, Arc::new(Self))
    }
}

#[async_trait]
impl StreamHandler for CountingSink {
    async fn handle_stream(&self, _context: &Context, mut stream: LinkStream) {
        let mut count = 0u64;
        let mut chunk = vec![0; CHUNK];
        loop {
            match stream.recv.read(&mut chunk).await {
                Ok(0) => break,
                Ok(len) => count += len as u64,
                // The sender reset the stream. Dropping the other half tells it that nothing was acknowledged.
                Err(_) => return,
            }
        }
        if stream.send.write_all(&count.to_le_bytes()).await.is_ok() {
            stream.send.finish();
        }
    }
}

/// A transfer that has begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) from: usize,
    pub(super) to: usize,
    /// Time since the world's origin.
    pub(super) begun: Duration,
}

/// The transfers that have not been fully acknowledged. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(super) struct Transfers(Arc<Mutex<Vec<Transfer>>>);

impl Transfers {
    /// Sends `bytes` bytes and waits until the receiver has counted them.
    pub(super) async fn run(self, transfer: Transfer, cluster: Cluster, to: NodeId, bytes: u64) {
        self.0.lock().push(transfer);
        if send(&cluster, &to, bytes).await == Some(bytes) {
            reachable!("a transfer is acknowledged in full");
            self.0.lock().retain(|other| *other != transfer);
        }
    }

    /// The transfers that have not been fully acknowledged.
    pub(super) fn unfinished(&self) -> Vec<Transfer> {
        self.0.lock().clone()
    }
}

/// A longer transfer has its own connection.
const LARGE: u64 = 500_000;

async fn send(cluster: &Cluster, to: &NodeId, bytes: u64) -> Option<u64> {
    let opened = if bytes > LARGE {
        cluster.open_bulk(to, BULK, TIMEOUT).await
    } else {
        cluster.open_stream(to, BULK, TIMEOUT).await
    };
    let mut stream = opened.ok()?;
    let chunk = [7; CHUNK];
    let mut left = bytes;
    while left > 0 {
        let len = left.min(CHUNK as u64);
        stream.send.write_all(&chunk[..len as usize]).await.ok()?;
        left -= len;
    }
    stream.send.finish();
    let mut counted = [0; 8];
    stream.recv.read_exact(&mut counted).await.ok()?;
    Some(u64::from_le_bytes(counted))
}
