//! The registry and the health checker as traits, so that code which uses them can be tested with mocks.
//!
//! | trait | to | implemented by |
//! |---|---|---|
//! | [`NodeRegistry`] | list and look up members, and subscribe to their events | [`SharedNodeRegistry`], and the `Cluster` of `cluster-manager` |
//! | [`HealthMonitor`] | report heartbeats, and check for suspects | [`HealthChecker`] |
//!
//! The feature `mock` adds `MockNodeRegistry` and `MockHealthMonitor`.
//!
//! ```
//! use cluster_gossip::SharedNodeRegistry;
//! use cluster_gossip::traits::NodeRegistry;
//!
//! fn count_live(registry: &dyn NodeRegistry) -> usize {
//!     registry.list_members().iter().filter(|member| member.state().is_live()).count()
//! }
//!
//! assert_eq!(count_live(&SharedNodeRegistry::new("a".parse()?)), 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// The crate's root must not re-export these traits. A glob import would bring their methods into scope, and make calls
// of a program's own methods ambiguous.

use std::fmt::Debug;
use std::sync::Arc;

use cluster_failure::FailureDetector;
use cluster_types::{Event, EventKind, Instant, Member, NodeId, Subscription};

use crate::health::HealthChecker;
use crate::registry::{MemberTable, SharedNodeRegistry};

/// The members that one node knows, and the events that change them. Share it as an `Arc<dyn NodeRegistry>`.
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait NodeRegistry: Send + Sync + Debug {
    /// All known members, in the order of their names. That includes those that have failed or left, so check
    /// [`Member::state`].
    fn list_members(&self) -> Vec<Member>;

    /// One member, in any state.
    fn lookup_member(&self, node: &NodeId) -> Option<Member>;

    /// A snapshot of the members, and then every later event.
    ///
    /// A mock returns a subscription of a [`SharedNodeRegistry`], in which the test
    /// [publishes](SharedNodeRegistry::note) the events.
    fn subscribe(&self) -> Subscription<MemberTable, Event>;
}

impl NodeRegistry for SharedNodeRegistry {
    fn list_members(&self) -> Vec<Member> {
        self.snapshot().iter().map(|member| Member::clone(member)).collect()
    }

    fn lookup_member(&self, node: &NodeId) -> Option<Member> {
        self.snapshot().member(node.as_str()).map(|member| Member::clone(member))
    }

    fn subscribe(&self) -> Subscription<MemberTable, Event> {
        Self::subscribe(self)
    }
}

impl<T: NodeRegistry + ?Sized> NodeRegistry for Arc<T> {
    fn list_members(&self) -> Vec<Member> {
        T::list_members(self)
    }

    fn lookup_member(&self, node: &NodeId) -> Option<Member> {
        T::lookup_member(self, node)
    }

    fn subscribe(&self) -> Subscription<MemberTable, Event> {
        T::subscribe(self)
    }
}

/// Suspects the members whose heartbeats are overdue. Own it as a `Box<dyn HealthMonitor>`.
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait HealthMonitor: Send + Debug {
    /// Records a scheduled heartbeat of a member. It is ignored until a check has seen the member.
    fn note_beat(&mut self, now: Instant, node: &NodeId);

    /// Records any other sign of life from a member.
    fn note_sign(&mut self, now: Instant, node: &NodeId);

    /// Suspects each live member of the registry that is overdue, and withdraws its suspicion of each that was heard
    /// again. Returns the events that it has published there.
    fn check(&mut self, now: Instant, registry: &SharedNodeRegistry) -> Vec<EventKind>;
}

impl<D: FailureDetector> HealthMonitor for HealthChecker<D> {
    fn note_beat(&mut self, now: Instant, node: &NodeId) {
        Self::note_beat(self, now, node);
    }

    fn note_sign(&mut self, now: Instant, node: &NodeId) {
        Self::note_sign(self, now, node);
    }

    fn check(&mut self, now: Instant, registry: &SharedNodeRegistry) -> Vec<EventKind> {
        Self::check(self, now, registry)
    }
}

impl<T: HealthMonitor + ?Sized> HealthMonitor for Box<T> {
    fn note_beat(&mut self, now: Instant, node: &NodeId) {
        T::note_beat(self, now, node);
    }

    fn note_sign(&mut self, now: Instant, node: &NodeId) {
        T::note_sign(self, now, node);
    }

    fn check(&mut self, now: Instant, registry: &SharedNodeRegistry) -> Vec<EventKind> {
        T::check(self, now, registry)
    }
}
