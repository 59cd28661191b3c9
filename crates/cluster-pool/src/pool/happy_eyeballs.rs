//! Members with two addresses, such as one of IPv4 and one of IPv6. A dial tries the second address shortly after the
//! first, and uses the one that answers first (Happy Eyeballs, RFC 8305).
//!
//! The owner records second addresses with [`ConnectionPool::set_second_address`], and each dial connects through
//! [`SecondAddresses::connect`]. The attempt that loses is dropped, which abandons it. The dial's own timeout covers
//! both.
//!
//! The first address is the one in the [`DialTarget`]. A second one stays until the owner removes it:
//! `ConnectionPool::forget` does not. The race ends with the transport's handshake, before the hello. If the hello then
//! shows the wrong node, `tasks/dial.rs` tries the second address by itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_transport::{ConnectError, Connection, LinkClass, Transport};
use cluster_types::NodeId;
use cluster_types::internal::sync::RwLock;
use futures_util::future::{Either, select};

use super::ConnectionPool;
use super::event::DialTarget;

/// The head start of the first address: the connection attempt delay of RFC 8305, 5.
const HEAD_START: Duration = Duration::from_millis(250);

/// Second addresses by name, because another node may have the address tomorrow. Locked for one read or write.
#[derive(Debug, Default)]
pub(super) struct SecondAddresses(RwLock<BTreeMap<NodeId, SocketAddr>>);

impl ConnectionPool {
    /// Sets the second address of a peer; `None` removes it. New links to the peer use the address that answers first.
    pub fn set_second_address(&self, node: &NodeId, also_at: Option<SocketAddr>) {
        self.0.second.note(node, also_at);
    }
}

impl SecondAddresses {
    /// Sets or removes a second address. An unchanged one takes no write lock.
    pub(super) fn note(&self, node: &NodeId, also_at: Option<SocketAddr>) {
        if self.of(node) == also_at {
            return;
        }
        let mut known = self.0.write();
        match also_at {
            Some(second) => known.insert(node.clone(), second),
            None => known.remove(node),
        };
    }

    fn of(&self, node: &NodeId) -> Option<SocketAddr> {
        self.0.read().get(node).copied()
    }

    /// The second address of the node to dial. A target without a name has none.
    pub(super) fn of_target(&self, target: &DialTarget) -> Option<SocketAddr> {
        target.node.as_ref().and_then(|node| self.of(node))
    }

    /// Connects to the target at its first or second address. If both fail, returns the error of the first.
    pub(super) async fn connect(
        &self,
        transport: &dyn Transport,
        target: &DialTarget,
        class: LinkClass,
    ) -> Result<Arc<dyn Connection>, ConnectError> {
        let mut first = pin!(transport.connect(target.addr, class));
        let Some(second) = self.of_target(target) else { return first.await };
        let early = tokio::time::timeout(HEAD_START, &mut first).await;
        // A future does nothing until it is polled, so this connects only if the first has not succeeded.
        let mut second = pin!(transport.connect(second, class));
        match early {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => return second.await.map_err(|_of_the_second| error),
            Err(_elapsed) => {}
        }
        match select(first, second.as_mut()).await {
            Either::Left((Err(error), _)) => second.await.map_err(|_of_the_second| error),
            Either::Right((Err(_), first)) => first.await,
            Either::Left((Ok(connection), _)) | Either::Right((Ok(connection), _)) => Ok(connection),
        }
    }
}
