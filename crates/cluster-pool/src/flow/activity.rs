//! What one node is doing, as far as its senders and its handlers need to know it of each other.

use cluster_types::NodeId;

use super::key_order::KeyOrder;
use super::stalls::Stalls;
use crate::message::OrderKey;
use crate::sync::gauge::Gauge;

/// Shared by a node's router and its peers. A wait can only be circular through a node that both handles and calls.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Running handlers of requests.
    pub(crate) answering: Gauge,
    /// Running handlers of messages and streams.
    pub(crate) handling: Gauge,
    /// Requests to other members that have not ended: those of request handlers, and the rest.
    pub(crate) forwarding: Gauge,
    pub(crate) calling: Gauge,
    /// Received items with a key, by sender.
    pub(crate) keys: KeyOrder<(NodeId, OrderKey)>,
    pub(crate) stalls: Stalls,
}
