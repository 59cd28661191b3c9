//! Memory for long messages. A peer announces the length of a message, and its bytes are read once there is room for
//! all of them.
//!
//! Each sender has its own share, by its certificate, and all senders together have a limit, so that a sender that
//! sends as much as it can only delays itself. Room is taken for a whole message at once: otherwise two half-read
//! messages could wait for each other.

use std::sync::{Arc, Weak};

use dashmap::DashMap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Shorter messages are read as they come. The limit on streams limits their number.
pub(crate) const SHORT: usize = 4 * 1024;

/// The unit in which room is counted, in bytes.
const UNIT: usize = 1024;

/// Limits for data that has been read but not handled yet.
///
/// ```
/// use cluster_pool::{Channel, MESSAGE_LEN_MAX, Own, PeerError, ReadLimits, Request, Router};
/// use cluster_types::Life;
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
    /// The longest message, request or reply that is read, in bytes, up to 1 GiB. Default 64 MiB.
    pub message_len_max: usize,
    /// Bytes per sender that may be read but not handled yet, counting messages above 4 KiB. Default 32 MiB. A longer
    /// message is read alone.
    pub sender_bytes_max: usize,
    /// The same for all senders together. Default 256 MiB.
    pub bytes_max: usize,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self { message_len_max: MESSAGE_LEN_MAX, sender_bytes_max: 32 * 1024 * 1024, bytes_max: 256 * 1024 * 1024 }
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
        self.bytes_max = all;
        self
    }
}

/// Bytes in whole units, at least one, for the semaphore.
fn units(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT).max(1)).unwrap_or(u32::MAX).min(Semaphore::MAX_PERMITS as u32)
}

/// The sender whose share is used.
pub(crate) trait Sender: Sync {
    /// The name in its certificate.
    fn sender(&self) -> String;
}

/// The memory of one router or client.
#[derive(Debug)]
pub(crate) struct ReadBudget {
    pub(crate) limits: ReadLimits,
    all: Arc<Semaphore>,
    /// By certificate identity. Entries of senders that have gone are removed when there are many.
    senders: DashMap<String, Weak<Semaphore>>,
}

/// With more senders than this, those that hold nothing are removed.
const SENDERS: usize = 1_024;

/// Memory that is reserved until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    _of_all: OwnedSemaphorePermit,
    _of_sender: OwnedSemaphorePermit,
}

impl Default for ReadBudget {
    fn default() -> Self {
        Self::new(ReadLimits::default())
    }
}

impl ReadBudget {
    pub(crate) fn new(limits: ReadLimits) -> Self {
        let all = Arc::new(Semaphore::new(units(limits.bytes_max) as usize));
        Self { limits, all, senders: DashMap::default() }
    }

    fn share_of(&self, sender: String) -> Arc<Semaphore> {
        if self.senders.len() > SENDERS {
            self.senders.retain(|_, share| share.strong_count() > 0);
        }
        let mut entry = self.senders.entry(sender).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let share = Arc::new(Semaphore::new(units(self.limits.sender_bytes_max) as usize));
            *entry = Arc::downgrade(&share);
            share
        })
    }

    /// Waits for room for a long message. Takes the sender's own share first, so that a sender that has used its share
    /// up does not block others.
    pub(crate) async fn take(&self, sender: &dyn Sender, len: usize) -> Reservation {
        let share = self.share_of(sender.sender());
        // A message longer than the limit takes all of it.
        let of_sender = acquire(share, len.min(self.limits.sender_bytes_max)).await;
        Reservation {
            _of_all: acquire(Arc::clone(&self.all), len.min(self.limits.bytes_max)).await,
            _of_sender: of_sender,
        }
    }
}

async fn acquire(room: Arc<Semaphore>, bytes: usize) -> OwnedSemaphorePermit {
    cluster_sites::sometimes!(crate::sites::LONG_WAITS_FOR_ROOM, room.available_permits() < units(bytes) as usize);
    room.acquire_many_owned(units(bytes)).await.expect("nobody closes it")
}
