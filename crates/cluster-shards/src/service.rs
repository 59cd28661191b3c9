//! What the user writes: how a shard is loaded, served and saved.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{HandlerError, Term, TypedRequest};

use crate::tasks::Tasks;

/// The life of a shard on its owner: one `load`, any number of `handle`, one at a time, and a `save` if the shard is
/// given up in order. Different shards run concurrently. Write the methods as `async fn`, and do not block in them.
///
/// ```
/// use cluster_manager::{Channel, HandlerError, TypedRequest};
/// use cluster_shards::{Service, Shard};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Next;
///
/// impl TypedRequest for Next {
///     const CHANNEL: Channel = Channel(1);
///     type Reply = (u64, u64);
/// }
///
/// /// Gives out numbers that never recur within a shard, since each owner has a higher token than the last.
/// struct Numbers;
///
/// impl Service for Numbers {
///     type Request = Next;
///     type State = u64;
///
///     async fn load(&self, _: &Shard, _passed: Option<Vec<u8>>) -> Result<u64, HandlerError> {
///         Ok(0)
///     }
///
///     async fn handle(&self, shard: &Shard, count: &mut u64, _: Next) -> Result<(u64, u64), HandlerError> {
///         *count += 1;
///         Ok((shard.token(), *count))
///     }
/// }
/// ```
///
/// [`Shards`](crate::Shards) shows how it is served. The times below are for the default failure timeout of 6.3 s, and
/// scale with it.
///
/// # Overload
///
/// An owner refuses a request that it could no longer answer in time, before the handler begins. The request may have
/// waited for most of its timeout by then. If many handlers miss their deadlines, as with an overloaded database, the
/// owner runs fewer at a time.
///
/// A member begins four loads at a time, and more for as long as they do not slow each other down. Shards with waiting
/// callers go first. While new servers keep joining less than 0.8 s apart, the other loads are put off, for at most
/// 6.3 s. On a server, `Health::shard_stats` has the queues, refusals, load times and failed loads.
///
/// # Requests that keep failing
///
/// A request that keeps failing must not keep its shard down. Two requests match if they have the same key and the same
/// variant of your enum. With `ask_shard`, they match if they have the same length and the same first 256 bytes.
///
/// Suppose that a request fails or times out, and the next matching one fails or hangs in its handler. The owner then
/// refuses matching requests as overloaded, for 8 times the downtime that they caused. After further failures that
/// grows to 32 times, and to at most 7 minutes. Health names the shard. [`Shard::reload`] causes no such refusals.
///
/// # New servers
///
/// A new server first gets a single shard as a trial, unless it has called `set_healthy(false)`. If it loads that
/// shard, it takes the rest of its share within a few seconds.
///
/// If the load fails, the shard returns to its last owner with its saved state, and the others keep serving the new
/// server's share. The next trial follows after a pause that grows to 13 s. The pause is also at least four times as
/// long as the trial took. The shard is out of service during each trial.
///
/// After two or more crashes in a row, a member must stay up for 13 s to 100 s before it is offered any shard. The
/// others report `shards_crash_loop`. Meanwhile the member is not ready, and gets a shard only if another server goes
/// too. A supervisor may give each start a new name, so the next new server after a crash inherits the count of
/// crashes.
pub trait Service: Send + Sync + 'static {
    /// What callers ask; an enum, if there are several things. The group takes its channel, for requests and streams.
    type Request: TypedRequest + Sync;

    /// One shard in memory.
    type State: Send + 'static;

    /// How long each of these may take: a `load`, a `handle` after its caller has given up, and the last requests with
    /// the `save`. After that the state is dropped, and the shard is loaded anew.
    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Whether a killed owner's shards move as soon as its kernel reports that the process has ended, instead of after
    /// the failure timeout. A false report can give a shard two owners for that long, so set this only if your store
    /// checks the [token](Shard::token) of each write, and of each read that must not be stale. It affects no other
    /// group and no lock. It does not help if the owner's whole machine is lost.
    const FAST_FAILOVER: bool = false;

    /// Makes a shard ready. First tell your store to refuse tokens below [`Shard::token`], and only then read from it:
    /// a former owner may still have a write on its way.
    ///
    /// `passed` is what the last owner's [`save`](Self::save) returned, if it is certain that no other came between.
    /// It spares reading the store, but any load must work without it. Ignore bytes that you cannot decode.
    ///
    /// All requests to the shard wait until it is loaded, even those that only read.
    ///
    /// Give the calls to your store a timeout. If the first load of a new server hangs, that shard is out of service
    /// for [`TIMEOUT`](Self::TIMEOUT).
    ///
    /// # Errors
    /// A shard that was handed over goes back, with `passed`. Otherwise the load is repeated under a new token, after
    /// a pause. Health shows the error. After up to ten failures, `passed` is dropped.
    fn load(
        &self,
        shard: &Shard,
        passed: Option<Vec<u8>>,
    ) -> impl Future<Output = Result<Self::State, HandlerError>> + Send;

    /// Answers a request. Unlike other handlers, it runs to its end even if its caller gives up, and so do the
    /// requests that it makes. The shard takes no other request meanwhile, so a request to the own shard, or one that
    /// closes a cycle of waiting handlers, fails as not sent.
    ///
    /// A cycle is found only if `handle` itself makes the requests. One that passes through a spawned task or another
    /// kind of handler ends only by a timeout.
    ///
    /// # Errors
    /// [`HandlerError::rejected`] says that nothing was done. After [`HandlerError::failed`] or a panic, the state may
    /// differ from the store, so it is dropped and the shard is loaded anew. `?` on the error of a request to another
    /// shard counts as failed, so return `rejected` instead if it was not sent and nothing has changed yet.
    fn handle(
        &self,
        shard: &Shard,
        state: &mut Self::State,
        request: Self::Request,
    ) -> impl Future<Output = Result<<Self::Request as TypedRequest>::Reply, HandlerError>> + Send;

    /// Lets a request run beside others, if it returns a state of its own for [`handle`](Self::handle), such as a clone
    /// of an `Arc`. It is asked under a lock, and only while no request has the shard's turn.
    ///
    /// Such a request is not queued or limited. It is dropped when its caller gives up or the lease ends, and
    /// [`save`](Self::save) waits for it.
    fn share(&self, state: &Self::State, request: &Self::Request) -> Option<Self::State> {
        let _ = (state, request);
        None
    }

    /// Runs before a shard moves, while it still takes requests, so that work of its own can end first. It is dropped after
    /// half of [`TIMEOUT`](Self::TIMEOUT), or when [`Term::stopping`] completes, as it does when a shutdown runs short of time.
    fn wind_down(&self, shard: &Shard) -> impl Future<Output = ()> + Send {
        let _ = shard;
        async {}
    }

    /// Replaces the time after which [`wind_down`](Self::wind_down) is dropped.
    #[doc(hidden)]
    fn wind_down_time_max(&self) -> Duration {
        Self::TIMEOUT / 2
    }

    /// Runs just before [`save`](Self::save) and within its time, while the shard's tasks still run.
    #[doc(hidden)]
    fn finish_shard_tasks(&self, shard: &Shard) -> impl Future<Output = ()> + Send {
        let _ = shard;
        async {}
    }

    /// Runs after the last request, when the shard moves, the node shuts down or the roster changes. It does not run
    /// when the lease is lost. It may return up to 256 MiB for the next owner's [`load`](Self::load).
    /// [`Term::stopping`] has completed by then, and the shard's [tasks](Shard::spawn) have ended.
    ///
    /// # Errors
    /// The error is logged, and the shard is given up all the same.
    fn save(
        &self,
        shard: &Shard,
        state: Self::State,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, HandlerError>> + Send {
        let _ = (shard, state);
        async { Ok(None) }
    }
}

/// A shard for as long as this node owns it without a break.
#[derive(Debug, Clone)]
pub struct Shard {
    pub(crate) index: u32,
    pub(crate) count: u32,
    pub(crate) term: Term,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) handed_over_by: Option<u64>,
}

impl Shard {
    /// Its number in the group, from 0.
    #[must_use]
    pub const fn index(&self) -> u32 {
        self.index
    }

    /// The number of shards in the group. Keep it in your store, and fail the load if it differs.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Runs a task beside the shard's requests, such as a timer. The task is dropped before [`Service::save`], or when
    /// the state is dropped or the lease ends; after that, this does nothing. If it panics, the shard is loaded anew.
    ///
    /// A task reaches the state with [`Shards::ask_shard`](crate::Shards::ask_shard). It must not block its thread.
    /// Its requests queue with those of callers, and the shortest timeouts are refused first, so give them long ones.
    ///
    /// If the task drains an outbox, let the handler refuse new entries while many are pending. The outbox can
    /// otherwise grow without bound.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(Box::pin(task));
    }

    /// Drops the state and loads the shard anew, as a failed request does. Health shows the problem meanwhile.
    pub fn reload(&self, problem: impl Into<String>) {
        self.tasks.fail(problem.into());
    }

    /// The fencing token: higher than that of every earlier owner. Pass it to your store with each write.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.term.token()
    }

    /// The lease, for work of your own that must end with the ownership.
    ///
    /// End such work when [`Term::stopping`] completes, which is before [`Service::save`]. To let it finish first, wait
    /// for it in [`Service::wind_down`].
    #[must_use]
    pub const fn term(&self) -> &Term {
        &self.term
    }
}

/// The token of the term whose owner has handed the shard over, and so was alive at its end.
#[must_use]
pub const fn handed_over_by(shard: &Shard) -> Option<u64> {
    shard.handed_over_by
}
