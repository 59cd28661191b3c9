//! The handle of a peer. Its methods lie in the parent module and beside this one.

use std::sync::Arc;

use super::Handle;

/// One other node. Cheap to clone; clones are the same peer. It is closed when the last one is dropped or its
/// [owner](super::owned::OwnedPeer) closes it.
///
/// ```no_run
/// # async fn example(pool: cluster_pool::ConnectionPool) -> Result<(), Box<dyn std::error::Error>> {
/// use cluster_pool::peer::{Overflow, OwnedPeer, PeerDriver, Priority};
/// use cluster_pool::{Channel, Message, Peer, PeerConfig, Router};
///
/// // Old readings make room for new ones.
/// let config = PeerConfig::standalone().with_overflow(Overflow::DropOldest);
/// let addr = std::net::SocketAddr::from(([10, 0, 0, 2], 7946));
/// let (peer, driver): (OwnedPeer, PeerDriver) = Peer::new(&pool, &Router::new(), "b".parse()?, addr, config)?;
/// let mut tasks = tokio::task::JoinSet::new();
/// tasks.spawn(driver.drive());
///
/// let reading = Message::new(Channel(1), "21.5").with_priority(Priority::Low);
/// println!("the reading was {}", peer.send(reading).await?.await);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Peer(pub(super) Arc<Handle>);
