//! The receiver's memory for long messages and requests, from their first byte until they are handled.
//! `docs/dev/links.md` has the argument why nobody waits for it for ever.
//!
//! A frame needs memory at two levels:
//!
//! 1. [`SenderBudget::admit`] takes the whole announced length from the sender's own [`Account`], so that a frame
//!    waits for its share only before it is read, and never while it holds a part of it.
//! 2. [`Reservation::cover`] takes from the [`SharedMemory`] of all senders only as bytes arrive, so that an
//!    announcement costs the others nothing. An account must leave as much free as it holds already, up to a
//!    sixteenth of the whole, which keeps that part for senders that hold little.
//!
//! Dropping the [`Reservation`] returns both.
//!
//! The reader of frames (`FrameBuffer` in `wire/frame.rs`) makes both calls. The router then takes the reservation from
//! the reader, and keeps it until the handler has returned or the application has taken the message.
//!
//! A router has a second [`ReadBudget`] with the same limits for bodies after unpacking, and `router/decompression.rs`
//! makes both calls on that one. Replies are charged to neither, because their caller may be a handler that holds a
//! part of the budget.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dashmap::DashMap;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::message::Channel;
use crate::sync::gauge::Gauge;

/// A wait that could be circular is given up when nothing has moved for this long. It is also the interval at which
/// limiters and the peers' watchdogs look for progress.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// What a request or a keyed message counts on top of its body and headers: about what its idle handler takes. Senders
/// count the same against their own limits.
pub(crate) const ITEM_OVERHEAD: usize = 1024;

/// The default size of a share.
const SENDER_BYTES: usize = 32 * 1024 * 1024;

/// The longest body that counts as short. It is read without waiting for this budget. It is also the longest request
/// that is sent on a lane of requests, where a receiver ends the lane at a frame that is much longer. So the value
/// is part of the wire format.
pub(crate) const SHORT_LEN_MAX: usize = 4 * 1024;

/// The unit in which memory is counted, in bytes. tokio's semaphore acquires at most `u32::MAX` permits.
const UNIT: usize = 1024;

/// Limits for data that has been read but not handled yet.
///
/// Bodies above 4 KiB wait unread while their budget is full. Bodies that were sent compressed have a second budget
/// with the same limits for their decompressed form.
///
/// One further limit is fixed. No handler starts for a link and channel whose unsent replies take 64 MiB, or up to
/// 256 MiB if each reply is above 1 MiB.
///
/// Bodies above 4 KiB share one budget. Once it is nearly full, the senders that fill it wait on all their channels. A
/// large request also takes more memory than its size, so send large data as a stream.
///
/// ```
/// use cluster_pool::peer::PeerError;
/// use cluster_pool::router::{MESSAGE_LEN_MAX, ReadLimits};
/// use cluster_pool::types::Life;
/// use cluster_pool::{Channel, Own, Request, Router};
/// use std::time::Duration;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// assert_eq!(ReadLimits::default().message_len_max, MESSAGE_LEN_MAX);
///
/// // For a node that expects nothing long.
/// let limits = ReadLimits::default().with_message_len_max(1_000);
/// let router = Router::builder().read_limits(limits).build()?;
/// let (own, _handling) = Own::new(&router, "a".parse()?, Life::new(0, 1));
/// let refused = own.call(Request::new(Channel(1), vec![0_u8; 1_001], Duration::from_secs(1))).await;
/// assert!(matches!(refused, Err(PeerError::TooLong { len: 1_001, max: 1_000, .. })));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadLimits {
    /// The longest message, request or reply that is read, in bytes. More than 1 GiB counts as 1 GiB. Default 64 MiB.
    pub message_len_max: usize,
    /// Bytes per sender that may be read but not handled yet, counting bodies above 4 KiB. Messages, items with an
    /// order key, and requests each have this limit to themselves. A body that exceeds it is read alone. Default
    /// 32 MiB, but 128 MiB for the requests of a member. The sending member limits each channel to
    /// [a part of that](crate::PeerConfig::request_bytes_max). By default, the requests of a client's name have 32 MiB
    /// on each channel, and 64 MiB in all.
    pub sender_bytes_max: usize,
    /// The same for all senders together, counting the bytes that have arrived. Default 256 MiB. When they are used up,
    /// one more message or request is read to its end. The last sixteenth is kept for senders that hold little.
    pub bytes_max: usize,
    /// Bytes of requests and keyed messages up to 4 KiB that are not handled yet, each counting 1 KiB more. Default
    /// 256 MiB. One link may take half of what the others leave; further ones are refused as overloaded.
    pub short_bytes_max: usize,
    /// Bytes of replies that wait to be sent. Default 1 GiB. Handlers wait long before, so only many that have already
    /// begun can exceed it. Their callers get [`ReplyTooLong`](crate::peer::PeerError::ReplyTooLong).
    pub reply_bytes_max: usize,
    /// Tells a limit that was set to 32 MiB from the default, which is higher for requests.
    is_sender_limit_set: bool,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self {
            message_len_max: MESSAGE_LEN_MAX,
            sender_bytes_max: SENDER_BYTES,
            bytes_max: 256 * 1024 * 1024,
            short_bytes_max: 256 * 1024 * 1024,
            reply_bytes_max: 1024 * 1024 * 1024,
            is_sender_limit_set: false,
        }
    }
}

/// The default limit for the length of a message, in bytes.
pub const MESSAGE_LEN_MAX: usize = 64 * 1024 * 1024;

/// The highest limit, so that the length always fits into a frame's header.
pub(crate) const MESSAGE_LEN_LIMIT: usize = 1024 * 1024 * 1024;

impl ReadLimits {
    /// Sets the limit for the length of a message.
    #[must_use]
    pub const fn with_message_len_max(mut self, len: usize) -> Self {
        self.message_len_max = len;
        self
    }

    /// Sets the limits for held bytes: per sender, and for all senders.
    #[must_use]
    pub const fn with_bytes_max(mut self, sender: usize, all: usize) -> Self {
        self.sender_bytes_max = sender;
        self.is_sender_limit_set = true;
        self.bytes_max = all;
        self
    }
}

/// Bytes in whole units, at least one, for the semaphore.
fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT).max(1)).unwrap_or(u32::MAX).min(Semaphore::MAX_PERMITS as u32)
}

/// The sender whose share is used. `Link` implements this, and all links with one name in their certificates use the
/// same shares.
pub(crate) trait Sender: Sync {
    /// The name in its certificate.
    fn sender(&self) -> String;

    fn is_member(&self) -> bool;
}

/// What a share is for. A sender has one for each purpose, so that slow handlers of requests hold up no message, and
/// the other way round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Share {
    Messages,
    Keyed,
    Requests,
    /// The part of a client's `Requests` that one channel may take.
    Channel(Channel),
}

/// One of a router's two budgets.
#[derive(Debug)]
pub(crate) struct ReadBudget {
    pub(crate) limits: ReadLimits,
    all: Arc<SharedMemory>,
    /// By certificate identity. Entries of senders that have gone are removed when there are many.
    senders: DashMap<(String, Share), Weak<Account>>,
}

/// What all senders draw on.
#[derive(Debug)]
struct SharedMemory {
    /// `ReadLimits::bytes_max`, in units.
    units_max: u32,
    /// The units that no frame holds.
    free: AtomicU32,
    freed: Notify,
    /// One frame may go on without units: otherwise half-read frames could wait for each other.
    overdraft: Arc<Semaphore>,
}

impl SharedMemory {
    /// Waits until so many units are free, besides those that the sender must leave to others.
    async fn take(&self, units: u32, sender: &Account) {
        // Ahead of the queue, so that freed memory completes one frame, and is not spread over all that are half read.
        if self.try_take(units, sender) {
            return;
        }
        cluster_sites::reachable!(crate::sites::LONG_WAITS_FOR_ROOM);
        let _first = sender.wait_queue.acquire().await;
        loop {
            let freed = self.freed.notified();
            if self.try_take(units, sender) {
                return;
            }
            freed.await;
        }
    }

    /// Takes the units if that leaves as many free as the sender holds already, or a sixteenth of all if that is less.
    fn try_take(&self, units: u32, sender: &Account) -> bool {
        let to_leave = sender.arrived.load(Ordering::Acquire).min(self.units_max / 16);
        let rest = |free: u32| free.checked_sub(units).filter(|rest| *rest >= to_leave);
        let is_taken = self.free.try_update(Ordering::AcqRel, Ordering::Acquire, rest).is_ok();
        if is_taken {
            sender.arrived.fetch_add(units, Ordering::AcqRel);
        }
        is_taken
    }
}

/// One share of one sender.
#[derive(Debug)]
struct Account {
    /// The units of its share that no admitted frame has taken.
    announced: Arc<Semaphore>,
    /// Its units of the memory of all senders.
    arrived: AtomicU32,
    /// Held by the one of its frames that is woken when such units are freed.
    wait_queue: Semaphore,
}

/// With more shares than this, those that hold nothing are removed.
const SENDERS: usize = 1_024;

impl Default for ReadBudget {
    fn default() -> Self {
        Self::new(ReadLimits::default())
    }
}

impl ReadBudget {
    pub(crate) fn new(mut limits: ReadLimits) -> Self {
        limits.message_len_max = limits.message_len_max.min(MESSAGE_LEN_LIMIT);
        let units_max = units(limits.bytes_max);
        let overdraft = Arc::new(Semaphore::new(1));
        let all =
            Arc::new(SharedMemory { units_max, free: AtomicU32::new(units_max), freed: Notify::new(), overdraft });
        Self { limits, all, senders: DashMap::default() }
    }

    /// Removes the shares that hold nothing.
    pub(crate) fn prune(&self) {
        self.senders.retain(|_, share| share.strong_count() > 0);
    }

    /// The budget of one sender, for one purpose.
    pub(crate) const fn of<'a>(&'a self, sender: &'a dyn Sender, share: Share) -> SenderBudget<'a> {
        SenderBudget { budget: self, sender, share, channel: None, waits: None }
    }

    /// The sender's account for this share. It is created if no frame holds one.
    fn share_of(&self, sender: String, share: Share, bytes_max: usize) -> Arc<Account> {
        if self.senders.len() > SENDERS {
            self.prune();
        }
        let mut entry = self.senders.entry((sender, share)).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let announced = Arc::new(Semaphore::new(units(bytes_max) as usize));
            let share = Arc::new(Account { announced, arrived: AtomicU32::new(0), wait_queue: Semaphore::new(1) });
            *entry = Arc::downgrade(&share);
            share
        })
    }
}

/// One sender's view of the budget: where the frames of one stream take their memory.
#[derive(Clone, Copy)]
pub(crate) struct SenderBudget<'a> {
    budget: &'a ReadBudget,
    sender: &'a dyn Sender,
    share: Share,
    /// That of a request. It matters only for a client, because a member limits its channels itself.
    pub(crate) channel: Option<Channel>,
    /// The `FrameBuffer` raises this while a frame waits for memory, rather than for its bytes. `router/dispatch.rs`
    /// reads it to refuse a request whose wait may be circular.
    pub(crate) waits: Option<&'a Gauge>,
}

impl SenderBudget<'_> {
    /// The size of this share. Unless the application has set a limit, the requests of a member get four times the
    /// default: by default a member sends 32 MiB on each channel, so one slow channel does not fill the share. Those of
    /// a client get twice the default.
    fn bytes_max(self) -> usize {
        let limits = &self.budget.limits;
        // The field is public, so it may also have been set without `with_bytes_max`.
        let is_default = !limits.is_sender_limit_set && limits.sender_bytes_max == SENDER_BYTES;
        if is_default && self.share == Share::Requests {
            return SENDER_BYTES * if self.sender.is_member() { 4 } else { 2 };
        }
        limits.sender_bytes_max
    }

    /// Waits until the sender may begin a frame of this length.
    pub(crate) async fn admit(self, len: usize) -> Reservation {
        // A frame longer than a share takes all of it.
        let mut weight = len.min(self.bytes_max());
        let mut of_channel = None;
        if let Some(channel) = self.channel.filter(|_| !self.sender.is_member()) {
            let bytes_max = self.budget.limits.sender_bytes_max;
            let share = self.budget.share_of(self.sender.sender(), Share::Channel(channel), bytes_max);
            weight = weight.min(bytes_max);
            of_channel = Some((acquire(&share.announced, units(weight)).await, share));
        }
        let share = self.budget.share_of(self.sender.sender(), self.share, self.bytes_max());
        let of_sender = acquire(&share.announced, units(weight)).await;
        Reservation {
            all: Arc::clone(&self.budget.all),
            sender: share,
            of_all: 0,
            overdraft: None,
            _of_sender: of_sender,
            _of_channel: of_channel,
        }
    }
}

/// Memory that is reserved for one frame until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    all: Arc<SharedMemory>,
    sender: Arc<Account>,
    /// The units taken from the memory of all senders so far.
    of_all: u32,
    /// Set if this is the one frame that is read to its end although that memory is used up.
    overdraft: Option<OwnedSemaphorePermit>,
    /// The frame's announced length, taken from its sender's share.
    _of_sender: OwnedSemaphorePermit,
    /// The same from the share of a client's channel, which exists only while it is held.
    _of_channel: Option<(OwnedSemaphorePermit, Arc<Account>)>,
}

impl Reservation {
    /// Waits until so many bytes of the frame count against the memory of all senders. `bytes` is the total so far, not
    /// what is added. A frame never counts as more than that whole memory.
    ///
    /// # Cancel safety
    /// Safe.
    pub(crate) async fn cover(&mut self, bytes: usize) {
        let missing = units(bytes).min(self.all.units_max).saturating_sub(self.of_all);
        if missing == 0 || self.overdraft.is_some() {
            return;
        }
        tokio::select! {
            biased;
            () = self.all.take(missing, &self.sender) => self.of_all += missing,
            overdraft = acquire(&self.all.overdraft, 1) => self.overdraft = Some(overdraft),
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.sender.arrived.fetch_sub(self.of_all, Ordering::AcqRel);
        self.all.free.fetch_add(self.of_all, Ordering::AcqRel);
        self.all.freed.notify_waiters();
    }
}

async fn acquire(room: &Arc<Semaphore>, units: u32) -> OwnedSemaphorePermit {
    if let Ok(at_once) = Arc::clone(room).try_acquire_many_owned(units) {
        return at_once;
    }
    cluster_sites::reachable!(crate::sites::LONG_WAITS_FOR_ROOM);
    Arc::clone(room).acquire_many_owned(units).await.expect("nobody closes it")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    impl Sender for &str {
        fn sender(&self) -> String {
            (*self).to_owned()
        }

        fn is_member(&self) -> bool {
            true
        }
    }

    #[test]
    fn one_frame_at_a_time_goes_beyond_the_memory_of_all() {
        let budget = ReadBudget::new(ReadLimits::default().with_bytes_max(8 * UNIT, 10 * UNIT));
        let admit = |sender: &str, share| budget.of(&sender, share).admit(8 * UNIT).now_or_never();
        let [mut a, mut b, mut c] = ["a", "b", "c"].map(|sender| admit(sender, Share::Requests).unwrap());
        assert!(admit("a", Share::Requests).is_none() && admit("a", Share::Messages).is_some());
        let covers = |frame: &mut Reservation, units| frame.cover(units * UNIT).now_or_never().is_some();
        assert!(covers(&mut a, 4) && covers(&mut b, 4) && covers(&mut c, 2));
        assert!(covers(&mut b, 5) && covers(&mut b, 8), "the first that lacks memory is read to its end");
        assert!(!covers(&mut a, 5) && !covers(&mut c, 3));
        drop(b);
        assert!(covers(&mut a, 8) && covers(&mut c, 8));
    }
}
