//! Probes addresses: whether anything answers where a peer is probably gone, and which node answers where there may be
//! several, as behind a load balancer.
//!
//! Membership uses the first to find dead members again without paying for a handshake with each. A node uses the
//! second to learn who is at its seeds. Neither takes a permit.
//!
//! [`ConnectionPool::dial_control_if_there`] must end in one `PoolEvent::Dialled` unless the pool stops, as a plain
//! dial does, because the owner waits for that event. [`ConnectionPool::who_answers`] only reads the server's hello,
//! and makes no link.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_transport::{CloseCode, ConnectError, LinkClass};

use super::ConnectionPool;
use super::error::DialError;
use super::event::{DialTarget, PoolEvent};
use super::tasks::dial;
use crate::wire::hello::{Hello, read_hello};

impl ConnectionPool {
    /// Like [`dial_control`](Self::dial_control), for a peer that is probably gone: it is dialled only if [something
    /// answers](crate::Transport::is_anybody_at) at one of its addresses.
    pub fn dial_control_if_there(&self, target: DialTarget) {
        let shared = Arc::clone(&self.0);
        self.0.spawn(async move {
            // This has no timeout here. The QUIC transport limits each `is_anybody_at` itself, and a transport that
            // cannot probe answers `true` at once.
            let is_there = async {
                let first = shared.transport.is_anybody_at(target.addr).await;
                // A member may have a second address, which is tried only if nothing answers at the first.
                let Some(second) = shared.second.of_target(&target).filter(|_| !first) else { return first };
                shared.transport.is_anybody_at(second).await
            };
            match shared.shutdown.unless_stopped(is_there).await {
                Some(true) => dial::run(shared, LinkClass::Control, target, None).await,
                Some(false) => {
                    let outcome = Err(Arc::new(ConnectError::NoAnswer { addr: target.addr }.into()));
                    // This fails only if the owner has dropped the receiver, and so wants no events.
                    let _ = shared.events.send(PoolEvent::Dialled { target, outcome }).await;
                }
                None => {}
            }
        });
    }

    /// Like [`who_is_at`](Self::who_is_at), but [as a new flow](crate::Transport::connect_anew): behind a load
    /// balancer, each call may reach another node.
    ///
    /// # Errors
    /// No node of this cluster answers within the timeout of a dial.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn who_answers(&self, addr: SocketAddr) -> Result<Hello, DialError> {
        let ask = async {
            let connection = self.0.transport.connect_anew(addr).await?;
            // This side sends no hello. Closing with `DONE` tells the peer that this is no failure to warn of.
            let heard = read_hello(&*connection).await;
            connection.close(CloseCode::DONE);
            Ok(heard?)
        };
        // `silence` would say why nothing has answered. Only a dial that joins a cluster asks the transport for that.
        let timeout = self.0.config.dial_timeout;
        tokio::time::timeout(timeout, ask).await.unwrap_or(Err(DialError::Timeout { addr, timeout, silence: None }))
    }
}
