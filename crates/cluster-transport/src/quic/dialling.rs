//! Dialling: from the usual port, from another one, and over TCP.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_identity::NodeSecret;
use quinn::{Endpoint, Runtime};

use super::connection::QuicConnection;
use super::detour::Detour;
use super::socket::tunnels::{self};
use super::socket::{GivenSocket, NodeSocket, Reply};
use super::tasks::Mover;
use super::{OverTcp, QuicTransport, detour, fault, inquiry};
use crate::transport::{ConnectError, Connection, LinkClass, Way};

/// How long a short question waits for its answer: a round trip on any path over which a dial can succeed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl QuicTransport {
    /// Dials from one of this node's ports.
    pub(super) async fn dial(
        &self,
        endpoint: &Endpoint,
        detour: Option<Arc<Detour>>,
        (addr, class): (SocketAddr, LinkClass),
    ) -> Result<Arc<dyn Connection>, ConnectError> {
        let nth = self.common.dials.fetch_add(1, Ordering::Relaxed);
        // A control link does not search for long packets.
        let route_mtu = (class != LinkClass::Control).then(|| self.common.route_mtu(self.local_addr, addr)).flatten();
        let config = self.common.config.client(&self.tls, class, nth, route_mtu);
        let (connecting, task) = Mover::of(|| endpoint.connect_with(config, addr, SERVER_NAME));
        let connecting = connecting.map_err(|e| fault::undialled(self.local_addr, addr, &e))?;
        let connection = connecting.await.map_err(|e| fault::connect_error(addr, e))?;
        let connection = QuicConnection::dialled((connection, task), addr, Arc::clone(&self.common))?;
        if class == LinkClass::Bulk {
            connection.set_class(class);
        }
        Ok(Arc::new(connection.by(detour)))
    }

    /// By which way a node at `addr` answers, if any does. Sends two packets of 16 bytes, and tries one TCP connection.
    pub(super) async fn answering_way(&self, addr: SocketAddr) -> Option<Way> {
        match (&self.receiver, &self.given) {
            (Some(receiver), _) => {
                let reply = receiver.socket.expect(addr);
                way_in_time(&reply, self.ask_every_way(&receiver.socket, addr)).await
            }
            (None, Some(socket)) => {
                let reply = socket.expect(addr);
                way_in_time(&reply, ask_twice(socket, addr, &reply)).await
            }
            (None, None) => Some(Way::Usual),
        }
    }

    /// Asks from the usual port, from a new one and over TCP. Waits without a limit for one of the last two to answer.
    async fn ask_every_way(&self, socket: &NodeSocket, addr: SocketAddr) -> Way {
        let (own, tcp) = (self.local_addr.ip(), self.common.config.tcp);
        let over_udp = async {
            socket.ask(addr);
            inquiry::answers_new_port(own, addr).await
        };
        let over_tcp = async {
            tokio::time::sleep(if tcp == OverTcp::Always { Duration::ZERO } else { detour::LATE }).await;
            tunnels::connect(own, addr).await.is_ok()
        };
        tokio::select! {
            biased;
            true = over_udp, if tcp != OverTcp::Always => Way::OtherPort,
            true = over_tcp, if tcp != OverTcp::Never => Way::Tcp,
            else => std::future::pending().await,
        }
    }

    /// Dials from a port that has not been used before.
    pub(super) async fn dial_from_new_port(&self, to: (SocketAddr, LinkClass)) -> Dialled {
        let unusable = |reason| ConnectError::BadAddress { addr: to.0, reason };
        // With the node's secret, the usual port would reveal the tokens that reset this port's connections (RFC 9000,
        // 21.11).
        let secret = NodeSecret::generate().map_err(|e| unusable(e.to_string()))?;
        let config = (self.common.config.endpoint(&secret), self.common.config.mtu_max);
        let detour = self.detours.open(self.local_addr, config, Arc::clone(&self.tasks) as _);
        let detour = detour.map_err(|e| unusable(e.to_string()))?;
        self.dial(&detour.endpoint, Some(Arc::clone(&detour)), to).await
    }

    /// The same, because the usual port has no reply yet.
    pub(super) async fn dial_elsewhere(&self, reply: &Reply, to: (SocketAddr, LinkClass)) -> Dialled {
        // An endpoint has a receive buffer of over 2 MiB, and most silent addresses are dead.
        if !inquiry::is_worth_dialling(self.local_addr.ip(), to.0).await {
            return Err(ConnectError::NoAnswer { addr: to.0 });
        }
        let dialled = self.dial_from_new_port(to).await?;
        if reply.has_come() {
            // The usual way was only slow, and is nearly there.
            tokio::time::sleep(detour::LATE).await;
        } else if self.detours.note(to.0) {
            tracing::warn!(addr = %to.0, port = self.local_addr.port(), "the peer's replies reach another local port but not this node's: a NAT mapping is stale, or one of several paths is dead");
        }
        Ok(dialled)
    }

    /// Dials over TCP. If the usual way may only be slow, it is tried once more first: moving to TCP because of a short
    /// pause would cost the links that were dialled over it.
    pub(super) async fn dial_over_tcp(
        &self,
        socket: &NodeSocket,
        usual: Option<&Reply>,
        to: (SocketAddr, LinkClass),
    ) -> Dialled {
        let (addr, own) = (to.0, self.local_addr);
        if !socket.tunnels().carry(addr) {
            let connected = async {
                tunnels::connect(own.ip(), addr).await.map_err(|e| {
                    tracing::debug!(%addr, error = %e, "cannot send packets over TCP");
                    ConnectError::NoAnswer { addr }
                })
            };
            let gets_through = async { usual.is_some() && inquiry::gets_through(own.ip(), addr).await };
            let (connected, gets_through) = tokio::join!(connected, gets_through);
            let stream = connected?;
            if gets_through || usual.is_some_and(Reply::has_come) {
                return Err(ConnectError::NoAnswer { addr });
            }
            // Another dial may have been faster: one tunnel serves all links.
            if let Some(mut tunnel) = socket.tunnels().open(own, addr) {
                let is_forced = usual.is_none();
                if !is_forced {
                    tracing::warn!(%addr, "UDP does not get through to the peer: packets go over TCP until it does");
                }
                self.tasks.spawn(Box::pin(async move {
                    let passes = async {
                        if is_forced {
                            std::future::pending::<()>().await;
                        }
                        inquiry::passes(own.ip(), addr).await;
                    };
                    let ended = tunnel.run_until(own.ip(), stream, passes).await;
                    tracing::debug!(%addr, ?ended, "packets no longer go over TCP");
                }));
            }
        }
        self.dial(&self.endpoint, None, to).await
    }
}

/// Asks over a socket that was passed in. It has one port, so that sends the question of the new port too.
async fn ask_twice(socket: &GivenSocket, addr: SocketAddr, reply: &Reply) -> Way {
    socket.ask(addr);
    socket.ask(addr);
    reply.answered().await;
    Way::Usual
}

/// The way that answers in time. Otherwise any packet that has reached the usual port counts.
async fn way_in_time(reply: &Reply, answered: impl Future<Output = Way>) -> Option<Way> {
    let way = tokio::time::timeout(ANSWER_TIMEOUT, answered).await.ok();
    way.or_else(|| reply.has_any_come().then_some(Way::Usual))
}

type Dialled = Result<Arc<dyn Connection>, ConnectError>;

/// The outcome of the dial that is answered first. A refusal counts as an answer.
pub(super) async fn first_answered(a: impl Future<Output = Dialled>, b: impl Future<Output = Dialled>) -> Dialled {
    let is_answer = |dialled: &Dialled| matches!(dialled, Ok(_) | Err(ConnectError::Handshake { .. }));
    let (mut a, mut b) = (pin!(a), pin!(b));
    tokio::select! {
        biased;
        dialled = &mut a => if is_answer(&dialled) { dialled } else { b.await },
        dialled = &mut b => if is_answer(&dialled) { dialled } else { a.await },
    }
}

/// The server name in the ClientHello. Peers are identified by the URI in their certificates, so it names no node.
const SERVER_NAME: &str = "cluster.invalid";
