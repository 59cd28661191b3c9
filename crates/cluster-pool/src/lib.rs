//! Links between the nodes of a cluster.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`ConnectionPool`] dials, accepts and shares [`Link`]s over a [`Transport`] such as [`QuicTransport`].
//! - A [`Peer`] sends [`Message`]s and [`Request`]s to one node across reconnects, while its [`PeerDriver`] runs.
//! - A [`Router`] passes what arrives to handlers. [`TypedMessage`], [`TypedRequest`] and [`StreamingCall`] give a
//!   [`Channel`] its types.
//! - [`ConnectionManager`] connects a client that is not a member.
//! - [`calls::traits`] has the pool, peers and clients as traits, for code that is tested with mocks.

// `docs/dev/code-map.md` lists the layers. These terms are used in several of them; a module defines only its own.
//
// - A *link* is a connection after the *hello*, in which both sides say who they are. The *peer* is its other end: a
//   *member* of the cluster, or a *client*, which only calls members.
// - A *life* is one run of a node's process. Membership *reaps* a member when it forgets it.
// - A *lease* marks a link as in use. A link without leases and streams is *idle*, and the pool may *evict* it.
// - A link that *winds down* accepts nothing new. It is *drained*, and closed, once both sides agree that nothing is in
//   flight. It is *dead* once it is known to have ended.
// - A stream has a sending and a receiving *half*. A half is *finished* when it ends normally, and *reset* or *stopped*
//   when its writer or reader aborts or drops it. A finished stream is *cut* if its link ends before the peer has
//   acknowledged its data.
// - A *channel* is the number that selects a handler. A *lane* is a stream that many messages or requests share.
// - A *frame* is a header with a kind and a length, and then a body. A body is *short* up to 4 KiB, and *long* above. A
//   *packed* one is compressed. *Words* are the text of a handler's reason.
// - A message is *settled* once it has an *outcome*, which resolves the sender's *ticket*.
// - An error's *fate* says whether the other side may have acted. Its *blame* says whose fault it is.
// - To *shed* a request is to refuse it as overloaded before its handler begins, so that it is safe to retry.
// - A *stall* is work that has made no progress for `REPORT_AFTER`. It is logged and listed, not ended.
// - A *planted bug* (`Bug`, `Loss`) is a wrong branch that tests switch on, to check that the simulations find it. The
//   *sites* mark what simulations must reach. Neither changes what a normal build does.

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

#[doc(inline)]
pub use calls::{CallError, ItemReceiver, ItemSender, StreamingCall, streaming_fn};
#[doc(inline)]
pub use client::{ClientError, ConnectionConfig, ConnectionManager, ManagedConnection, Policy, Retry, RetryBudget};
#[doc(inline)]
pub use context::Context;
#[doc(inline)]
pub use encoding::Encoding;
pub use flow::read_budget::{MESSAGE_LEN_MAX, ReadLimits};
#[doc(inline)]
pub use hello::{Admission, AdmitAll, Hello, HelloError, Refusal};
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
    PoolEvent, PoolStats, Serving, StreamServer, WeakPool,
};
pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
#[doc(inline)]
pub use resolver::{Resolver, SystemResolver};
#[doc(inline)]
pub use router::{
    ChannelTaken, Handled, HandlerError, MessageHandler, RequestHandler, Router, Stall, StallKind, StreamHandler,
    message_fn, request_fn, stream_fn,
};
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
#[doc(inline)]
pub use typed::{TypedError, TypedMessage, TypedRequest, typed_message_fn, typed_request_fn};

#[expect(deprecated, reason = "the path of version 0.1")]
#[doc(hidden)]
pub use {router::Turned, typed::Ask, typed::Typed};
