//! Authenticated connections between nodes: the interface below every link, and QUIC.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`QuicTransport::bind`] opens a socket, with a [`QuicConfig`] and the credentials of a node.
//! - A [`Transport`] dials and accepts. Each [`Connection`] carries streams and datagrams, and knows who its peer is.
//! - A [`Spawner`] decides where background tasks run.

#[doc(hidden)]
pub mod internal;
mod quic;
mod spawn;
mod transport;

pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport, SocketStats, UnixTime};
#[cfg(feature = "mock")]
pub use spawn::MockSpawner;
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    BiStream, CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Handshake, Incoming, LinkClass,
    PathStats, RecvHalf, SendHalf, Side, Silence, StreamEnded, StreamPriority, Transport, TransportDrops, Way,
    stream_code,
};
#[cfg(feature = "mock")]
pub use transport::{MockConnection, MockTransport};
