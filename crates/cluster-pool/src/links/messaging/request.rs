//! A request to a peer.

use std::time::Duration;

use bytes::Bytes;

use super::headers::Headers;
use super::message::Channel;
use super::packing::Compression;

/// A request, with its headers and settings.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request {
    /// The receiver's channel.
    pub channel: Channel,
    /// The content. [`PeerConfig`](crate::PeerConfig) limits its length.
    pub body: Bytes,
    /// The headers.
    pub headers: Headers,
    /// How long the caller waits in total: for a link, for its turn among the requests in flight, and for the reply.
    pub timeout: Duration,
    /// How a long body is compressed, and the reply to it.
    pub compression: Option<Compression>,
}

impl Request {
    /// A request without headers.
    pub fn new(channel: Channel, body: impl Into<Bytes>, timeout: Duration) -> Self {
        Self { channel, body: body.into(), headers: Headers::new(), timeout, compression: None }
    }

    /// Replaces the headers.
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// Compresses the body and the reply, each if it has more than 4 KiB, both sides can read the result, and that
    /// saves at least an eighth.
    #[must_use]
    pub const fn with_compression(mut self, how: Compression) -> Self {
        self.compression = Some(how);
        self
    }
}
