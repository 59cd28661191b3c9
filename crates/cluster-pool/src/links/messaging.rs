//! What peers send each other on links that carry user data, and what receivers know about it: messages and their
//! outcomes, frames and inboxes.
//!
//! This module knows nothing of links. Both the sending side ([`crate::peer`]) and the answering side
//! ([`crate::router`]) are built on it.

mod headers;
mod inbox;
mod key;
mod message;
mod order;
pub(crate) mod packing;
mod request;
mod settling;
mod trace;
pub(crate) mod wire;

pub(crate) use headers::TRACE;
pub use headers::{HEADERS_LEN_MAX, HeaderError, Headers};
pub use inbox::Received;
pub(crate) use inbox::{Arrived, Inbox};
pub use key::OrderKey;
pub use message::{Channel, Message, NotSent, Outcome, Priority, Receipt, Ticket, Unknown};
pub(crate) use message::{Detail, KEYED_LANE, LANES, Sender};
pub(crate) use order::PriorityRotation;
pub use packing::Compression;
pub use request::Request;
pub(crate) use settling::{Handling, Settling, is_long_detail};
pub use trace::{TraceParent, TraceParentError};
