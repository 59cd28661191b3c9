//! The key by which messages and requests are ordered, like a partition key in Kafka. Only a 64-bit hash is sent, so
//! two values that collide share an order, which costs nothing but concurrency.
//!
//! The sender hashes the value. The receiver treats the hash as an opaque number, and compares it only with others of
//! the same sender.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;

/// Names what a message or request is about, such as an actor, an account or a shard.
///
/// One sender's items with one key are handled one after the other, in the order sent, whether they are messages or
/// requests and whatever their channels and priorities. They do not wait for items with another key, or with none.
///
/// All items with keys share one stream, whatever their priority. So a slow handler delays only its own key, but a lost
/// packet or a large body delays all keys while it is on the path. One key may have 4 MiB outstanding, and all keys
/// together 32 MiB in flight. Each item counts as its size plus 1 KiB. The last eighth of that is for keys with
/// nothing outstanding, and with [`Overflow::Wait`](crate::peer::Overflow::Wait) that of the queue too. So by default, their
/// items of up to 512 KiB pass the backlog of other keys.
///
/// A request with a key goes through the message queue, and also counts in the metrics of messages. Dropping its future
/// does not withdraw it, unless it [asks for that](crate::Request::with_cancel_on_drop).
///
/// All items with keys that go to one member share a stream. So on their way, they wait behind a large item or a burst.
/// Send large data without a key.
///
/// ```
/// use cluster_pool::peer::OrderKey;
/// use cluster_pool::{Channel, Message, Request};
/// use std::time::Duration;
///
/// let account = OrderKey::of("alice");
/// let deposit = Message::new(Channel(1), "100").with_order_key(account);
/// // If this is sent after the deposit, it sees it.
/// let balance = Request::new(Channel(2), "", Duration::from_secs(1)).with_order_key(account);
/// assert_eq!(deposit.order_key, balance.order_key);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias = "partition key")]
pub struct OrderKey(pub(crate) NonZeroU64);

impl OrderKey {
    /// The key for a value. Always use the same type for one thing: `7_u32` and `7_u64` give different keys.
    #[must_use]
    pub fn of(value: impl Hash) -> Self {
        // Only keys of one process are ever compared, so the hash may differ between versions.
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self::from_raw(hasher.finish())
    }

    /// The key with this hash, as it is computed here or read from the wire.
    pub(crate) fn from_raw(raw: u64) -> Self {
        // Not zero, so that an `Option<OrderKey>` needs no more space than the key.
        Self(NonZeroU64::new(raw).unwrap_or(NonZeroU64::MAX))
    }
}
