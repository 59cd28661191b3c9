//! Links between the nodes of a cluster.
//!
//! # Entry points
//!
//! - [`ConnectionPool`] dials, accepts and shares [`Link`]s over a [`Transport`] such as [`QuicTransport`].
//! - A [`Peer`] sends [`Message`]s and [`Request`]s to one node across reconnects, while its [`PeerDriver`] runs.
//! - A [`Router`] passes what arrives to handlers. [`TypedMessage`], [`TypedRequest`] and [`StreamingCall`] give a
//!   [`Channel`] its types.
//! - [`ConnectionManager`] connects a client that is not a member.
//! - [`calls::traits`] has the pool, peers and clients as traits, for code that is tested with mocks.
//!
//! # A map of the source
//!
//! Each module is a layer, and uses none in a row above its own. Its documentation says what its terms mean.
//! Log targets stay the same from one release to the next, so they need not match the files.
//!
//! | module | what it does | technique |
//! |---|---|---|
//! | [`typed`], [`calls`], [`service`] | gives bodies types, and puts the layers below behind traits, ours and tower's | serde, streaming RPC |
//! | [`client`], [`resolver`] | spreads the calls of a non-member over hosts | load balancing, outlier detection, retry budget |
//! | [`peer`] | sends to one node, across reconnects | send queue, retransmission, circuit breaker |
//! | [`router`] | reads inbound streams, and answers them | dispatch by channel |
//! | `handler` | runs the application's code, and records its outcomes | task-local context, deduplication |
//! | [`pool`] | dials, accepts, shares and closes links | connection pool, single flight, heartbeats |
//! | [`link`] | counts and limits the streams of one connection | multiplexing, graceful drain |
//! | `wire` | encodes frames and the hello | length-prefixed framing |
//! | `flow` | bounds memory and waits | semaphores, load shedding |
//! | `message` | defines what is sent, and its outcomes | plain data |
//! | `sync` | has small tools for tasks | |
//!
//! Beside the layers, `compat` keeps the names of version 0.1, and `fuzzing`, `planted` and `sites` serve the tests.
//!
//! To follow one request, start at `peer/requests/call.rs`. It goes through `peer/requests/exchange.rs` and
//! `link/request_lane.rs`, and arrives in `router/request_lane.rs` and `router/requests.rs`. For a message, start at
//! `peer/send.rs`, then read `peer/driver/session.rs` and `router/message_lane.rs`. For a connection, start at
//! `pool/checkout.rs`.
//!
#![doc = include_str!("../README.md")]

pub mod calls;
pub mod client;
mod compat;
mod flow;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
pub mod link;
mod message;
pub mod peer;
#[doc(hidden)]
pub mod planted;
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
//
// A released path is never removed or renamed, even if it is hidden from the docs. `cargo xtask compat` runs the
// released versions' tests against this code.
pub use handler::context;
pub use message::encoding;
pub use wire::{frame, hello};
#[doc(hidden)]
pub use {flow::limiter, sync::any_executor as anywhere};

pub use bytes::Bytes;
pub use cluster_failure as failure;
#[doc(hidden)]
pub use cluster_identity::{in_words, input};
pub use cluster_transport::{quic, spawn, transport};
pub use cluster_types as types;

/// Who a node is: all of `cluster-identity`, and the task that renews credentials.
pub mod identity {
    #[cfg(feature = "mock")]
    pub use cluster_identity::MockCredentialsSource;
    pub use cluster_identity::{
        Authority, CertificateFacts, CertificateReport, CredentialFiles, Credentials, CredentialsError,
        CredentialsSource, EncodingError, Fingerprint, Identity, IdentityError, Naming, NamingError, NodeSecret, Pki,
        PkiError, ReloadError, Revocations, RevocationsError, Role, Signature, SignatureCheck, Signatures, Standing,
        Token, TokenError, TokenSource, Tokens, Validity, default_provider,
    };
    #[doc(hidden)]
    pub use cluster_identity::{authority, cluster_of_authority, credentials, pki, revocation, sha256};

    pub use crate::pool::renewal::{CredentialsUser, Renewal, RenewalError, RenewalStatus};
}

pub use calls::{CallError, ItemReceiver, ItemSender, StreamingCall, streaming_fn};
pub use client::{ClientError, ConnectionConfig, ConnectionManager, ManagedConnection, Policy, Retry, RetryBudget};
pub use context::Context;
pub use encoding::Encoding;
pub use flow::read_budget::{MESSAGE_LEN_MAX, ReadLimits};
pub use hello::{Admission, AdmitAll, Hello, HelloError, Refusal};
pub use identity::{
    Authority, Credentials, Fingerprint, Identity, IdentityError, NodeSecret, Pki, PkiError, ReloadError, Revocations,
    Role, Token, TokenError, TokenSource, Tokens,
};
pub use link::{Link, LinkStream, RequestError};
pub use peer::to_self::Own;
pub use peer::{
    Channel, Compression, Fate, HeaderError, Headers, Message, OrderKey, Outcome, Overflow, OwnedPeer, Peer,
    PeerConfig, PeerDriver, PeerError, PeerEvent, PeerEvents, PeerMetrics, PeerReport, PeerState, Priority, Receipt,
    Received, Rejected, Reply, Request, Ticket, TraceParent, TraceParentError,
};
pub use pool::{
    ConnectionPool, DialError, DialTarget, InboundRequest, Lease, NoStreams, PeerStats, PoolConfig, PoolError,
    PoolEvent, PoolStats, Serving, StreamServer, WeakPool,
};
pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
pub use resolver::{Resolver, SystemResolver};
pub use router::{
    ChannelTaken, Handled, HandlerError, MessageHandler, RequestHandler, Router, Stall, StallKind, StreamHandler,
    message_fn, request_fn, stream_fn,
};
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
pub use typed::{TypedError, TypedMessage, TypedRequest, typed_message_fn, typed_request_fn};

#[expect(deprecated, reason = "the path of version 0.1")]
#[doc(hidden)]
pub use {router::Turned, typed::Ask, typed::Typed};
