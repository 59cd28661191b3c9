//! Accounts for the messages of each flow that have no outcome yet, whether they are queued or in flight. Pure: `now`
//! is an argument.
//!
//! This has two uses. A key may have only so many bytes outstanding, so that it cannot fill the lane that all keys
//! share. And a flow that has not moved for a while may be deadlocked: its receiver may be waiting for a sender that
//! waits for room here. Such senders then get a [`Bypass`], and use the queue's reserve instead of waiting.
//!
//! The limit of a key is `KEY_BYTES_MAX`, 4 MiB, which the manual promises. The receiver does not check it, but the
//! keyed lane's window is derived from it: 32 MiB and 32,768 messages in flight. A node's messages to itself have the
//! same limit, in `peer/to_self.rs`.
//!
//! `send` calls [`Flows::add`] when it queues a message, and the peer's `resolve_all` calls [`Flows::remove`] with its
//! outcome, once each. The message's weight must not change in between. A flow *moves* when the receiver reports the
//! outcome of one of its messages. An expiry does not count, since it shows nothing about the receiver.

use std::collections::{BTreeMap, VecDeque};

use cluster_types::Instant;

use crate::flow::key_order::KEY_BYTES_MAX;
use crate::flow::read_budget::ITEM_OVERHEAD;
use crate::message::{Channel, Message, OrderKey, Priority};

/// What must stay in order. Keys must sort after priorities, on which [`Flows::remove`] relies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    Priority(Priority),
    Key(OrderKey),
}

impl Flow {
    pub(crate) fn of(message: &Message) -> Self {
        message.order_key.map_or(Self::Priority(message.priority), Self::Key)
    }
}

/// The senders that must not wait for room in a flow, because the flow may be waiting for them. The order of the
/// variants matters: a later one includes those before it.
///
/// A sender that gives up waiting records this in the flow, where the others find it by polling. With a bypass, a full
/// key takes more until it has half the size of the reserve outstanding. A message that still finds no room is
/// rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Bypass {
    /// Handlers of messages and requests. They give up when the flow has not moved for a second.
    Handlers,
    /// All senders, since any task may be what a stuck handler waits for. Other senders give up after ten seconds, if
    /// this node's incoming messages are stalled too. Any sender of a key that gives up before its turn also records
    /// this, because it must not overtake those before it.
    Everybody,
}

/// The messages of one flow that have no outcome yet.
#[derive(Debug)]
struct Outstanding {
    /// The channel of each message without an outcome, the oldest first; `None` for a request.
    channels: VecDeque<Option<Channel>>,
    bytes: usize,
    /// When the receiver last reported an outcome, or the first was added.
    moved_at: Instant,
    /// Who may bypass the wait for room, and for how many more outcomes that holds.
    bypass: Option<(Bypass, usize)>,
}

/// The flows that have messages without an outcome.
#[derive(Debug, Default)]
pub(crate) struct Flows {
    flows: BTreeMap<Flow, Outstanding>,
    /// Since when no key has moved, while any has messages.
    keys_moved_at: Option<Instant>,
}

/// What a message counts against its key's limit. The overhead, 1 KiB, is larger than in the queue, because it stands
/// for what the message takes at the receiver.
pub(super) fn weight_at_receiver(message: &Message) -> usize {
    message.body.len() + message.headers.size() + ITEM_OVERHEAD
}

fn channel_of(message: &Message) -> Option<Channel> {
    (!message.is_request).then_some(message.channel)
}

impl Flows {
    pub(crate) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// Returns `None` if the message has no key, or fits into its key's limit. Otherwise returns the number and the
    /// bytes of the messages that the key has outstanding, which a rejection reports. A key with nothing outstanding
    /// takes any message. A sender that waits for its key asks again after each outcome of that key.
    pub(crate) fn full(&self, message: &Message) -> Option<(usize, usize)> {
        let flow = self.flows.get(&Flow::Key(message.order_key?))?;
        (flow.bytes + weight_at_receiver(message) > KEY_BYTES_MAX).then_some((flow.channels.len(), flow.bytes))
    }

    pub(crate) fn add(&mut self, message: &Message, now: Instant) {
        let new = || Outstanding { channels: VecDeque::new(), bytes: 0, moved_at: now, bypass: None };
        let flow = self.flows.entry(Flow::of(message)).or_insert_with(new);
        flow.channels.push_back(channel_of(message));
        flow.bytes += weight_at_receiver(message);
        if message.order_key.is_some() {
            self.keys_moved_at.get_or_insert(now);
        }
    }

    /// Notes an outcome. It is progress only if it comes from the receiver, at `answered_at`.
    pub(crate) fn remove(&mut self, message: &Message, answered_at: Option<Instant>) {
        let Some(flow) = self.flows.get_mut(&Flow::of(message)) else { return };
        // Outcomes may come in any order. The entries do not identify their messages, so the oldest of the same channel
        // goes.
        let index = flow.channels.iter().position(|channel| *channel == channel_of(message));
        flow.channels.remove(index.unwrap_or(0));
        flow.bytes -= weight_at_receiver(message);
        flow.moved_at = answered_at.unwrap_or(flow.moved_at);
        flow.bypass = flow.bypass.and_then(|(bypass, left)| Some((bypass, left.checked_sub(1)?)));
        if flow.channels.is_empty() {
            self.flows.remove(&Flow::of(message));
        }
        if message.order_key.is_some() {
            // Keys sort after priorities, so the last entry tells.
            let has_keys = matches!(self.flows.last_key_value(), Some((Flow::Key(_), _)));
            self.keys_moved_at = answered_at.or(self.keys_moved_at).filter(|_| has_keys);
        }
    }

    /// Grants a bypass, or widens one. It lasts for one more outcome than there are messages outstanding now, or until
    /// the flow is empty. A flow that is empty already gets none.
    pub(crate) fn set_bypass(&mut self, flow: Flow, bypass: Bypass) {
        if let Some(flow) = self.flows.get_mut(&flow).filter(|flow| flow.bypass.is_none_or(|(known, _)| known < bypass))
        {
            flow.bypass = Some((bypass, flow.channels.len()));
        }
    }

    pub(crate) fn bypass(&self, flow: Flow) -> Option<Bypass> {
        Some(self.flows.get(&flow)?.bypass?.0)
    }

    pub(crate) fn has(&self, flow: Flow) -> bool {
        self.flows.contains_key(&flow)
    }

    /// Since when a flow has not moved. An empty key waits for the others, with which it shares its lane.
    pub(crate) fn moved_at(&self, flow: Flow) -> Option<Instant> {
        let of_lane = self.keys_moved_at.filter(|_| matches!(flow, Flow::Key(_)));
        self.flows.get(&flow).map(|flow| flow.moved_at).or(of_lane)
    }

    /// For each flow, the channel of its oldest message and since when it has not moved. A flow that has only requests
    /// is left out, because a handler may wait on purpose.
    pub(crate) fn heads(&self) -> impl Iterator<Item = (Channel, Instant)> {
        self.flows.values().filter_map(|flow| Some((*flow.channels.iter().flatten().next()?, flow.moved_at)))
    }
}
