//! A transport whose packets go over TCP, as on networks that block UDP.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use cluster_pool::{Credentials, OverTcp, QuicConfig, QuicTransport};
use tokio::task::AbortHandle;

/// How many ports are tried to find one that is free over both UDP and TCP.
const TRIES: usize = 16;

/// Creates a transport on loopback that dials over TCP only. It accepts connections over TCP until the returned
/// [`Listening`] is dropped. Must be called within a tokio runtime.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn transport_over_tcp(config: QuicConfig, credentials: &Credentials) -> (Arc<QuicTransport>, Listening) {
    let config = QuicConfig { tcp: OverTcp::Always, ..config };
    for _ in 0..TRIES {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let bound = QuicTransport::bind(any, config.clone(), credentials);
        let transport = Arc::new(bound.unwrap_or_else(|e| panic!("a test needs a port: {e}")));
        if let Ok(listener) = TcpListener::bind(cluster_pool::Transport::local_addr(&*transport)) {
            return (Arc::clone(&transport), Listening::start(listener, &transport));
        }
    }
    panic!("no port is free for both UDP and TCP")
}

/// Accepts connections over TCP until it is dropped.
#[derive(Debug)]
pub struct Listening(AbortHandle);

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Listening {
    #[expect(clippy::disallowed_methods, reason = "ended when this is dropped")]
    fn start(listener: TcpListener, transport: &Arc<QuicTransport>) -> Self {
        let transport = Arc::downgrade(transport);
        let listener = listener
            .set_nonblocking(true)
            .and_then(|()| tokio::net::TcpListener::from_std(listener))
            .unwrap_or_else(|e| panic!("a test needs a port: {e}"));
        let taking = async move {
            while let (Ok((stream, _)), Some(transport)) = (listener.accept().await, transport.upgrade()) {
                if let Ok(stream) = stream.into_std() {
                    transport.take_tcp(stream);
                }
            }
        };
        Self(tokio::spawn(taking).abort_handle())
    }
}
