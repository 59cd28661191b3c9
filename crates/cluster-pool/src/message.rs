//! What applications send and receive, and what they learn about its delivery. This is plain data: nothing here knows
//! of links, and the frames that carry it are in `wire`.
//!
//! What goes on the wire must stay readable for the previous release, which meets this one in a rolling upgrade.
//!
//! A new field of [`Message`] is not sent by itself. `peer/driver/lane.rs` puts the fields into frames, and
//! `peer/to_self.rs` handles a node's messages to itself.
#![deny(clippy::cast_possible_truncation)]

pub(crate) mod compression;
pub(crate) mod encoding;
mod headers;
mod order_key;
mod outcome;
mod priority;
pub(crate) mod request;
pub(crate) mod spans;
pub(crate) mod stream_options;
mod trace_context;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::Life;

pub use compression::Compression;
pub(crate) use encoding::Checksum;
pub(crate) use headers::{CANCEL_ON_DROP, HeadersTooLong, NAME_LEN_MAX, TRACE};
pub use headers::{HEADERS_LEN_MAX, HeaderError, Headers};
pub use order_key::OrderKey;
pub(crate) use outcome::{Detail, OutcomeSender, means_unhandled};
pub use outcome::{NotSent, Outcome, Receipt, Ticket, Unknown};
pub use priority::Priority;
pub(crate) use priority::{KEYED_LANE, LANES, PriorityRotation};
pub use request::Request;
pub use stream_options::StreamOptions;
pub use trace_context::{TraceParent, TraceParentError};

/// Selects the receiver's handler for a message: a number that both sides agree on, 16 bits on the wire.
///
/// The numbers up to 65533 are the application's. The cluster's own services, such as those for observers, use 65534,
/// and `cluster-grpc` and `cluster-replicas` share 65535.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "method", alias = "route")]
pub struct Channel(pub u16);

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "channel {}", self.0)
    }
}

/// A message to send.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The receiver's channel.
    pub channel: Channel,
    /// The content. [`PeerConfig`](crate::PeerConfig) limits its length.
    pub body: Bytes,
    /// The headers.
    pub headers: Headers,
    /// The priority.
    pub priority: Priority,
    /// The message is dropped when it has waited for this long, and in any case after
    /// [`PeerConfig::queue_age_max`](crate::PeerConfig::queue_age_max).
    pub time_to_live: Option<Duration>,
    /// How a long body is compressed.
    pub compression: Option<Compression>,
    /// The key by which it is ordered. Without one, it follows the earlier messages of its priority that have none.
    pub order_key: Option<OrderKey>,
    /// That of the typed value in `body`.
    pub(crate) checksum: Option<Checksum>,
    /// Whether it carries a request with a key, which travels through the queue of messages. Its timeout is the time to
    /// live.
    pub(crate) is_request: bool,
    /// Whether `body` has been replaced by its packed form. The peer sets this as it queues the message, and undoes it
    /// if it hands the message back.
    pub(crate) is_packed: bool,
}

impl Message {
    /// A message of normal priority, without headers.
    pub fn new(channel: Channel, body: impl Into<Bytes>) -> Self {
        let (body, headers) = (body.into(), Headers::new());
        let (priority, time_to_live, compression) = (Priority::Normal, None, None);
        Self {
            channel,
            body,
            headers,
            priority,
            time_to_live,
            compression,
            order_key: None,
            checksum: None,
            is_request: false,
            is_packed: false,
        }
    }

    /// Orders it behind the earlier messages and requests with this key, and behind no others; see [`OrderKey`].
    #[must_use]
    pub const fn with_order_key(mut self, key: OrderKey) -> Self {
        self.order_key = Some(key);
        self
    }

    /// The index of the lane that carries it.
    pub(crate) const fn lane(&self) -> usize {
        if self.order_key.is_some() { KEYED_LANE } else { self.priority.index() }
    }

    /// Replaces the headers.
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// Sets the priority.
    #[must_use]
    pub const fn with_priority(mut self, priority: Priority) -> Self {
        self.priority = priority;
        self
    }

    /// Compresses the body if it has more than 4 KiB, the receiver can read the result, and that saves at least an
    /// eighth. The first message to a member may be sent uncompressed, because the two have not exchanged hellos yet.
    #[must_use]
    pub const fn with_compression(mut self, how: Compression) -> Self {
        self.compression = Some(how);
        self
    }

    /// Sets how long the message may wait to be sent.
    #[must_use]
    pub const fn with_time_to_live(mut self, span: Duration) -> Self {
        self.time_to_live = Some(span);
        self
    }
}

/// A message received from a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Received {
    /// The channel that it was sent to.
    pub channel: Channel,
    /// Its headers.
    pub headers: Headers,
    /// Its content.
    pub body: Bytes,
    /// The priority with which it was sent.
    pub priority: Priority,
    /// The life of the peer that sent it.
    pub life: Life,
    /// That of the typed value in `body`.
    pub(crate) checksum: Option<Checksum>,
}
