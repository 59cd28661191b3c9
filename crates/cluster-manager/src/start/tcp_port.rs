//! A node's TCP port on a real machine: its lifelines, and the peers that UDP does not reach. If another process has
//! the port, the node runs without it, says so, and tries again.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use cluster_failure::PortProbe;
use cluster_lifeline::{Acceptor, Keys, Lifeline, Visitors};
use cluster_pool::QuicTransport;
use cluster_pool::identity::internal::display_chain;
use cluster_pool::internal::ClientLifelines;
use cluster_pool::transport::internal::OVER_TCP_WORD;
use cluster_types::internal::sync::Mutex;

use crate::machine::lifelines::{LifelineEnded, Lifelines};
use crate::report::health::Health;

/// The time between two attempts to listen.
const LISTEN_EVERY: Duration = Duration::from_secs(2);

/// The pause after the system failed to accept a TCP connection, for example because it was out of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct TcpPort {
    addr: SocketAddr,
    /// Locked for one read or write.
    state: Mutex<State>,
    /// Each lifeline that goes through a proxy holds a clone.
    proxied: Arc<()>,
}

#[derive(Debug)]
enum State {
    Listening(Acceptor),
    /// With the reason, and the keys that the acceptor is to admit.
    Closed(String, BTreeSet<Keys>),
}

impl TcpPort {
    /// A port that does not listen yet.
    pub(crate) fn new(addr: SocketAddr) -> Arc<Self> {
        Arc::new(Self { addr, state: Mutex::new(State::Closed(String::new(), BTreeSet::new())), proxied: Arc::new(()) })
    }

    /// Tries to listen.
    pub(crate) fn listen(&self) -> io::Result<Visitors> {
        let (opened, mut state) = (Acceptor::listen_with_visitors(self.addr, OVER_TCP_WORD), self.state.lock());
        if let State::Closed(reason, admitted) = &mut *state {
            match &opened {
                Ok((acceptor, _)) => admitted.iter().for_each(|keys| acceptor.admit(keys)),
                Err(error) => *reason = error.to_string(),
            }
        }
        let (acceptor, visitors) = opened?;
        *state = State::Listening(acceptor);
        Ok(visitors)
    }

    /// Listens as soon as that is possible, unless there are `visitors` already, and passes them to the transport.
    /// Ends with the thread.
    pub(crate) async fn serve(port: Weak<Self>, mut visitors: Option<Visitors>, transport: Weak<QuicTransport>) {
        let visitors = loop {
            if let Some(visitors) = visitors {
                break visitors;
            }
            tokio::time::sleep(LISTEN_EVERY).await;
            let Some(port) = port.upgrade() else { return };
            visitors = port.listen().ok().inspect(|_| tracing::info!(addr = %port.addr, "listening on TCP now"));
        };
        if let Some(transport) = transport.upgrade() {
            transport.expect_tcp();
        }
        loop {
            match (visitors.next().await, transport.upgrade()) {
                (_, None) => return,
                (Ok(stream), Some(transport)) => transport.take_tcp(stream),
                (Err(error), _) => {
                    tracing::debug!(%error, "failed to accept a TCP connection");
                    tokio::time::sleep(ACCEPT_AGAIN).await;
                }
            }
        }
    }

    /// Lets the port close without telling clients that the process has exited.
    pub(crate) fn reset_clients_on_drop(&self) {
        if let State::Listening(acceptor) = &*self.state.lock() {
            acceptor.reset_clients_on_drop();
        }
    }

    /// Adds what the loop does not know: to it, every lifeline that is held counts.
    pub(crate) fn complete(&self, health: &mut Health) {
        health.lifelines_proxied = Arc::strong_count(&self.proxied) - 1;
        health.lifelines = health.lifelines.saturating_sub(health.lifelines_proxied);
        match &*self.state.lock() {
            State::Listening(acceptor) => {
                (health.lifelines_kept, health.lifelines_refused) = (acceptor.kept(), acceptor.refused());
                health.client_lifelines_kept = acceptor.clients_kept();
                health.client_lifelines_refused = acceptor.clients_refused();
            }
            State::Closed(reason, _) => health.tcp_closed = Some((self.addr, reason.clone())),
        }
    }
}

impl ClientLifelines for TcpPort {
    fn is_listening(&self) -> bool {
        matches!(*self.state.lock(), State::Listening(_))
    }

    fn admit_client(&self, keys: &Keys) {
        if let State::Listening(acceptor) = &*self.state.lock() {
            acceptor.admit_client(keys);
        }
    }

    fn dismiss_client(&self, keys: &Keys) {
        self.dismiss(keys);
    }
}

#[async_trait]
impl Lifelines for TcpPort {
    fn admit(&self, keys: &Keys) {
        match &mut *self.state.lock() {
            State::Listening(acceptor) => acceptor.admit(keys),
            State::Closed(_, admitted) => drop(admitted.insert(keys.clone())),
        }
    }

    fn dismiss(&self, keys: &Keys) {
        match &mut *self.state.lock() {
            State::Listening(acceptor) => acceptor.dismiss(keys),
            State::Closed(_, admitted) => drop(admitted.remove(keys)),
        }
    }

    async fn hold(&self, addr: SocketAddr, keys: &Keys) -> Result<LifelineEnded, String> {
        let mut lifeline = Lifeline::hold_from(self.addr.ip(), addr, keys).await.map_err(|e| display_chain(&e))?;
        let counted = (!lifeline.is_direct()).then(|| Arc::clone(&self.proxied));
        Ok(Box::pin(async move {
            let _counted = counted;
            lifeline.ended().await
        }))
    }

    async fn port_probe(&self, addr: SocketAddr) -> PortProbe {
        cluster_lifeline::port_probe_from(self.addr.ip(), addr).await
    }
}
