//! Links between the nodes of a cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`ConnectionPool`] dials, accepts and shares [`Link`]s over a [`Transport`] such as [`QuicTransport`].
//!   [`ConnectionPool::bind`] starts a server.
//! - A [`Peer`] sends [`Message`]s and [`Request`]s to one node across reconnects, while its [`PeerDriver`] runs.
//! - A [`Router`] passes what arrives to handlers. [`TypedMessage`], [`TypedRequest`] and [`StreamingCall`] give a
//!   [`Channel`] its types.
//! - [`ConnectionManager`] connects a client that is not a member.
//! - [`calls::traits`] has the pool, peers and clients as traits, for code that is tested with mocks.

// `docs/dev/code-map.md` lists the layers, and `docs/dev/links.md` defines the terms of the comments.

pub mod calls;
pub mod client;
mod flow;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
pub mod link;
mod message;
pub mod peer;
pub mod pool;
pub mod resolver;
pub mod router;
pub mod service;
#[doc(hidden)]
pub mod sites;
mod sync;
pub mod typed;
mod wire;

// These paths are for users. Inside the crate, an import names the folder that an item lies in.
pub use handler::context;
pub use message::{StreamOptions, encoding};
pub use wire::{frame, hello};
#[doc(hidden)]
pub use {flow::limiter, sync::any_executor};

pub use bytes::Bytes;
pub use cluster_failure as failure;
#[doc(hidden)]
pub use cluster_identity::{display_chain, input};
pub use cluster_transport::{quic, spawn, transport};
pub use cluster_types as types;

/// Who a node is: all of `cluster-identity`, and the task that renews credentials.
pub mod identity {
    #[cfg(feature = "mock")]
    pub use cluster_identity::MockCredentialsSource;
    pub use cluster_identity::{
        Authority, CertificateFacts, CertificateReport, CertificateStanding, CredentialFiles, Credentials,
        CredentialsError, CredentialsSource, EncodingError, Fingerprint, Identity, IdentityError, Naming, NamingError,
        NodeSecret, Pki, PkiError, ReloadError, Revocations, RevocationsError, Role, Signature, SignatureCheck,
        Signatures, Token, TokenError, TokenSource, Tokens, Validity, default_provider,
    };
    #[doc(hidden)]
    pub use cluster_identity::{cluster_of_authority, sha256, words};

    pub use crate::pool::renewal::{CredentialsUser, Renewal, RenewalError, RenewalStatus};
}

#[doc(inline)]
pub use calls::{CallError, CallHalves, ITEM_LEN_MAX, ItemReceiver, ItemSender, StreamingCall, streaming_fn};
#[doc(inline)]
pub use client::{
    ClientError, ConnectionConfig, ConnectionManager, ManagedConnection, Policy, Retry, RetryBudget, RetryError,
};
#[doc(inline)]
pub use context::Context;
#[doc(inline)]
pub use encoding::Encoding;
pub use flow::read_budget::{MESSAGE_LEN_MAX, ReadLimits};
#[doc(inline)]
pub use hello::{Admission, AdmitAll, ConnectionLimit, Hello, HelloError, Refusal};
pub use identity::{
    Authority, Credentials, Fingerprint, Identity, IdentityError, NodeSecret, Pki, PkiError, ReloadError, Revocations,
    Role, Token, TokenError, TokenSource, Tokens,
};
#[doc(inline)]
pub use link::{Link, LinkStream, RequestError};
#[doc(inline)]
pub use peer::to_self::Own;
#[doc(inline)]
pub use peer::{
    Channel, Compression, Fate, HeaderError, Headers, Message, OrderKey, Outcome, Overflow, OwnedPeer, Peer,
    PeerConfig, PeerDriver, PeerError, PeerEvent, PeerEvents, PeerMetrics, PeerReport, PeerState, Priority, Receipt,
    Received, Rejected, Reply, Request, Ticket, TraceParent, TraceParentError,
};
#[doc(inline)]
pub use pool::{
    ConnectionPool, DialError, DialTarget, InboundRequest, Lease, NoStreams, PeerStats, PoolConfig, PoolError,
    PoolEvent, PoolStats, Serving, StreamServer, TooOldPeers, WeakPool,
};
pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
#[doc(inline)]
pub use resolver::{Resolver, SystemResolver};
#[doc(inline)]
pub use router::{
    ChannelTaken, Handled, HandlerError, MessageHandler, RequestHandler, Router, RouterBuilder, Stall, StallKind,
    StreamHandler, message_fn, request_fn, stream_fn,
};
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
#[doc(inline)]
pub use typed::{TypedError, TypedMessage, TypedRequest, typed_message_fn, typed_request_fn};
