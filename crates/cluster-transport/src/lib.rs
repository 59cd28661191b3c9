//! Authenticated connections between nodes: the interface below every link, and QUIC.
//!
//! # Entry points
//!
//! - [`QuicTransport::bind`] opens a socket, with a [`QuicConfig`] and the credentials of a node.
//! - A [`Transport`] dials and accepts. Each [`Connection`] carries streams and datagrams, and knows who its peer is.
//! - A [`Spawner`] decides where background tasks run.
//!
#![doc = include_str!("../README.md")]

pub mod quic;
pub mod spawn;
pub mod transport;

pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
