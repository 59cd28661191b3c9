//! Remembers the peers that were refused for their version, whichever side dialled, for the owner's health and metrics.
//!
//! Such a peer keeps trying until someone upgrades it. So it is logged once, and again only after it has stayed away.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_identity::{Identity, Role};
use cluster_transport::Connection;
use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use crate::wire::hello::HelloError;

/// How long a peer is listed after its last refusal: longer than members and clients wait between two dials.
const LISTED_FOR: Duration = Duration::from_secs(120);

/// The most peers that are listed and logged at a time. Others are only counted.
const LISTED_MAX: usize = 32;

/// The peers that were refused with [`HelloError::TooOld`]. The lists have up to 32 names together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TooOldPeers {
    /// The connections that were refused since the pool started, in both directions.
    pub refusals: u64,
    /// The nodes that were refused in the last two minutes, and have had no link since.
    pub nodes: Vec<NodeId>,
    /// The clients that were refused in the last two minutes, by the names in their certificates.
    pub clients: Vec<NodeId>,
}

/// Locked once for each handshake, never across an await.
#[derive(Debug, Default)]
pub(super) struct TooOldLog(Mutex<Refusals>);

#[derive(Debug, Default)]
struct Refusals {
    count: u64,
    /// With the time of each one's last refusal.
    listed: Vec<(Role, Instant)>,
}

impl TooOldLog {
    /// Notes how the hello on a connection has ended.
    pub(super) fn note<T>(&self, connection: &dyn Connection, greeted: &Result<T, HelloError>) {
        match greeted {
            Ok(_) => self.note_welcome(&connection.remote_identity().role),
            Err(HelloError::TooOld) => self.note_refusal(connection.remote_identity(), connection.remote_addr()),
            Err(_) => {}
        }
    }

    /// A client stays listed, because many processes may share its certificate.
    fn note_welcome(&self, peer: &Role) {
        if matches!(peer, Role::Node(_)) {
            self.0.lock().listed.retain(|(listed, _)| listed != peer);
        }
    }

    fn note_refusal(&self, peer: &Identity, addr: SocketAddr) {
        let is_new = self.0.lock().add(&peer.role);
        if is_new {
            tracing::warn!(peer = %peer.uri(), %addr, "refused: {}", HelloError::TooOld);
        }
    }

    pub(super) fn peers(&self) -> TooOldPeers {
        let mut refusals = self.0.lock();
        refusals.expire();
        let mut peers = TooOldPeers { refusals: refusals.count, ..TooOldPeers::default() };
        for (role, _) in &refusals.listed {
            match role {
                Role::Node(name) => peers.nodes.push(name.clone()),
                Role::Client(name) => peers.clients.push(name.clone()),
            }
        }
        peers
    }
}

impl Refusals {
    /// Returns whether the peer has been added to the list.
    fn add(&mut self, peer: &Role) -> bool {
        self.count += 1;
        self.expire();
        if let Some((_, at)) = self.listed.iter_mut().find(|(listed, _)| listed == peer) {
            *at = Instant::now();
            return false;
        }
        let has_room = self.listed.len() < LISTED_MAX;
        if has_room {
            self.listed.push((peer.clone(), Instant::now()));
        }
        has_room
    }

    fn expire(&mut self) {
        self.listed.retain(|(_, at)| at.elapsed() < LISTED_FOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: usize) -> Role {
        Role::Client(format!("app-{number}").parse().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_is_listed_until_it_stays_away() {
        let log = TooOldLog::default();
        assert!(log.0.lock().add(&client(0)));
        for _ in 0..3 {
            tokio::time::advance(LISTED_FOR / 2).await;
            assert!(!log.0.lock().add(&client(0)), "it is logged once");
        }
        log.note_welcome(&client(0));
        assert_eq!(log.peers().clients.len(), 1, "another process may have its certificate");
        tokio::time::advance(LISTED_FOR).await;
        assert_eq!(log.peers(), TooOldPeers { refusals: 4, ..TooOldPeers::default() });
        assert!(log.0.lock().add(&client(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn peers_beyond_the_limit_are_only_counted() {
        let log = TooOldLog::default();
        let logged = (0..100).filter(|number| log.0.lock().add(&client(*number))).count();
        let peers = log.peers();
        assert_eq!((logged, peers.clients.len(), peers.refusals), (LISTED_MAX, LISTED_MAX, 100));
    }
}
