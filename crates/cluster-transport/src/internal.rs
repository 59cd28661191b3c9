//! What only the project's own crates and tests need. It is exempt from semver.

pub use crate::quic::socket::tunnels::MAGIC as OVER_TCP_WORD;
pub use crate::quic::{BufferShortage, CarrierNetwork, CarrierSocket, QuicInternals, check_record, check_tunnel};
pub use crate::spawn::FallbackSpawner;
pub use crate::transport::Acknowledgement;
pub use crate::transport::class::is_shared;

pub mod pipe {
    pub use crate::transport::pipe::{Announce, Credit, Pipe, PipeRecv, PipeSend, pair};
}

pub mod streams {
    pub use crate::quic::streams::{STREAMS_AT_FIRST, STREAMS_RESERVED, STRIPES};
}
