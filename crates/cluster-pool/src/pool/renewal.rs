//! Hot reloading of credentials: a task polls their source, such as files, and takes new certificates and revocations
//! into use.
//!
//! It passes them to a [`CredentialsUser`], such as the pool. If the source is damaged, the previous ones stay in use.
//! Links whose certificates are no longer valid are replaced by `tasks/certificates.rs`.
//!
//! Whoever starts a node or a client keeps the [`Renewal`], and dropping that ends the task. A fault must never lift a
//! revocation or replace working credentials.
//!
//! Revocations are names, fingerprints, and *lists* that an authority has signed. A list is *verified* once its
//! signature has been checked against the trusted authorities, and revokes more from then on.

use std::sync::Arc;
use std::time::Duration;

use cluster_identity::internal::{CredentialsInternals, RevocationsInternals, date, display_chain};
use cluster_identity::{Credentials, CredentialsSource, PkiError, ReloadError, Revocations, Validity};
use cluster_transport::Spawner;
use cluster_types::internal::sync::Mutex;
use cluster_types::{Blame, Blamed};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The interval between checks: a renewed certificate is in use within a minute.
const PERIOD: Duration = Duration::from_secs(30);
/// The shortest interval, for certificates that last about a minute.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The source may be read while one of its three files is being replaced. A fault is therefore checked again after this
/// time.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A fault is reported only after this many checks in a row have failed.
const FAILURES_TO_REPORT: u32 = 3;

/// The state of renewal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RenewalStatus {
    /// How often new credentials were taken into use.
    pub renewed: u64,
    /// How many checks found something unusable, not counting faults that disappeared within seconds.
    pub failures: u64,
    /// The current fault, if any. The previous credentials are in use.
    pub last_error: Option<String>,
}

/// Why credentials were not renewed. The previous ones are in use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the credentials were not renewed, the previous ones stay in use: {reason}")]
pub struct RenewalError {
    /// What is wrong, and what to do.
    pub reason: String,
}

impl Blamed for RenewalError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

/// A caller that waits for an immediate check.
type CheckRequest = oneshot::Sender<Result<bool, RenewalError>>;

/// Callers that may be queued at once.
const REQUESTS_MAX: usize = 8;

/// Uses the credentials and revocations that a source provides.
pub trait CredentialsUser: Send + Sync {
    /// Presents these credentials from now on, and trusts their authorities.
    ///
    /// # Errors
    /// They cannot be used: the previous ones stay in use.
    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError>;

    /// Replaces the revocations that the source provided before.
    fn revoke(&self, revoked: Revocations);
}

/// Checks a source periodically until dropped.
#[derive(Debug)]
pub struct Renewal {
    status: Arc<Mutex<RenewalStatus>>,
    requests: mpsc::Sender<CheckRequest>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Renewal {
    /// Starts with the credentials and revocations that are already in use. `unix_s` returns the current time, in
    /// seconds since 1970.
    pub fn start(
        source: Arc<dyn CredentialsSource>,
        (credentials, mut revocations): (Credentials, Revocations),
        spawner: &dyn Spawner,
        unix_s: impl Fn() -> u64 + Send + Sync + 'static,
        user: Arc<dyn CredentialsUser>,
    ) -> Self {
        // Marks the lists that these credentials verify. The first check reports a list that cannot be verified.
        let _ = revocations.succeed(&Revocations::none(), &credentials);
        let (status, (requests, requests_rx)) = (Arc::<Mutex<RenewalStatus>>::default(), mpsc::channel(REQUESTS_MAX));
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let watch = Watch { source, credentials, revocations, status: Arc::clone(&status), requests_rx, user };
        let until = stop.clone();
        spawner.spawn(Box::pin(tasks.track_future(async move {
            until.run_until_cancelled(watch.run(unix_s)).await;
        })));
        Self { status, requests, stop, tasks }
    }

    /// The state of renewal.
    #[must_use]
    pub fn status(&self) -> RenewalStatus {
        self.status.lock().clone()
    }

    /// Checks the source now instead of at the next interval. Returns whether there was something new, which is then in
    /// use.
    ///
    /// # Errors
    /// The source provides nothing usable.
    ///
    /// # Cancel safety
    /// Safe. A check that was requested is made even if this future is dropped.
    pub async fn look_now(&self) -> Result<bool, RenewalError> {
        let (request, answer) = oneshot::channel();
        let ended = || RenewalError { reason: "this process is shutting down".into() };
        self.requests.send(request).await.map_err(|_ended| ended())?;
        answer.await.map_err(|_ended| ended())?
    }

    /// Tells the task to end.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until the task has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// The state of the task.
struct Watch {
    source: Arc<dyn CredentialsSource>,
    /// The credentials in use.
    credentials: Credentials,
    revocations: Revocations,
    status: Arc<Mutex<RenewalStatus>>,
    requests_rx: mpsc::Receiver<CheckRequest>,
    user: Arc<dyn CredentialsUser>,
}

impl Watch {
    async fn run(mut self, unix_s: impl Fn() -> u64) {
        // The number of failed checks in a row.
        let mut failures = 0;
        let mut last_warning = None;
        loop {
            let warning = self.credentials.authority_warning(unix_s());
            if let Some(warning) = warning.as_ref().filter(|_| warning != last_warning) {
                tracing::warn!("{warning}");
            }
            last_warning = warning;
            let wait = match failures {
                1..FAILURES_TO_REPORT => RETRY_AFTER,
                _ => period(self.credentials.validity()),
            };
            let request = tokio::select! {
                biased;
                request = self.requests_rx.recv() => request,
                () = tokio::time::sleep(wait) => None,
            };
            let checked = self.check(unix_s()).await;
            if let Some(request) = request {
                // The caller may have gone away.
                let _ = request.send(checked.clone().map_err(|reason| RenewalError { reason }));
            }
            match checked {
                Ok(_) => {
                    failures = 0;
                    self.status.lock().last_error = None;
                }
                Err(reason) => {
                    failures = (failures + 1).min(FAILURES_TO_REPORT);
                    if failures == FAILURES_TO_REPORT {
                        self.note_failure(reason);
                    }
                }
            }
        }
    }

    /// Returns whether there was something new. Both are updated independently: a damaged certificate must not keep a
    /// revoked peer in, nor bad revocations an old certificate in use.
    async fn check(&mut self, unix_s: u64) -> Result<bool, String> {
        let (revoked, renewed) = (self.revoke().await, self.renew(unix_s).await);
        // A new list may have come together with its authority.
        let revoked = if revoked.is_err() && renewed == Ok(true) { self.revoke().await } else { revoked };
        match (revoked, renewed) {
            (Ok(revoked), Ok(renewed)) => Ok(revoked || renewed),
            (Err(one), Err(other)) => Err(format!("{one}; {other}")),
            (Err(reason), Ok(_)) | (Ok(_), Err(reason)) => Err(reason),
        }
    }

    /// Reads the revocations, and returns whether they have changed.
    async fn revoke(&mut self) -> Result<bool, String> {
        let (mut read, fault) = match self.source.revocations().await {
            Ok(read) => (read, None),
            Err(error) => match &error {
                // Some files could be read, and `read` has what those revoke.
                PkiError::PartlyRead { read, .. } => (Revocations::clone(read), Some(display_chain(&error))),
                _ => return Err(display_chain(&error)),
            },
        };
        // `succeed` verifies the lists in `read`. If one fails, it returns why, and adds to `read` the verified lists
        // in use that have no valid replacement. So `read` is safe to use even after an error.
        let verified = read.succeed(&self.revocations, &self.credentials).map_err(|e| display_chain(&e));
        // A file that cannot be read must not lift what it has revoked before, so `keep` adds all that is revoked now.
        if fault.is_some() {
            read.keep(&self.revocations);
        }
        // The same lists count as new if they have been verified differently, such as after a change of authorities.
        let is_news = read != self.revocations || !read.is_verified_as(&self.revocations);
        if is_news {
            self.user.revoke(read.clone());
        }
        self.revocations = read;
        match (fault, verified) {
            (None, verified) => verified.map(|()| is_news),
            (Some(fault), Ok(())) => Err(format!("{fault}; what the other files revoke is in effect")),
            (Some(fault), Err(other)) => Err(format!("{fault}; {other}")),
        }
    }

    /// Reads the credentials, and returns whether they have changed.
    async fn renew(&mut self, unix_s: u64) -> Result<bool, String> {
        let read = self.source.credentials(unix_s).await.map_err(|e| display_chain(&e))?;
        if read.is_same_as(&self.credentials) {
            return Ok(false);
        }
        self.user.reload(&read).map_err(|e| e.to_string())?;
        tracing::info!(until = %date(read.validity().until_unix_s), "a new certificate is in use");
        self.status.lock().renewed += 1;
        self.credentials = read;
        Ok(true)
    }

    /// Counts a failure, and logs it if its reason is new.
    fn note_failure(&self, reason: String) {
        let mut status = self.status.lock();
        status.failures += 1;
        if status.last_error.as_ref() != Some(&reason) {
            tracing::error!(%reason, "the credentials cannot be renewed: the previous ones stay in use");
            status.last_error = Some(reason);
        }
    }
}

/// The interval between checks. It is at most a twelfth of a certificate's lifetime, so that one which is renewed in
/// the last tenth is replaced in time. The divisor is 24 because a short-lived certificate's span is two lifetimes:
/// clocks differ, so it is also valid for one before its issue. [`PERIOD_MIN`] takes precedence.
fn period(validity: Validity) -> Duration {
    (validity.span() / 24).clamp(PERIOD_MIN, PERIOD)
}

#[cfg(test)]
mod tests;
