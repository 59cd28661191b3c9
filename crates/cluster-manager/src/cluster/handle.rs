//! The handle of a node. Its methods lie in the modules beside this one, by subject.

use std::sync::Arc;

use cluster_gossip::MemberTable;
use cluster_types::{Event, Subscription};

use super::Inner;

/// A node of a cluster. Cheap to clone; clones are the same node.
///
/// | task | usually | see also |
/// |---|---|---|
/// | [start a node](#starting-a-node) | [`from_token`](Self::from_token); in a test, [`local`](Self::local) | [joining](#joining-a-cluster), [credentials](#credentials) |
/// | [call a member](#requests-and-messages) | [`ask`](Self::ask) for a reply, [`tell`](Self::tell) for none, [`call`](Self::call) for bytes and headers | [streams](#streams), [tower](#calling-through-tower), [links](#links) |
/// | [call many members](#calling-many-members) | [`ask_where`](Self::ask_where), [`send_to`](Self::send_to) | [replicas](#calling-replicas) |
/// | [list the members](#the-member-list) | [`live_members`](Self::live_members) | [assigning keys](#assigning-keys-to-members) |
/// | [follow the members](#following-members) | [`watch`](Self::watch) for the live set, [`subscribe`](Self::subscribe) for every event | [views](#views-of-the-membership), [`membership`](Self::membership); outside the cluster, [`Observer`](super::observer::Observer) |
/// | [describe this node](#metadata-and-member-keys) | [`edit_metadata`](Self::edit_metadata), [`keys`](Self::keys) | [its name and addresses](#this-node) |
/// | [elect a leader](#leaders-and-locks) | [`hold`](Self::hold) | [voters](#voters) |
/// | [find out what is wrong](#health-and-diagnostics) | [`health`](Self::health), [`explain`](Self::explain) | |
/// | [reach the node from a handler](#handles-for-handlers) | [`of`](Self::of) | |
/// | [stop](#stopping) | [`shutdown`](Self::shutdown) | |
///
/// Dropping the last clone without [`shutdown`](Self::shutdown) also ends the node: it tells the others that it
/// leaves, sends its queued messages for up to 0.3 s, and aborts its handlers. That takes up to half a second. The end
/// of the tokio runtime waits for it, for at most a second, so returning from `main` is enough; outside a runtime, the
/// drop itself waits. `std::process::exit` does not.
///
/// Its methods may be awaited on any executor. Code that is tested with mocks takes its [`traits`](super::traits) instead.
#[derive(Debug, Clone)]
pub struct Cluster(pub(super) Arc<Inner>);

/// A snapshot of the members, then every later event, numbered. [`ClusterBuilder::start_subscribed`](super::builder::ClusterBuilder::start_subscribed) has an example.
pub type Events = Subscription<MemberTable, Event>;
