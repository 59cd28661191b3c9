//! What peers send each other on links that carry user data, and what receivers know about it: messages and their
//! outcomes, frames and inboxes.
//!
//! This module knows nothing of links. Both the sending side ([`crate::peer`]) and the answering side
//! ([`crate::router`]) are built on it.

pub(crate) mod compression;
pub mod encoding;
mod headers;
mod order_key;
mod outcome;
mod priority;
mod request;
pub(crate) mod spans;
mod trace_context;

use bytes::Bytes;
use cluster_types::Life;

pub use compression::Compression;
pub(crate) use headers::TRACE;
pub use headers::{HEADERS_LEN_MAX, HeaderError, Headers};
pub use order_key::OrderKey;
pub use outcome::{Channel, Message, NotSent, Outcome, Priority, Receipt, Ticket, Unknown};
pub(crate) use outcome::{Detail, KEYED_LANE, LANES, Sender};
pub(crate) use priority::PriorityRotation;
pub use request::Request;
pub use trace_context::{TraceParent, TraceParentError};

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
}
