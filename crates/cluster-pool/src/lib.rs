//! Links between the nodes of a cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`ConnectionPool`] dials, accepts and shares [`Link`](link::Link)s over a [`Transport`] such as [`QuicTransport`].
//!   [`ConnectionPool::bind`] starts a server.
//! - A [`Peer`] sends [`Message`]s and [`Request`]s to one node across reconnects, while its [`PeerDriver`](peer::PeerDriver) runs.
//! - A [`Router`] passes what arrives to handlers. [`TypedMessage`], [`TypedRequest`] and [`StreamingCall`] give a
//!   [`Channel`] its types.
//! - [`ConnectionManager`] connects a client that is not a member.
//! - [`traits`] has the pool, peers and clients as traits, for code that is tested with mocks.

// `docs/dev/code-map.md` lists the layers, and `docs/dev/links.md` defines the terms of the comments.

pub mod calls;
pub mod client;
mod flow;
mod fuzzing;
mod handler;
#[doc(hidden)]
pub mod internal;
pub mod link;
mod message;
pub mod peer;
pub mod pool;
pub mod resolver;
pub mod router;
pub mod service;
mod sites;
mod sync;
pub mod traits;
mod typed;
mod wire;

// These paths are for users. Inside the crate, an import names the folder that an item lies in.
pub use calls::call::StreamingCall;
pub use calls::error::CallError;
pub use calls::halves::{ItemReceiver, ItemSender};
pub use calls::serve::streaming_fn;
pub use client::config::ConnectionConfig;
pub use client::connection::ManagedConnection;
pub use client::handle::ConnectionManager;
pub use client::retry_budget::RetryBudget;
pub use handler::context::Context;
pub use handler::traits::{HandlerError, message_fn, request_fn, stream_fn};
pub use message::encoding::Encoding;
#[cfg(feature = "protobuf")]
pub use message::encoding::Protobuf;
pub use message::{Channel, Headers, Message, Outcome, Received, Request, Ticket};
pub use peer::config::PeerConfig;
pub use peer::error::Fate;
pub use peer::handle::Peer;
pub use peer::requests::exchange::Reply;
pub use peer::to_self::Own;
pub use pool::config::PoolConfig;
pub use pool::event::Serving;
pub use pool::handle::ConnectionPool;
pub use router::handle::Router;
pub use typed::{TypedError, TypedMessage, TypedRequest, typed_message_fn, typed_request_fn};
pub use wire::frame;
pub use wire::hello::Hello;

pub use bytes::Bytes;
pub use cluster_identity::{Authority, Credentials, Role};
pub use cluster_transport::{QuicConfig, QuicTransport, Spawner, Transport};

/// The hello with which a link begins: who is admitted, and why a link is refused.
pub mod hello {
    #[cfg(feature = "mock")]
    pub use crate::wire::hello::MockAdmission;
    pub use crate::wire::hello::{Admission, AdmitAll, ConnectionLimit, HelloError, Refusal};
}

/// The crates below, re-exported as a whole: their types appear in settings, errors and reports.
pub use {
    cluster_failure as failure, cluster_identity as identity, cluster_transport as transport, cluster_types as types,
};
