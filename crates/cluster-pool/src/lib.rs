//! Links between the nodes of a cluster.
#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod anywhere;
pub mod calls;
pub mod client;
mod compat;
pub mod context;
mod crypto;
mod deadline;
pub mod encoding;
pub mod frame;
#[doc(hidden)]
pub mod fuzzing;
pub mod hello;
pub mod identity;
#[doc(hidden)]
pub mod input;
mod latest;
mod limited_log;
pub mod link;
mod messaging;
mod own;
pub mod peer;
#[cfg_attr(not(feature = "planted"), doc(hidden))]
pub mod planted;
pub mod pool;
pub mod quic;
mod read_budget;
pub mod resolver;
pub mod router;
pub mod service;
#[doc(hidden)]
pub mod sites;
mod spans;
pub mod spawn;
pub mod transport;
pub mod typed;

pub use calls::{CallError, ItemReceiver, ItemSender, StreamingCall, streaming_fn};
pub use client::{ClientError, ConnectionConfig, ConnectionManager, ManagedConnection, Policy, Retry};
pub use context::Context;
pub use encoding::Encoding;
pub use hello::{Admission, AdmitAll, Hello, HelloError, Refusal};
pub use identity::{
    Authority, Credentials, Fingerprint, Identity, IdentityError, NodeSecret, Pki, PkiError, ReloadError, Revocations,
    Role, Token, TokenError, TokenSource, Tokens,
};
pub use link::{Link, LinkStream, RequestError};
pub use own::Own;
pub use peer::{
    Channel, Compression, Fate, HeaderError, Headers, Message, Outcome, Overflow, OwnedPeer, Peer, PeerConfig,
    PeerDriver, PeerError, PeerEvent, PeerEvents, PeerMetrics, PeerReport, PeerState, Priority, Received, Rejected,
    Reply, Request, Ticket, TraceParent, TraceParentError,
};
pub use pool::{
    ConnectionPool, DialError, DialTarget, InboundRequest, Lease, NoStreams, PeerStats, PoolConfig, PoolError,
    PoolEvent, PoolStats, Serving, StreamServer, WeakPool,
};
pub use quic::{BindError, Congestion, OverTcp, QuicConfig, QuicTransport};
pub use read_budget::{MESSAGE_LEN_MAX, ReadLimits};
pub use resolver::{Resolver, SystemResolver};
pub use router::{
    ChannelTaken, Handled, HandlerError, MessageHandler, RequestHandler, Router, StreamHandler, message_fn, request_fn,
    stream_fn,
};
pub use spawn::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
pub use transport::{
    CertificateFault, CloseCode, ConnectError, Connection, ConnectionError, Incoming, LinkClass, PathStats, Side,
    Silence, StreamPriority, Transport, Way,
};
pub use typed::{TypedError, TypedMessage, TypedRequest, typed_message_fn, typed_request_fn};

#[expect(deprecated, reason = "the path of version 0.1")]
#[doc(hidden)]
pub use {compat::Turned, typed::Ask, typed::Typed};
