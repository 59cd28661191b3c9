//! Authenticated connections between nodes: the interface below every link, and QUIC.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`QuicTransport::bind`] opens a socket, with a [`QuicConfig`] and the credentials of a node.
//! - A [`Transport`] dials and accepts. Each [`Connection`] carries streams and datagrams, and knows who its peer is.
//! - A [`Spawner`] decides where background tasks run.

pub mod quic;
pub mod spawn;
pub mod transport;

#[doc(inline)]
pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
#[doc(inline)]
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
#[doc(inline)]
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
