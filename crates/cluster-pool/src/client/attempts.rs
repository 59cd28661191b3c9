//! The retry loop of one call.
//!
//! Each attempt prefers a host that the call has not tried. Another follows, after an exponential back-off, if the
//! failure allows a repeat, and neither `max_retries`, the deadline nor the retry budget is used up.
//!
//! `ConnectionManager::execute_with_retry` makes one [`Attempts`] for each call. An operation that may have had an
//! effect is repeated only with [`Retry::Always`]. A failure to connect has had none, so it is retried with either
//! setting, and costs nothing from the budget. `execute_stream` uses the same rules for an operation that may outlast
//! the deadline, and a streaming call takes the steps itself, with `connect_after`.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_failure::Backoff;
use cluster_types::Instant;

use super::connection::ManagedConnection;
use super::driver::sleep_until_some;
use super::error::{ClientError, RetryError};
use super::health::CallOutcome;
use super::need::Need;
use super::retry::{MaybeUnsent, Retry};
use super::table::HostId;
use super::{Handle, Inner};
use crate::peer::Fate;
use crate::sync::deadline::{after, is_due};

/// The list of tried hosts starts again at this length, which bounds the memory of a call that is retried without end.
const TRIED_MAX: usize = 64;

/// The state of one call between its attempts.
pub(crate) struct Attempts<'a> {
    /// The handle on which the call was made, for its options.
    handle: Cow<'a, Handle>,
    retry: Retry,
    need: Need,
    max_retries: u32,
    deadline: Option<tokio::time::Instant>,
    /// The call's number, which seeds the jitter of its delays.
    number: u64,
    /// Made at the first failure, because most calls have none.
    delays: Option<Backoff>,
    /// The attempts begun so far.
    count: u32,
    /// Whether an attempt that has ended may have had an effect.
    earlier: Fate,
    /// The host of each operation that has failed, with repeats. The table prefers the hosts that occur least often.
    tried: Vec<HostId>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(handle: Cow<'a, Handle>, retry: Retry, need: Need) -> Self {
        let client = &*handle.inner;
        let number = client.account.lock().begin_call();
        let (max_retries, deadline) = (client.config.max_retries, handle.deadline());
        Self {
            handle,
            retry,
            need,
            max_retries,
            deadline,
            number,
            delays: None,
            count: 0,
            earlier: Fate::NotSent,
            tried: Vec::new(),
        }
    }

    /// Lets no attempt begin after this time either.
    pub(super) fn until(self, ends: Option<tokio::time::Instant>) -> Self {
        Self { deadline: self.deadline.into_iter().chain(ends).min(), ..self }
    }

    /// The connection for the first attempt, or for the one after that which has `failed`. It waits up to `timeout`
    /// for that, however many dials fail meanwhile.
    pub(crate) async fn connect_after<E: MaybeUnsent>(
        &mut self,
        failed: Option<(ManagedConnection, E)>,
        timeout: Duration,
    ) -> Result<ManagedConnection, RetryError<E>> {
        let retry_at = failed.map(|(connection, source)| self.handle_failure(connection.host, source)).transpose()?;
        if let Some(retry_at) = retry_at {
            self.wait_for_retry(retry_at).await;
        }
        let ends = after(tokio::time::Instant::now(), timeout);
        self.connect(Some(self.deadline.map_or(ends, |deadline| deadline.min(ends)))).await
    }

    /// Whether an attempt before the present one may have had an effect.
    pub(crate) const fn earlier(&self) -> Fate {
        self.earlier
    }

    /// The attempt has been given up because [its host has departed](Self::until_host_departs), and the next begins now.
    pub(crate) fn note_departure(&mut self) {
        self.earlier = Fate::MaybeDelivered;
        self.handle.inner.account.lock().metrics.retries += 1;
    }

    pub(crate) fn count_failure(&self) {
        self.handle.inner.account.lock().metrics.failed += 1;
    }

    pub(super) async fn run<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
        &mut self,
        mut operation: impl FnMut(Arc<ManagedConnection>) -> D,
    ) -> Result<T, RetryError<E>> {
        loop {
            let connection = self.connect(self.deadline).await?;
            match self.attempt(connection, &mut operation).await? {
                ControlFlow::Break(done) => return Ok(done),
                ControlFlow::Continue(retry_at) => self.wait_for_retry(retry_at).await,
            }
        }
    }

    /// Like [`run`](Self::run), but an attempt is neither tracked nor cancelled here.
    pub(super) async fn run_stream<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
        &mut self,
        may_retry: bool,
        mut operation: impl FnMut(ManagedConnection) -> D,
    ) -> Result<T, RetryError<E>> {
        if !may_retry {
            self.max_retries = 0;
        }
        loop {
            let connection = self.connect(self.deadline).await?;
            let host = connection.host;
            let retry_at = match operation(connection).await {
                Ok(done) => return Ok(done),
                Err(source) => self.handle_failure(host, source)?,
            };
            self.wait_for_retry(retry_at).await;
        }
    }

    /// Begins attempts until one has a connection, or the `deadline` has passed.
    async fn connect<E>(&mut self, deadline: Option<tokio::time::Instant>) -> Result<ManagedConnection, RetryError<E>> {
        let earlier = self.earlier;
        self.handle.check_has_time().map_err(|source| RetryError::NoConnection { attempts: 1, earlier, source })?;
        loop {
            self.count = self.count.saturating_add(1);
            let (attempts, preferred) = (self.count, self.handle.options.preferred.as_ref());
            let retry_at = match self.handle.inner.connect(preferred, &self.tried, self.need, deadline).await {
                Ok(connection) => return Ok(connection),
                Err(source @ ClientError::Closed) => {
                    return Err(RetryError::NoConnection { attempts, earlier, source });
                }
                // If the deadline was the cause, no time is left.
                Err(source) => {
                    let retry_at = self.next_retry().filter(|at| deadline.is_none_or(|deadline| *at < deadline));
                    retry_at.ok_or(RetryError::NoConnection { attempts, earlier, source })?
                }
            };
            self.wait_for_retry(retry_at).await;
        }
    }

    async fn wait_for_retry(&self, retry_at: tokio::time::Instant) {
        // Closing the client cuts the delay short, and the next `connect` then fails with `Closed`.
        self.handle.inner.driver.closed.run_until_cancelled(tokio::time::sleep_until(retry_at)).await;
        self.handle.inner.account.lock().metrics.retries += 1;
    }

    /// Runs the operation once. Breaks with its result, or continues with the time of the next attempt.
    async fn attempt<T, E: MaybeUnsent, D: Future<Output = Result<T, E>>>(
        &mut self,
        connection: ManagedConnection,
        operation: &mut impl FnMut(Arc<ManagedConnection>) -> D,
    ) -> Result<ControlFlow<T, tokio::time::Instant>, RetryError<E>> {
        let attempts = self.count;
        let host = connection.host;
        let connection = Arc::new(connection);
        // The host is judged once, by the whole operation. Returning without `finish` reports it as abandoned.
        let tracked = connection.begin_operation(self.deadline);
        let result = tokio::select! {
            biased;
            result = operation(Arc::clone(&connection)) => result,
            () = sleep_until_some(self.deadline) => return Err(RetryError::Deadline { attempts }),
            // The retry is paid for already, and has no delay. The host need not be added to `tried`, because the table
            // ranks it as departed, or avoids it.
            () = self.until_host_departs(&connection) => {
                self.earlier = Fate::MaybeDelivered;
                return Ok(ControlFlow::Continue(tokio::time::Instant::now()));
            }
        };
        let source = match result {
            Ok(done) => {
                tracked.finish(CallOutcome::Succeeded);
                return Ok(ControlFlow::Break(done));
            }
            Err(source) => source,
        };
        let is_unserved = source.has_no_handler() || source.is_unreadable();
        if is_unserved {
            connection.note_unserved(self.need.channel());
        }
        let is_hosts_fault = !source.is_callers_fault() && !is_unserved;
        tracked.finish(if is_hosts_fault { CallOutcome::Failed } else { CallOutcome::Inconclusive });
        self.handle_failure(host, source).map(ControlFlow::Continue)
    }

    /// Notes that the operation has failed on this host. Returns the time of the next attempt, or the call's error.
    fn handle_failure<E: MaybeUnsent>(
        &mut self,
        host: HostId,
        source: E,
    ) -> Result<tokio::time::Instant, RetryError<E>> {
        if self.tried.len() == TRIED_MAX {
            self.tried.clear();
        }
        self.tried.push(host);
        let may_repeat = !source.is_callers_fault() && (self.retry == Retry::Always || source.is_unsent());
        // The budget is asked last, so that it pays only for a retry that is made. An attempt that found no handler was no
        // load, and during an upgrade most first attempts may end so.
        let retry_at = self.next_retry().filter(|_| may_repeat && (source.has_no_handler() || self.try_spend()));
        let earlier = self.earlier;
        if !source.is_unsent() {
            self.earlier = Fate::MaybeDelivered;
        }
        retry_at.ok_or(RetryError::Operation { attempts: self.count, earlier, source })
    }

    /// Returns when the attempt is to be given up for one on another host, because the process at its host has exited
    /// or left the followed members. That process may still be serving, so if the attempt cannot be repeated, this
    /// never returns.
    pub(crate) fn until_host_departs(&self, connection: &ManagedConnection) -> impl Future<Output = ()> + Send + use<> {
        let is_following = self.handle.inner.is_following.load(Ordering::Relaxed);
        // A host that had departed before it was chosen was the last resort, so only its exit ends the attempt.
        let member = (is_following && !connection.had_departed).then_some(connection.host);
        let may_depart = || member.is_some() || connection.wants_lifeline();
        let watched = (self.retry == Retry::Always && self.has_retry() && may_depart())
            .then(|| (Arc::clone(&self.handle.inner), connection.link().clone(), self.deadline));
        async move {
            if let Some((client, link, deadline)) = watched {
                client.driver.departure(&link, member).await;
                // A streaming call outlasts the client's deadline, but no further attempt may begin then.
                if !deadline.is_some_and(is_due) && client.account.lock().try_spend(client.driver.now()) {
                    return;
                }
            }
            std::future::pending().await
        }
    }

    const fn has_retry(&self) -> bool {
        self.count <= self.max_retries
    }

    /// When the next attempt may begin, or `None` if there is no retry or no time left.
    fn next_retry(&mut self) -> Option<tokio::time::Instant> {
        let Inner { config, seed, .. } = &*self.handle.inner;
        let delays = self.delays.get_or_insert_with(|| config.delays(seed.derive("retries", self.number)));
        // `note_failure` returns the next delay, and doubles the one after it. Only that result is used, so the time
        // given to it does not matter.
        let at = tokio::time::Instant::now() + delays.note_failure(Instant::ORIGIN);
        (self.has_retry() && self.deadline.is_none_or(|deadline| at < deadline)).then_some(at)
    }

    /// Pays for a retry from the client's budget, if that allows one.
    fn try_spend(&self) -> bool {
        self.handle.inner.account.lock().try_spend(self.handle.inner.driver.now())
    }
}
