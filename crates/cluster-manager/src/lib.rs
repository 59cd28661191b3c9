//! Cluster membership, failure detection, calls between nodes and leader election, behind one handle.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Cluster`] is a running node. [`Cluster::from_token`] and [`Cluster::local`] return the [`ClusterBuilder`] that
//!   starts one, and [`ClusterConfig`] has its settings.
//! - [`Cluster::join`] or a [`Discovery`] finds the other members.
//! - [`Cluster::ask`] sends a [`TypedRequest`], which the [`Router`] of the receiver answers.
//! - [`Cluster::hold`] elects a leader, [`Keys`] gossips small values, and [`Placement`] assigns keys to members.
//! - [`ConnectionManager`] is a client that is no member, and [`follow_members`] keeps its hosts up to date.
//! - The crate `cluster-shards` builds on this one, and gives each shard of your state exactly one owner.
//! - [`cluster::traits`] has a trait for each layer, for code that is tested with mocks.
//! - [`prelude`] has the imports that most programs need.

pub mod cluster;
pub mod config;
pub mod discovery;
mod driver;
#[doc(hidden)]
pub mod engine;
mod error;
mod joining;
mod machine;
mod problem;
mod report;
mod services;
#[doc(hidden)]
pub mod sites;
mod start;
mod state;

// These paths are for users. Inside the crate, an import names the folder that an item lies in.
#[doc(hidden)]
pub use cluster::shutdown;
pub use config::readiness;
pub use joining::address;
pub use machine::{host, lifelines, storage};
#[doc(hidden)]
pub use report::layers;
pub use report::{explain, health, metrics};
pub use services::keys;
pub use state::state_file;

#[doc(inline)]
pub use cluster::{
    Change, Cluster, ClusterBuilder, Events, LeaderWatch, MemberInfo, MemberService, NoQuorum, Observer, OtherOutcomes,
    Outcomes, PLACE_KEY, QuorumCaller, QuorumReplies, Replies, View, ViewChanges, Watch, WeakCluster, follow_members,
};
#[doc(inline)]
pub use config::{ClusterConfig, InvalidConfig, Profile};
#[cfg(feature = "dns")]
#[doc(inline)]
pub use discovery::DnsDiscovery;
#[doc(inline)]
pub use discovery::{Discovery, DiscoveryError, DiscoveryStatus, FileDiscovery, FixedDiscovery};
pub use driver::standing::Standing;
#[doc(hidden)]
pub use engine::Engine;
pub use error::{JoinError, MessageError, StartError};
#[doc(inline)]
pub use explain::{ExplainError, Explanation, LinkReport};
#[doc(inline)]
pub use health::{Health, Quorum};
#[doc(inline)]
pub use host::{Host, WallClock};
pub use joining::join::{JoinReport, JoinSeed, SeedError, SeedFailure, SeedOutcome};
#[doc(inline)]
pub use keys::{KeyEntry, KeyEvent, KeyObserver, KeyWatch, Keys};
#[doc(inline)]
pub use lifelines::{LifelineEnded, Lifelines};
#[doc(inline)]
pub use metrics::Metrics;
pub use problem::{Problem, ProblemKind, ProblemSlot, Severity};
#[doc(inline)]
pub use readiness::Readiness;
pub use services::leading::{LeadError, Leader, StopReason, Term};
pub use services::placement::{Placement, PlacementId};
pub use services::shards;
pub use shutdown::{Phase, PhaseReport, ShutdownError, ShutdownReport};
#[doc(hidden)]
pub use state_file::StateFile;
#[doc(inline)]
pub use storage::{Storage, SystemStorage};

pub use cluster_gossip::keys::{KeyBatch, KeyChange, KeyError, MemberKeys};
pub use cluster_gossip::views::{ViewChange, ViewId};
pub use cluster_gossip::{BroadcastError, ForgetError, Grounds, MemberTable, Probing, SharedNodeRegistry, SwimStats};
pub use cluster_lease::{RecoveryError, Roster, RosterError};
pub use cluster_pool::{
    Authority, Bytes, CallError, CallHalves, Channel, ChannelTaken, Compression, ConnectionConfig, ConnectionManager,
    Context, Credentials, Encoding, Fate, HandlerError, HeaderError, Headers, ITEM_LEN_MAX, ItemReceiver, ItemSender,
    LinkStream, Message, MessageHandler, OrderKey, Outcome, Peer, PeerConfig, PeerError, PeerReport, Pki, PkiError,
    Priority, Receipt, Received, Reply, Request, RequestHandler, Resolver, Retry, RetryError, Router, RouterBuilder,
    Stall, StallKind, StreamHandler, StreamOptions, StreamingCall, SystemResolver, Ticket, Token, TokenError,
    TokenSource, Tokens, TraceParent, TypedError, TypedMessage, TypedRequest, message_fn, request_fn, stream_fn,
    streaming_fn, typed_message_fn, typed_request_fn,
};
pub use cluster_types::{
    Accusation, Blame, Blamed, ClusterName, Delivery, Event, EventKind, Evidence, Facts, Feature, Features, Finding,
    HealthFault, IdError, Incarnation, Instant, JoinFailure, Life, Member, Metadata, MetadataError, NodeId, State,
    Subscription,
};

/// The imports most programs need: `use cluster_manager::prelude::*`.
pub mod prelude {
    pub use crate::{
        Channel, Cluster, Context, Delivery, EventKind, HandlerError, MemberInfo, Message, NodeId, Router,
        TypedMessage, TypedRequest,
    };
}

/// The crates below, re-exported as a whole: their types appear in settings, errors and reports.
pub use {
    cluster_failure as failure, cluster_gossip as gossip, cluster_lease as lease, cluster_pool as pool,
    cluster_types as types,
};
