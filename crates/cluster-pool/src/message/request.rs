//! A request as its caller describes it. Peers and clients send it; the type itself only holds the body and the
//! options.
//!
//! A new option is a field with a default in [`Request::new`], and a `with_` method. It takes effect only where
//! requests are sent: in `peer/requests/` for other nodes, and in `peer/to_self.rs` for the node itself. A client
//! sends from `client/connection.rs`, which calls `peer/requests/exchange.rs` directly. A request with an order key
//! travels as a `Message`, into which `send_keyed` in `peer/requests/call.rs` copies each option by hand.

use std::time::Duration;

use bytes::Bytes;

use super::compression::Compression;
use super::headers::Headers;
use super::order_key::OrderKey;
use super::{Channel, Checksum};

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
    /// How long the caller waits in total: for a link, for admission among the requests in flight, and for the reply.
    pub timeout: Duration,
    /// How a long body is compressed, and the reply to it.
    pub compression: Option<Compression>,
    /// The key by which it is ordered. Without one, requests have no order.
    pub order_key: Option<OrderKey>,
    /// Whether dropping its future drops its handler too.
    pub cancel_on_drop: bool,
    /// That of the typed value in `body`.
    pub(crate) checksum: Option<Checksum>,
}

impl Request {
    /// A request without headers.
    pub fn new(channel: Channel, body: impl Into<Bytes>, timeout: Duration) -> Self {
        let (body, headers) = (body.into(), Headers::new());
        Self {
            channel,
            body,
            headers,
            timeout,
            compression: None,
            order_key: None,
            cancel_on_drop: false,
            checksum: None,
        }
    }

    /// Replaces the headers.
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// Orders it behind the earlier messages and requests with this key; see [`OrderKey`]. Only members can send such
    /// a request. Once it is queued, it may begin until its deadline even if its future is dropped, unless you
    /// [ask to cancel it](Self::with_cancel_on_drop). Its reply is not compressed.
    #[must_use]
    pub const fn with_order_key(mut self, key: OrderKey) -> Self {
        self.order_key = Some(key);
        self
    }

    /// Ends the request when its future is dropped or it times out, even if it has an order key or its handler has
    /// begun. It is withdrawn wherever it waits, and its handler is dropped at its next `await`, so its key is free for
    /// the next item. It may have been handled all the same, or in part. Only members can ask for this.
    #[must_use]
    pub const fn with_cancel_on_drop(mut self) -> Self {
        self.cancel_on_drop = true;
        self
    }

    /// Compresses the body and the reply, each if it has more than 4 KiB, both sides can read the result, and that
    /// saves at least an eighth.
    #[must_use]
    pub const fn with_compression(mut self, how: Compression) -> Self {
        self.compression = Some(how);
        self
    }
}

/// Sends this checksum with it, which its handler finds in its context.
#[must_use]
pub const fn with_checksum(mut request: Request, checksum: Option<Checksum>) -> Request {
    request.checksum = checksum;
    request
}
