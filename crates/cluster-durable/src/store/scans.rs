//! The queries by which an owner reads the messages that are due, with keyset pagination.
//!
//! A *poll* asks which shards have work, and reads no body. A *scan* reads a *page* of one shard or one key. A page
//! that ends before the last due message must say where it has stopped, or the owner takes the rest to be empty. This
//! file also has the paging that SQLite and the simulated store share.
//!
//! A [`Position`] is a message's shard, due time and id, and sorts in that order. A *plain* message is one that is no
//! timer. PostgreSQL pages in its procedure `durable_due_from_floors`, which must follow the same rules.

use std::collections::{BTreeMap, BTreeSet};

use super::{Bytes, Message, Position};

/// The times by which messages are due, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// For timers: the receiver's wall clock.
    pub timers: u64,
    /// For [plain messages](Position::is_plain): the store's clock.
    pub plain: u64,
}

impl Now {
    /// The same time for both kinds.
    #[must_use]
    pub const fn at(unix_ms: u64) -> Self {
        Self { timers: unix_ms, plain: unix_ms }
    }

    /// The time for the message at this position.
    #[must_use]
    pub fn of(self, position: &Position) -> u64 {
        if position.is_plain() { self.plain } else { self.timers }
    }

    /// No message after this time is due.
    #[must_use]
    pub fn latest(self) -> u64 {
        self.timers.max(self.plain)
    }

    pub(crate) fn earliest(self) -> u64 {
        self.timers.min(self.plain)
    }

    /// Whether the message may run now. A plain message waits for its time only after it has failed.
    pub(crate) fn lets_run(self, message: &Message) -> bool {
        (message.position.is_plain() && message.failures == 0) || message.position.due <= self.of(&message.position)
    }
}

/// One call's reads of messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scans {
    /// Each scan has one [`Page`] in the answer.
    pub scans: Vec<Scan>,
    /// Only messages that are due count.
    pub now: Now,
    /// Scans without a key leave out the messages of these keys.
    pub skipped: BTreeSet<String>,
}

/// A read of one shard's messages, in the order of their positions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scan {
    /// The scan begins behind this position.
    pub after: Position,
    /// The most messages to return. It is at least 1.
    pub limit: u32,
    /// If this is set, the page ends with the message at which its bodies reach this many bytes, which is at least 1.
    pub bytes_max: Option<usize>,
    /// If this is set, only that key's messages are wanted.
    pub key: Option<String>,
    /// If this is set, the page lists its keys' [earlier](Page::earlier) messages from this time on.
    pub earlier_from: Option<u64>,
    /// The last floor that a page of this shard had. A store may ignore it.
    pub floor: Option<Floor>,
    /// Whether the page should have a new [floor](Page::floor).
    pub renews_floor: bool,
}

/// A time before which a shard has no message. A store that keeps deleted rows for a while can pass them over with it.
///
/// A commit can add a message with any time, however old. So a store may use a floor only if it knows that none has done so
/// since. The answer to a scan must be the same with and without its floor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Floor {
    /// In milliseconds since 1970.
    pub due: u64,
    /// Any number by which the store can tell that the floor still holds.
    pub epoch: u64,
}

#[cfg(any(feature = "postgres", feature = "sqlite", feature = "sim"))]
impl Scan {
    /// Whether a page with so many messages and bytes has reached a limit.
    pub(super) fn is_full(&self, messages: usize, bytes: usize) -> bool {
        messages >= self.limit as usize || self.bytes_max.is_some_and(|max| bytes >= max)
    }
}

/// What a [`Scan`] has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The messages, in the order of their positions.
    pub messages: Vec<Message>,
    /// The last position that was looked at, if the scan has stopped at a limit, or after skipping many messages.
    pub stop: Option<Position>,
    /// Whether the store can find messages by their key. If not, it ignores the scan's key and the skipped keys, and lists
    /// no earlier messages. Messages then keep their order only while their owner keeps up with them.
    pub is_by_key: bool,
    /// For each key of `messages`, the ids of its first [`EARLIER_MAX`](Self::EARLIER_MAX) messages that are due and lie
    /// before the scan. A key without any is left out.
    pub earlier: BTreeMap<String, Vec<Bytes>>,
    /// The shard's new floor, if the scan has [asked for one](Scan::renews_floor) and the store can prove one.
    pub floor: Option<Floor>,
}

impl Page {
    /// The most earlier messages that are listed for a key.
    pub const EARLIER_MAX: usize = 128;
}

/// The answer to a [poll](super::Store::poll).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Polled {
    /// For each position, the position and the key of the first message after it in its shard that is due.
    pub first: Vec<Option<(Position, String)>>,
    /// The store's clock in milliseconds since 1970. Without it, each node dates its plain messages by its own, so one whose
    /// clock is ahead delays those that it sends to a node which it cannot reach.
    pub clock: Option<u64>,
    /// What makes the store slow and an operator can fix, in words for health.
    pub hindrance: Option<String>,
    /// How many reads and commits the store makes at once, if further ones queue. A node then gathers a batch only when its
    /// call can begin, which gives fewer and larger calls under load. Only the first answer with a number counts.
    pub calls_at_once: Option<usize>,
}

#[cfg(any(feature = "postgres", feature = "sqlite", feature = "sim"))]
impl Scans {
    /// The most rows that a scan looks at, so that a call ends soon whatever it skips.
    pub(super) fn reach(&self, scan: &Scan) -> usize {
        // The scans of one call share this budget of rows, but each may reach its own limit.
        (16_384 / self.scans.len()).max(scan.limit as usize)
    }
}

/// The position and the key of a message, as a store's cursor yields them.
#[cfg(any(feature = "sqlite", feature = "sim"))]
type ScanRow<E> = Result<(Position, String), E>;

#[cfg(any(feature = "sqlite", feature = "sim"))]
impl Scans {
    /// Makes a page from the positions and keys behind a scan's start. `earlier` finds a key's earlier ids from a
    /// position on.
    pub(crate) fn page<E>(
        &self,
        scan: &Scan,
        rows: impl Iterator<Item = ScanRow<E>>,
        mut read: impl FnMut(Position, String) -> Result<Message, E>,
        mut earlier: impl FnMut(&str, Position) -> Result<Vec<Bytes>, E>,
    ) -> Result<Page, E> {
        let mut page = Page { is_by_key: true, ..Page::default() };
        let mut bytes = 0;
        for (seen, row) in (1..).zip(rows) {
            let (position, key) = row?;
            if position.due <= self.now.of(&position) && (scan.key.is_some() || !self.skipped.contains(&key)) {
                let message = read(position.clone(), key)?;
                bytes += message.body.len();
                page.messages.push(message);
            }
            if scan.is_full(page.messages.len(), bytes) || seen == self.reach(scan) {
                page.stop = Some(position);
                break;
            }
        }
        let Some(from) = scan.earlier_from else { return Ok(page) };
        for key in BTreeSet::from_iter(page.messages.iter().map(|message| &message.key)) {
            let ids = earlier(key, Position::before(scan.after.shard, from))?;
            if !ids.is_empty() {
                page.earlier.insert(key.clone(), ids);
            }
        }
        Ok(page)
    }

    /// Picks an entry of [`Page::earlier`] from the rows of one key, which are in order.
    pub(super) fn earlier_ids<E>(&self, scan: &Scan, rows: impl Iterator<Item = ScanRow<E>>) -> Result<Vec<Bytes>, E> {
        let earlier = rows.take_while(|row| !row.as_ref().is_ok_and(|(at, _)| *at > scan.after));
        let due = earlier.filter(|row| !row.as_ref().is_ok_and(|(at, _)| at.due > self.now.of(at)));
        due.take(Page::EARLIER_MAX).map(|row| Ok(row?.0.id)).collect()
    }
}
