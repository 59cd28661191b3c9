//! Cluster membership, failure detection, calls between nodes and leader election, behind one handle.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - [`Cluster`] is a running node. [`Cluster::from_token`] and [`Cluster::local`] return the [`ClusterBuilder`] that
//!   starts one, and [`ClusterConfig`] has its settings.
//! - [`Cluster::join`] or a [`Discovery`](discovery::Discovery) finds the other members.
//! - [`Cluster::ask`] sends a [`TypedRequest`], which the [`Router`] of the receiver answers.
//! - [`Cluster::hold`] elects a leader, [`Keys`] gossips small values, and [`Placement`] assigns keys to members.
//! - [`ConnectionManager`] is a client that is no member, and [`follow_members`] keeps its hosts up to date.
//! - The crate `cluster-shards` builds on this one, and gives each shard of your state exactly one owner.
//! - [`cluster::traits`] has a trait for each layer, for code that is tested with mocks.
//! - Other items lie in a module named for their subject. Those of lower layers lie in [`pool`], [`gossip`] and [`types`].
//! - [`prelude`] has the imports that most programs need.

pub mod cluster;
pub mod config;
pub mod discovery;
mod driver;
mod engine;
mod error;
#[doc(hidden)]
pub mod internal;
mod joining;
mod machine;
mod problem;
mod report;
mod services;
mod sites;
mod start;
mod state;

// These paths are for users. Inside the crate, an import names the folder that an item lies in.
pub use cluster::builder::ClusterBuilder;
pub use cluster::handle::{Cluster, Events};
pub use cluster::live::{Change, Watch};
pub use cluster::members::MemberInfo;
pub use cluster::observer::{Observer, follow_members};
pub use cluster::weak::WeakCluster;
pub use config::profile::Profile;
pub use config::settings::ClusterConfig;
pub use error::{JoinError, MessageError, StartError};
pub use joining::join::JoinSeed;
pub use machine::host::Host;
pub use report::{explain, metrics};
pub use services::keys::{KeyEvent, Keys};
pub use services::leading::{LeadError, Term};
pub use services::placement::Placement;

pub use cluster_gossip::MemberTable;
pub use cluster_gossip::member_keys::KeyError;
pub use cluster_lease::Roster;
pub use cluster_pool::client::Retry;
pub use cluster_pool::identity::{Pki, Token, TokenSource};
pub use cluster_pool::peer::{OrderKey, PeerError, Priority, StreamOptions};
pub use cluster_pool::router::ChannelTaken;
pub use cluster_pool::{
    Authority, Bytes, CallError, Channel, ConnectionConfig, ConnectionManager, Context, Credentials, Encoding, Fate,
    HandlerError, Headers, ItemReceiver, ItemSender, Message, Outcome, Received, Reply, Request, Router, StreamingCall,
    Ticket, TypedMessage, TypedRequest, message_fn, request_fn, stream_fn, streaming_fn, typed_message_fn,
    typed_request_fn,
};
pub use cluster_types::{Delivery, Event, EventKind, Feature, Life, Metadata, NodeId, State, Subscription};

/// Calls to many members, to a quorum of replicas, and through tower.
pub mod calls {
    pub use crate::cluster::asking::{Outcomes, Replies};
    pub use crate::cluster::quorum::{NoQuorum, OtherOutcomes, QuorumCaller, QuorumReplies};
    pub use crate::cluster::service::MemberService;
}

/// A node's health: whether it works, whether it is ready for work, and what is wrong if not.
pub mod health {
    pub use crate::problem::{Problem, ProblemKind, ProblemSlot, Severity};
    pub use crate::report::health::{Health, Quorum};
}

/// What a [`Host`] gives a node: a wall clock, storage, lifelines and an address.
pub mod host {
    pub use crate::joining::address_search::AddressError;
    #[cfg(feature = "mock")]
    pub use crate::machine::clock::MockWallClock;
    pub use crate::machine::clock::WallClock;
    #[cfg(feature = "mock")]
    pub use crate::machine::lifelines::MockLifelines;
    pub use crate::machine::lifelines::{LifelineEnded, Lifelines};
    #[cfg(feature = "mock")]
    pub use crate::machine::storage::MockStorage;
    pub use crate::machine::storage::{Storage, SystemStorage};
}

/// Member keys: each member writes its own through [`Keys`], and reads all of them from a local copy.
pub mod keys {
    pub use crate::services::keys::{ANNOUNCEMENTS, KeyEntry, KeyObserver, KeyStatus, KeyWatch};

    pub use cluster_gossip::member_keys::{
        KEY_LEN_MAX, KEY_OVERHEAD, KeyBatch, KeyChange, Lack, MEMBER_SIZE_MAX, MemberKeys, TOTAL_SIZE_MAX,
        VALUE_LEN_MAX,
    };
}

/// Who leads a name, and why a [`Term`] ends.
pub mod leaders {
    pub use crate::cluster::leaders::LeaderWatch;
    pub use crate::services::leading::{Leader, StopReason};
}

/// Views of the membership, the outcome of a join, and this node's standing.
pub mod membership {
    pub use crate::cluster::membership::Membership;
    pub use crate::cluster::views::{View, ViewChanges};
    pub use crate::driver::standing::Standing;
    pub use crate::joining::join::{JoinReport, SeedError, SeedFailure, SeedOutcome};
    pub use crate::services::placement::PlacementId;

    pub use cluster_gossip::{ViewChange, ViewId};
}

/// What a node reports about groups of shards. Applications serve and call them with the crate `cluster-shards`.
pub mod shards {
    pub use crate::services::leading::{DurableStats, ShardStats};
    pub use crate::services::shards::{SHARDS_MAX, ShardGroup, ShardMember};
}

/// The phases of a [shutdown](crate::Cluster::shutdown), and its report.
pub mod shutdown {
    pub use crate::cluster::shutdown::{Phase, PhaseReport, ShutdownError, ShutdownReport};
}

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
