//! The probe plan: which members a node probes, and when.
//!
//! If all members watched each other, each node's cost would grow with the cluster. [`RingPlan`] gives each member at
//! most K observers, which take turns. [`RoundRobinPlan`] is SWIM as published, for comparison and for clusters that
//! prefer it.

mod ring;
mod rings;
mod round_robin;
mod turns;
mod walks;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use cluster_types::{Instant, NodeId};

pub use rings::RingPlan;
pub use round_robin::RoundRobinPlan;

/// Decides which members a node probes, and when.
///
/// ```
/// use cluster_gossip::{ProbePlan, RingPlan, RoundRobinPlan};
/// use cluster_gossip::types::{Instant, NodeId, Seed};
/// use std::time::Duration;
///
/// let (now, period) = (Instant::ORIGIN, Duration::from_secs(1));
/// let nodes = (0..100).map(|i| format!("node-{i}").parse::<NodeId>()).collect::<Result<Vec<_>, _>>()?;
///
/// // Two plans of the first node, in a cluster of a hundred.
/// let rings = RingPlan::new(&"demo".parse()?, nodes[0].clone(), 10, period, Seed::new(1));
/// let round_robin = RoundRobinPlan::new(nodes[0].clone(), period, Seed::new(1), now);
/// let mut plans: [Box<dyn ProbePlan>; 2] = [Box::new(rings), Box::new(round_robin)];
/// for plan in &mut plans {
///     nodes.iter().for_each(|node| plan.insert(now, node, ""));
///     plan.settle(now + period);
/// }
///
/// // With rings, each member has ten observers. In SWIM as published, all other members observe it.
/// let observers = plans.iter().map(|plan| plan.observers_of(&nodes[7]).len());
/// assert_eq!(observers.collect::<Vec<_>>(), [10, 99]);
///
/// // Each plan says when the next probe is due, and which member to probe.
/// for plan in &mut plans {
///     let due = plan.next_turn();
///     let subject = plan.take_turn(due).expect("it is time");
///     assert!(plan.is_neighbour(&subject));
/// }
/// # Ok::<(), cluster_gossip::types::IdError>(())
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait ProbePlan: fmt::Debug + Send {
    /// Adds a member, or changes its failure domain. `zone` is empty if the member names none.
    fn insert(&mut self, now: Instant, node: &NodeId, zone: &str);
    /// Removes a member.
    fn remove(&mut self, now: Instant, node: &NodeId);
    /// Marks a member as suspected, or as no longer suspected. A suspect may not be able to observe others. If a
    /// subject has too few healthy observers left, other members stand in for them.
    fn set_impaired(&mut self, now: Instant, node: &NodeId, impaired: bool);
    /// All observers of `subject`: the members that may vote on it. The order is the same on every node.
    fn observers_of(&self, subject: &NodeId) -> Vec<NodeId>;
    /// The members to ask for an indirect probe when `subject` does not answer this node.
    fn helpers_for(&mut self, subject: &NodeId) -> Vec<NodeId>;
    /// The members that this node observes or is observed by. Links to them are kept open.
    fn neighbours(&self) -> BTreeSet<NodeId>;
    /// Whether a node is one of the neighbours.
    fn is_neighbour(&self, node: &NodeId) -> bool;
    /// Applies membership changes if they are due; returns whether the neighbours changed.
    fn settle(&mut self, now: Instant) -> bool;
    /// When [`take_turn`](Self::take_turn) or [`settle`](Self::settle) has something to do.
    fn next_turn(&self) -> Instant;
    /// The member to probe now, or `None` if no turn is due.
    fn take_turn(&mut self, now: Instant) -> Option<NodeId>;
    /// A subject has said that this node should probe it next after `turn_in`.
    fn note_given_turn(&mut self, now: Instant, subject: &NodeId, turn_in: Duration);
    /// For this node as the subject: how long until `observer` should probe it next. `None` if `observer` has no agreed
    /// turn.
    fn turn_of(&self, now: Instant, observer: &NodeId) -> Option<Duration>;
    /// The interval between this node's scheduled probes of `subject`. `None` if this node does not probe it.
    fn spacing(&self, subject: &NodeId) -> Option<Duration>;
}
