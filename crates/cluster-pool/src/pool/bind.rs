//! Starts a pool on a socket of its own, for a node without membership.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use cluster_identity::Credentials;
use cluster_transport::{BindError, QuicConfig, QuicTransport, Transport};
use cluster_types::{Incarnation, Life};

use super::{ConnectionPool, PoolConfig, Serving, StreamServer};
use crate::wire::hello::Hello;

impl ConnectionPool {
    /// Starts a node without membership at a UDP address, on the current tokio runtime. Port 0 picks a free one.
    /// `server`, which is usually a [`Router`](crate::Router), serves whoever has a certificate of the cluster.
    /// The [crate's page](crate) has an example.
    ///
    /// Each call begins a new [life](Self::life) at the present time, by which peers notice a restart. For another
    /// transport, an [`Admission`](crate::hello::Admission) or the events of control links, use [`start`](Self::start).
    ///
    /// # Errors
    /// The address cannot be bound, or the credentials cannot be used.
    ///
    /// # Panics
    /// Outside a tokio runtime, or if [`PoolConfig::check`] rejects the settings.
    pub fn bind(
        addr: SocketAddr,
        credentials: &Credentials,
        server: impl StreamServer + 'static,
        config: PoolConfig,
        quic: QuicConfig,
    ) -> Result<Self, BindError> {
        let transport = QuicTransport::bind(addr, quic, credentials)?;
        let unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        // The random part only tells apart two starts within one millisecond.
        let life = Life::new(unix_ms, getrandom::u32().unwrap_or_else(|_none| std::process::id()));
        let hello = Hello::of(credentials.identity(), life, Incarnation::from_unix_ms(unix_ms), transport.local_addr());
        let serving = Serving { streams: Arc::new(server), ..Serving::default() };
        let (pool, _events) = Self::start(Arc::new(transport), hello, config, serving);
        Ok(pool)
    }
}
