//! One term of leadership, readable from any thread.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use cluster_lease::{Held, Name};
use cluster_types::Instant;
use cluster_types::internal::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::machine::clock::Clock;

/// How often within the failure timeout a job's task shows that it still runs.
const CONFIRMATIONS: u32 = 8;

/// The time for which this node leads a name; see [`Cluster::lead`](crate::Cluster::lead). Cheap to clone.
#[derive(Debug, Clone)]
pub struct Term(Arc<Shared>);

/// Why a job is asked to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The node shuts down.
    Shutdown,
    /// The roster changes. The node may be elected again under the new one.
    RosterChange,
    /// The term is no longer valid.
    Over,
    /// The term is that of a shard, which this node is about to save and give up.
    Moving,
}

#[derive(Debug)]
struct Shared {
    name: Name,
    token: u64,
    previous: u64,
    clock: Clock,
    pause_budget: Duration,
    validity: Mutex<Validity>,
    stopping: CancellationToken,
    reason: OnceLock<StopReason>,
    /// Whether the job ends by itself when it is asked to.
    is_graceful: AtomicBool,
}

#[derive(Debug)]
struct Validity {
    until: Instant,
    /// `None` once the term is over.
    renewal: Option<Arc<Renewal>>,
    /// The term ends then, unless its task runs before.
    confirmed_until: Instant,
    /// The name is not released before then, even if the term is over.
    promised_until: Instant,
}

/// Until when some voters renew their terms, in nanoseconds since [`Instant::ORIGIN`].
#[derive(Debug, Default)]
pub(super) struct Renewal(AtomicU64);

impl Renewal {
    pub(super) fn set(&self, until: Instant) {
        self.0.store(u64::try_from(until.since_origin().as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }

    pub(super) fn until(&self) -> Instant {
        Instant::after_origin(Duration::from_nanos(self.0.load(Ordering::Acquire)))
    }
}

impl Term {
    pub(super) fn new(name: Name, held: Held, clock: Clock, pause_budget: Duration) -> Self {
        let term = Self::with_tokens(name, held.previous..held.token, clock, pause_budget);
        term.0.validity.lock().until = held.until;
        term
    }

    /// The tokens reach from the previous term's to this one's. It is not valid until it is extended.
    pub(super) fn with_tokens(name: Name, tokens: Range<u64>, clock: Clock, pause_budget: Duration) -> Self {
        let confirmed_until = clock.now() + pause_budget;
        let renewal = Some(Arc::default());
        let validity = Validity { until: Instant::ORIGIN, renewal, confirmed_until, promised_until: Instant::ORIGIN };
        Self(Arc::new(Shared {
            name,
            token: tokens.end,
            previous: tokens.start,
            clock,
            pause_budget,
            validity: Mutex::new(validity),
            stopping: CancellationToken::new(),
            reason: OnceLock::new(),
            is_graceful: AtomicBool::new(false),
        }))
    }

    /// The name that is led.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The fencing token: higher than that of every earlier term of this name, and below 2^53. Pass it with each write,
    /// and let the store refuse a token lower than the highest that it has seen.
    #[must_use]
    #[doc(alias = "fencing token")]
    pub fn token(&self) -> u64 {
        self.0.token
    }

    /// Whether it is certain that no other term of this name came between the one with `token` and this one. The voters
    /// know that only for a short while after a hand-over, so `false` proves nothing.
    #[must_use]
    pub fn directly_follows(&self, token: u64) -> bool {
        (self.0.previous..self.0.token).contains(&token)
    }

    /// Whether this node leads at this moment. If so, no other does. Once it is false, it stays so.
    ///
    /// It reads the clock, which keeps running while the process is stopped or the machine is
    /// suspended. The process can still be paused between this check and what follows it: only the [token](Self::token)
    /// guards a write.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.left().is_zero()
    }

    /// How long the term stays valid if it is not renewed, and its job goes on.
    #[must_use]
    pub fn left(&self) -> Duration {
        self.left_of(&mut self.0.validity.lock())
    }

    /// Promises time to work that does not stop when the job is dropped, such as another process. Returns how long that
    /// work may go on, counted from before this call: what is [left](Self::left), but no more than `at_most`.
    ///
    /// This node does not hand the name over within that time, even if the job ends or the node shuts down. Only
    /// [`trust_kernel`](crate::ClusterConfig::trust_kernel) and fast failover cut it short, when this process dies.
    #[must_use]
    pub fn promise(&self, at_most: Duration) -> Duration {
        let mut validity = self.0.validity.lock();
        let promised = self.left_of(&mut validity).min(at_most);
        if !promised.is_zero() {
            validity.promised_until = validity.promised_until.max(self.0.clock.now() + promised);
        }
        promised
    }

    /// Says that nothing relies on the [promises](Self::promise) any more. Call it before the job ends, so that the name
    /// is then handed over at once.
    pub fn clear_promises(&self) {
        self.0.validity.lock().promised_until = Instant::ORIGIN;
    }

    pub(super) fn promised_until(&self) -> Instant {
        self.0.validity.lock().promised_until
    }

    fn left_of(&self, validity: &mut Validity) -> Duration {
        let Some(renewal) = &validity.renewal else { return Duration::ZERO };
        let until = validity.until.max(renewal.until()).min(validity.confirmed_until);
        // After that load: a thread that is stopped between the two reads the later time.
        let left = until.since(self.0.clock.now());
        if left.is_zero() {
            // A renewal may be on its way from the loop, which must not revive the term.
            validity.renewal = None;
        }
        left
    }

    /// Why the job should end, once it should.
    #[must_use]
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.0.reason.get().copied().or_else(|| (!self.is_valid()).then_some(StopReason::Over))
    }

    /// Completes when the job should end: the node shuts down, the roster changes, a shard moves, or the term is over.
    ///
    /// A job that has called this is left to finish, for as long as its term is valid. Any other is dropped at once.
    /// A term that runs out gives no warning, so the job may be dropped before it sees this.
    ///
    /// # Cancel safety
    /// Safe.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.0.is_graceful.store(true, Ordering::Release);
        self.0.stopping.clone().cancelled_owned()
    }

    /// Runs a job for as long as the term allows; `None` if it was dropped.
    pub(super) async fn run<F: Future>(&self, job: impl FnOnce(Self) -> F) -> Option<F::Output> {
        let mut running = pin!(job(self.clone()));
        let mut expelled = pin!(self.confirm_until_expelled());
        // Timers stand still while the machine is suspended, so the clock is asked before each step of the job.
        std::future::poll_fn(|cx| match self.is_valid() && expelled.as_mut().poll(cx).is_pending() {
            true => running.as_mut().poll(cx).map(Some),
            false => Poll::Ready(None),
        })
        .await
    }

    /// Keeps the term for as long as this is polled, and completes when the job must be dropped.
    async fn confirm_until_expelled(&self) {
        let mut is_asked = false;
        loop {
            let left = self.left();
            if left.is_zero() || (is_asked && !self.0.is_graceful.load(Ordering::Acquire)) {
                return;
            }
            self.0.validity.lock().confirmed_until = self.0.clock.now() + self.0.pause_budget;
            tokio::select! {
                biased;
                () = self.0.stopping.cancelled(), if !is_asked => is_asked = true,
                () = tokio::time::sleep(left.min(self.0.pause_budget / CONFIRMATIONS)) => {}
            }
        }
    }

    pub(super) fn confirmed_until(&self) -> Instant {
        self.0.validity.lock().confirmed_until
    }

    pub(super) fn extend(&self, until: Instant, renewal: Arc<Renewal>) {
        let mut validity = self.0.validity.lock();
        validity.until = until;
        validity.renewal = validity.renewal.as_ref().map(|_| renewal);
    }

    pub(crate) fn ask_to_stop(&self, reason: StopReason) {
        self.0.reason.get_or_init(|| reason);
        self.0.stopping.cancel();
    }

    pub(super) fn end(&self) {
        self.0.validity.lock().renewal = None;
        self.ask_to_stop(StopReason::Over);
    }
}
