//! Accounts for the memory of short requests and of unsent replies.
//!
//! A long body waits for its memory before it is read. These cannot wait, because they exist already when they are
//! counted. So beyond the limit, a request is refused as overloaded, and a reply is dropped.
//!
//! The lanes and `requests` charge an *item*, which is a request or a message with a key, before its handler runs. They
//! charge a reply as soon as the handler has returned it. Each charge counts twice: for the whole router, which has the
//! limit, and for the link, so that the link which holds most is refused first. Dropping the returned guards releases
//! both.

use std::sync::Arc;

use crate::flow::read_budget::{ITEM_OVERHEAD, ReadLimits, SHORT_LEN_MAX};
use crate::flow::reply_backlog::UnsentReply;
use crate::link::Link;
use crate::message::Channel;
use crate::sync::gauge::{Gauge, GaugeGuard, OwnedGaugeGuard};

/// The reason given for a short item that finds no memory.
pub(super) const NO_MEMORY: &str =
    "too many bytes from this sender are waiting for handlers (`ReadLimits::short_bytes_max`)";

/// What all links of a router hold.
#[derive(Debug, Default)]
pub(super) struct Memory {
    limits: ReadLimits,
    /// The bytes of the items that are not handled yet.
    short: Arc<Gauge>,
    /// The bytes of the long replies that are not sent yet.
    replies: Gauge,
}

/// Counts a long reply until it is dropped.
pub(super) type HeldReply<'a> = Option<(GaugeGuard<'a>, UnsentReply<'a>)>;

impl Memory {
    pub(super) fn new(limits: ReadLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Charges an item of `len` bytes. Returns `None` if its link already holds more than is still free. So one link
    /// gets about half of what the others leave, and a link that holds nothing always finds room. `len` counts the body
    /// and the headers. The limit is soft: the check leaves out the item itself, so each link can exceed it by one
    /// item, or by more if its streams check at the same time.
    pub(super) fn hold_item(&self, link: &Link, len: usize) -> Option<[OwnedGaugeGuard; 2]> {
        let of_link = &link.credit().short_bytes;
        // A long frame has a reservation of its own, except on a lane of requests, where senders put only short ones.
        let weight = ITEM_OVERHEAD + if len <= SHORT_LEN_MAX { len } else { 0 };
        let free = self.limits.short_bytes_max.saturating_sub(self.short.get());
        (of_link.get() <= free).then(|| [of_link.raise_owned(weight), self.short.raise_owned(weight)])
    }

    /// Charges a long reply, or says why it must be dropped. Short replies are not counted. The link's backlog also
    /// holds back the channel's next handlers while it is full.
    pub(super) fn hold_reply<'a>(
        &'a self,
        link: &'a Link,
        channel: Channel,
        len: usize,
    ) -> Result<HeldReply<'a>, String> {
        if len <= SHORT_LEN_MAX {
            return Ok(None);
        }
        let backlog = &link.credit().replies;
        let unsent = self.replies.get();
        // Only a link that has 64 MiB or more unsent loses replies, so one slow reader does not fail the others. The
        // replies of the others are charged beyond the limit.
        if unsent + len > self.limits.reply_bytes_max && backlog.is_large() {
            return Err(format!("{unsent} bytes of replies wait to be sent (`ReadLimits::reply_bytes_max`)"));
        }
        Ok(Some((self.replies.raise(len), backlog.add(channel, len))))
    }
}
