//! Makes request handlers wait while their replies are not being sent, for each channel of one link.
//!
//! While a channel has many replies that wait to be sent, none of its handlers begins: it would only make more. This
//! wait cannot be circular, because a reply needs nothing but the network and a requester that reads it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_types::internal::sync::Mutex;
use tokio::sync::Notify;

use crate::message::Channel;

/// The weight at which a channel's handlers wait. The router also uses it through [`ReplyBacklog::is_large`]: when its
/// memory for replies is used up, it replaces long replies with the error `REPLY_TOO_LARGE`, but only on a link with
/// this many unsent bytes.
const WEIGHT_MAX: usize = 64 << 20;

/// A reply above a mebibyte counts less than its length, so that a few unread ones do not stop their channel. A weight
/// must never exceed the length, because [`ReplyBacklog::is_large`] compares bytes with the limit on weight.
fn weight_of(len: usize) -> usize {
    len.min(1 << 20).max(len / 4)
}

/// The unsent replies of a link.
#[derive(Debug, Default)]
pub(crate) struct ReplyBacklog {
    /// The bytes of all channels. It spares most requests the lock.
    bytes: AtomicUsize,
    /// Only the channels that have unsent replies.
    channels: Mutex<BTreeMap<Channel, Backlog>>,
}

#[derive(Debug, Default)]
struct Backlog {
    weight: usize,
    /// Wakes the handlers that wait, when the weight is below the limit again.
    shrunk: Arc<Notify>,
}

impl ReplyBacklog {
    /// Whether the link has `WEIGHT_MAX` unsent bytes. With fewer, no channel can be full.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes.load(Ordering::Acquire) >= WEIGHT_MAX
    }

    /// Whether the handlers of this channel must wait.
    pub(crate) fn is_full(&self, channel: Channel) -> bool {
        self.is_large() && self.full(channel).is_some()
    }

    /// If the channel is at its limit, returns the signal to wait for.
    fn full(&self, channel: Channel) -> Option<Arc<Notify>> {
        let channels = self.channels.lock();
        channels.get(&channel).filter(|backlog| backlog.weight >= WEIGHT_MAX).map(|backlog| Arc::clone(&backlog.shrunk))
    }

    /// Waits until a handler of the channel may begin.
    pub(crate) async fn room(&self, channel: Channel) {
        while let Some(shrunk) = self.full(channel) {
            let mut notified = pin!(shrunk.notified());
            notified.as_mut().enable();
            // The entry may have been replaced meanwhile, and nobody would notify the old one.
            if self.full(channel).is_some_and(|still| Arc::ptr_eq(&still, &shrunk)) {
                notified.await;
            }
        }
    }

    /// Counts a reply until the result is dropped. It never waits or refuses, so handlers that have begun can take the
    /// backlog beyond the limit.
    pub(crate) fn add(&self, channel: Channel, len: usize) -> UnsentReply<'_> {
        self.bytes.fetch_add(len, Ordering::AcqRel);
        self.channels.lock().entry(channel).or_default().weight += weight_of(len);
        UnsentReply { all: self, channel, len }
    }
}

/// Counts a reply until it is dropped.
#[derive(Debug)]
pub(crate) struct UnsentReply<'a> {
    all: &'a ReplyBacklog,
    channel: Channel,
    len: usize,
}

impl Drop for UnsentReply<'_> {
    fn drop(&mut self) {
        self.all.bytes.fetch_sub(self.len, Ordering::AcqRel);
        let mut channels = self.all.channels.lock();
        let Some(backlog) = channels.get_mut(&self.channel) else { return };
        backlog.weight -= weight_of(self.len);
        let weight = backlog.weight;
        let shrunk = Arc::clone(&backlog.shrunk);
        if weight == 0 {
            channels.remove(&self.channel);
        }
        drop(channels);
        // While the backlog still keeps the network busy, each reply that leaves wakes only one handler. Handlers that
        // await something would otherwise all begin at once, before any has added its reply.
        if weight < WEIGHT_MAX / 2 {
            shrunk.notify_waiters();
        } else if weight < WEIGHT_MAX {
            shrunk.notify_one();
        }
    }
}
