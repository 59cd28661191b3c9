//! Counts what one node is doing, so that a waiter can tell whether its wait may be a deadlock.
//!
//! The router owns the one [`Activity`] of a node, and raises the gauges of handlers. Peers raise those of calls. Each
//! gauge must be raised for exactly as long as the work lasts, because `Call::admit` and `Preamble::stuck` give up
//! their waits by them. One that is too low leaves a deadlock in place, and one that is too high refuses work that is
//! only slow.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use super::client_hold::ClientHold;
use super::key_order::KeyOrder;
use super::stalls::Stalls;
use crate::message::{Channel, OrderKey};
use crate::sync::gauge::Gauge;

/// Shared by a node's router and its peers. `Router::owned_by` begins a new one, so nodes that share handlers do not
/// share this. A wait can only be circular through a node that both handles and calls.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Running handlers of requests.
    pub(crate) answering: Gauge,
    /// Running handlers of messages and streams. Only the statistics read this.
    pub(crate) handling: Gauge,
    /// Requests that request handlers have made through a `Peer`, with or without a key, and that have not ended. They
    /// count while they wait for room, too. Messages, streams and a node's requests to itself do not count.
    pub(crate) forwarding: Gauge,
    /// The same for requests that other code has made, including the handlers of messages and streams. Such a request
    /// is most likely unrelated to a standstill, but may come from a task that a request handler has spawned.
    pub(crate) calling: Gauge,
    /// Orders the received items that have a key, by sender. It is here, and not in a link, so that the order holds
    /// across reconnects.
    pub(crate) keys: KeyOrder<(NodeId, OrderKey)>,
    /// The work that makes no progress, as the router and the peers have reported it.
    pub(crate) stalls: Stalls,
    pub(crate) client_hold: Arc<ClientHold>,
    /// The last client that each handler was closed to, and when.
    pub(crate) refused_clients: Mutex<BTreeMap<HandlerName, (NodeId, Instant)>>,
}

/// A handler's channel, and what it takes.
type HandlerName = (Channel, &'static str);
