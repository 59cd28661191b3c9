//! Counts what one node is doing, so that a waiter can tell whether its wait may be a deadlock.
//!
//! The router raises the gauges of handlers, and peers those of calls. Each side reads the other's: a caller whose
//! budget is full gives up early only if `answering` is above zero, and a receiver whose memory is full only if
//! `forwarding` or `calling` is too.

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
    /// Requests to other members that request handlers have made, and that have not ended.
    pub(crate) forwarding: Gauge,
    /// The same for requests from anywhere else.
    pub(crate) calling: Gauge,
    /// Orders the received items that have a key, by sender. It is here, and not in a link, so that the order holds
    /// across reconnects.
    pub(crate) keys: KeyOrder<(NodeId, OrderKey)>,
    pub(crate) stalls: Stalls,
}
