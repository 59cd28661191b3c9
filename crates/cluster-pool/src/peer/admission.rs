//! Admission control for the requests to one peer: limits those in flight by bytes, and by number if `requests_max` is
//! set.
//!
//! Each channel has a budget in bytes, so that no channel waits for another. A request is *nested* if a request handler
//! makes it. Nested requests have a second budget, and never wait for it: those that fill it may be waiting for this
//! very handler. They do wait for `requests_max`, like all others.
//!
//! A request first tries [`Admission::at_once`]. If that fails, or its body is not made yet, it waits in
//! [`Admission::count`] and then in [`Admission::bytes`]. It holds both permits until it has ended, and calls `succeed`
//! on both only after a reply. A request with an order key calls only `count`, because the queue of messages limits its
//! bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_sites::planted;
use cluster_types::internal::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::config::{COUNT_MAX, PeerConfig};
use crate::flow::limiter::{Denied, Limiter, Permit};
use crate::flow::read_budget::ITEM_OVERHEAD;
use crate::handler::context::{self, Work};
use crate::message::Channel;

/// The limits of one peer.
#[derive(Debug)]
pub(super) struct Admission {
    /// `requests_max`, for all channels.
    count: Arc<Limiter>,
    /// Whether `requests_max` is below its default, which stands for no limit.
    is_count_set: bool,
    bytes_max: usize,
    /// By channel, and whether a request handler asks. `bytes` creates each on first use, and none is ever removed.
    budgets: Mutex<BTreeMap<(Channel, bool), Arc<Limiter>>>,
    /// Only for the planted bug `RequestsSharePermits`.
    shared_permits: Option<Arc<Semaphore>>,
}

/// A request's part of `requests_max`, which is returned by dropping this. It is empty if no limit is set.
#[derive(Debug, Default)]
pub(super) struct CountPermit {
    pub(super) permit: Option<Permit>,
    /// A permit that was taken straight from the semaphore, as a tower service does.
    _bare: Option<OwnedSemaphorePermit>,
}

impl Admission {
    pub(super) fn new(config: &PeerConfig) -> Self {
        Self {
            count: Limiter::new(config.requests_max),
            is_count_set: config.requests_max < COUNT_MAX,
            bytes_max: config.request_bytes_max,
            budgets: Mutex::default(),
            shared_permits: planted!(RequestsSharePermits).then(|| Arc::new(Semaphore::new(64))),
        }
    }

    /// The permits of `requests_max`, for a tower service, which takes one before it has a request. A service that
    /// waits here is never shed, and `has_queue` does not see it.
    pub(super) fn semaphore(&self) -> Arc<Semaphore> {
        self.count.semaphore()
    }

    /// Admits a request if nothing but its bytes counts, and they fit. This spares most requests the futures below, so
    /// it must never admit one that they would not. It does not overtake a request that waits.
    ///
    /// The caller may already hold a permit from [`Self::semaphore`]. It keeps that until the request ends, and passes
    /// it to `count` only if this declines.
    pub(super) fn at_once(&self, channel: Channel, len: usize) -> Option<(CountPermit, Permit)> {
        if self.is_count_set || self.shared_permits.is_some() {
            return None;
        }
        let is_nested = context::current_work() == Some(Work::Request);
        let budgets = self.budgets.lock();
        let budget = budgets.get(&(channel, is_nested)).filter(|budget| !budget.has_queue())?;
        Some((CountPermit::default(), budget.try_acquire(len + ITEM_OVERHEAD)?))
    }

    /// Waits until fewer than `requests_max` are in flight, unless the caller already has a permit in `held`. `stalled`
    /// is called at least once a second while no request gets a reply. The error says whether this request's deadline
    /// has passed (`Late`), or the waiters were shed (`Shed`).
    pub(super) async fn count(
        &self,
        held: Option<OwnedSemaphorePermit>,
        deadline: Instant,
        stalled: impl Fn(),
    ) -> Result<CountPermit, Denied> {
        if let Some(permits) = self.shared_permits.clone() {
            let permit = tokio::time::timeout_at(deadline, permits.acquire_owned()).await;
            return Ok(CountPermit { permit: None, _bare: permit.map_err(|_elapsed| Denied::Late)?.ok() });
        }
        if held.is_some() || !self.is_count_set {
            return Ok(CountPermit { permit: None, _bare: held });
        }
        // The limit is the application's, so a lack of progress sheds nobody. The limiter still sheds waiters once a
        // request that had to wait has used up its time.
        let is_stuck = |_| {
            stalled();
            false
        };
        Ok(CountPermit { permit: Some(self.count.acquire(deadline, || 1, is_stuck).await?), _bare: None })
    }

    /// Takes the request's bytes from its budget. If it gets no room, the error is the number of bytes in flight.
    ///
    /// `len` is called only when the request is the next, so its body need not exist before, and it may be called
    /// twice. While no request gets a reply, `is_stuck` is asked at least once a second, with the time that this has
    /// lasted. If it agrees, the waiters are shed.
    pub(super) async fn bytes(
        &self,
        channel: Channel,
        deadline: Instant,
        mut len: impl FnMut() -> usize,
        is_stuck: impl Fn(Duration) -> bool,
    ) -> Result<Permit, usize> {
        let is_nested = context::current_work() == Some(Work::Request);
        let budget = self.budget(channel, is_nested);
        // The overhead of 1 KiB bounds the number of small requests. It is left out if `requests_max` is set, or it
        // could admit fewer than that. A weight above the whole budget takes all of it, so that request is sent alone.
        let mut weigh = || len() + if self.is_count_set { 0 } else { ITEM_OVERHEAD };
        let permit = match is_nested {
            true => budget.try_acquire(weigh()),
            false => budget.acquire(deadline, weigh, is_stuck).await.ok(),
        };
        permit.ok_or_else(|| budget.in_use())
    }

    /// The budget of a channel. The comment of `PeerConfig::request_bytes_max` promises the factor of two.
    fn budget(&self, channel: Channel, is_nested: bool) -> Arc<Limiter> {
        let bytes = self.bytes_max * if is_nested { 2 } else { 1 };
        let mut budgets = self.budgets.lock();
        Arc::clone(budgets.entry((channel, is_nested)).or_insert_with(|| Limiter::new(bytes)))
    }
}
