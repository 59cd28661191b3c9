//! One node of a test of links, and what a test can do to it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_pool::{CloseCode, ConnectionPool, Credentials, OwnedPeer, Peer, PeerConfig, Router, Spawner, Transport};
use cluster_types::NodeId;

use super::{Counted, Killed, Parts, TestCluster, Wire};
use crate::host::gate::Gate;

/// A node with links but without membership.
pub struct TestNode {
    /// The node's connection pool.
    pub pool: ConnectionPool,
    /// The router for incoming messages, requests and streams.
    pub router: Router,
    /// The address at which others reach it.
    pub addr: SocketAddr,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) gate: Gate,
    pub(super) counted: Arc<Counted>,
    pub(super) parts: Parts,
    pub(super) boot: u64,
    /// The peers created here. The node keeps them alive.
    pub(super) peers: Mutex<Vec<OwnedPeer>>,
}

impl fmt::Debug for TestNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TestNode({} at {})", self.name(), self.addr)
    }
}

impl TestNode {
    /// The name of this node.
    #[must_use]
    pub fn name(&self) -> &NodeId {
        self.parts.credentials.name()
    }

    /// The credentials of this node.
    #[must_use]
    pub const fn credentials(&self) -> &Credentials {
        &self.parts.credentials
    }

    /// Creates a peer for another node. The peer's driver runs as one of this node's tasks.
    ///
    /// # Panics
    /// The settings are invalid.
    pub fn peer(&self, other: &Self, config: PeerConfig) -> OwnedPeer {
        self.peer_at(other.name(), other.addr, config)
    }

    /// Creates a peer by name and address.
    ///
    /// # Panics
    /// Like [`peer`](Self::peer), or the address cannot be that of a node.
    pub fn peer_at(&self, name: &NodeId, addr: SocketAddr, config: PeerConfig) -> OwnedPeer {
        let made = Peer::new(&self.pool, &self.router, name.clone(), addr, config);
        let (peer, driver) = made.unwrap_or_else(|e| panic!("{e}"));
        self.spawn(driver.drive());
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).push(peer.clone());
        peer
    }

    /// Spawns a task that pauses, resumes and dies with this node.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        Spawner::spawn(&self.gate, Box::pin(task));
    }

    /// The number of this node's live tasks.
    #[must_use]
    pub fn live_tasks(&self) -> usize {
        self.gate.live()
    }

    /// The number of incoming connections that sent a hello.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.counted.connections.load(Ordering::Relaxed)
    }

    /// The number of incoming streams.
    #[must_use]
    pub fn streams(&self) -> u64 {
        self.counted.streams.load(Ordering::Relaxed)
    }

    /// The number of incoming messages and requests.
    #[must_use]
    pub fn messages(&self) -> u64 {
        let stats = self.router.stats();
        stats.messages + stats.requests
    }

    /// Stops all tasks of this node until [`resume`](Self::resume).
    pub fn pause(&self) {
        self.gate.stop();
    }

    /// Lets the node's tasks run again. Overdue timers fire now.
    pub fn resume(&self) {
        self.gate.resume();
    }

    /// Returns a closure that does what [`resume`](Self::resume) does, to be called later or elsewhere. It does not
    /// affect a node that was restarted in the meantime.
    pub fn resumer(&self) -> impl FnOnce() + Send + 'static {
        let gate = self.gate.clone();
        move || gate.resume()
    }

    /// Closes the node's peers and its pool. Returns whether everything ended by itself in time.
    ///
    /// # Cancel safety
    /// Safe, but anything still open then stays open until the next call.
    pub async fn stop(&self, timeout: Duration) -> bool {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).drain(..).for_each(|peer| peer.close());
        self.pool.close(timeout).await
    }

    /// Kills the node's process. Over the simulated network it vanishes silently; on the other wires its connections
    /// are closed, so its peers notice.
    pub fn kill(self, cluster: &TestCluster) -> Killed {
        self.gate.kill();
        match &cluster.wire {
            Wire::Simulated(net, _) => net.unbind(self.addr),
            Wire::Memory(_) | Wire::Loopback | Wire::Tcp => {
                self.transport.close(CloseCode::DONE);
                self.transport.release();
            }
        }
        Killed { parts: self.parts, boot: self.boot }
    }
}
