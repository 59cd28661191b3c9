//! Checks a source of credentials periodically, and takes new ones into use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_types::{Blame, Blamed};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::CredentialsSource;
use crate::identity::{Credentials, ReloadError, Revocations, Validity, date, in_words};
use crate::spawn::Spawner;

/// The interval between checks: a renewed certificate is in use within a minute.
const PERIOD: Duration = Duration::from_secs(30);
/// The shortest interval, for certificates that last about a minute.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The source may be read while one of its three files is being replaced. A fault is therefore checked again after this
/// time, and reported only after this many checks in a row.
const AGAIN: Duration = Duration::from_secs(1);
const DOUBTS: u32 = 3;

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
type Ask = oneshot::Sender<Result<bool, RenewalError>>;

/// Callers that may be queued at once.
const ASKS_MAX: usize = 8;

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
    asks: mpsc::Sender<Ask>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.stop();
    }
}

fn lock(status: &Mutex<RenewalStatus>) -> MutexGuard<'_, RenewalStatus> {
    status.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Renewal {
    /// Starts with the credentials and revocations that are already in use. `unix_s` returns the current time, in
    /// seconds since 1970.
    pub fn start(
        source: Arc<dyn CredentialsSource>,
        (credentials, revocations): (Credentials, Revocations),
        spawner: &dyn Spawner,
        unix_s: impl Fn() -> u64 + Send + Sync + 'static,
        user: Arc<dyn CredentialsUser>,
    ) -> Self {
        let (status, (asks, asked)) = (Arc::<Mutex<RenewalStatus>>::default(), mpsc::channel(ASKS_MAX));
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let watch = Watch { source, credentials, revocations, status: Arc::clone(&status), asked, user };
        let until = stop.clone();
        spawner.spawn(Box::pin(tasks.track_future(async move {
            until.run_until_cancelled(watch.run(unix_s)).await;
        })));
        Self { status, asks, stop, tasks }
    }

    /// The state of renewal.
    #[must_use]
    pub fn status(&self) -> RenewalStatus {
        lock(&self.status).clone()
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
        let (ask, answer) = oneshot::channel();
        let ended = || RenewalError { reason: "this process is shutting down".into() };
        self.asks.send(ask).await.map_err(|_ended| ended())?;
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

struct Watch {
    source: Arc<dyn CredentialsSource>,
    /// The credentials in use.
    credentials: Credentials,
    revocations: Revocations,
    status: Arc<Mutex<RenewalStatus>>,
    asked: mpsc::Receiver<Ask>,
    user: Arc<dyn CredentialsUser>,
}

impl Watch {
    async fn run(mut self, unix_s: impl Fn() -> u64) {
        // The number of failed checks in a row.
        let mut doubts = 0;
        loop {
            let wait = match doubts {
                1..DOUBTS => AGAIN,
                _ => period(self.credentials.validity()),
            };
            let ask = tokio::select! {
                biased;
                ask = self.asked.recv() => ask,
                () = tokio::time::sleep(wait) => None,
            };
            let looked = self.look(unix_s()).await;
            if let Some(ask) = ask {
                // The caller may have gone away.
                let _ = ask.send(looked.clone().map_err(|reason| RenewalError { reason }));
            }
            match looked {
                Ok(_) => {
                    doubts = 0;
                    lock(&self.status).last_error = None;
                }
                Err(reason) => {
                    doubts = (doubts + 1).min(DOUBTS);
                    if doubts == DOUBTS {
                        self.note_failure(reason);
                    }
                }
            }
        }
    }

    /// Returns whether there was something new. Both are updated independently: a damaged certificate must not keep a
    /// revoked peer in, nor bad revocations an old certificate in use.
    async fn look(&mut self, unix_s: u64) -> Result<bool, String> {
        match (self.revoke().await, self.renew(unix_s).await) {
            (Ok(revoked), Ok(renewed)) => Ok(revoked || renewed),
            (Err(one), Err(other)) => Err(format!("{one}; {other}")),
            (Err(reason), Ok(_)) | (Ok(_), Err(reason)) => Err(reason),
        }
    }

    async fn revoke(&mut self) -> Result<bool, String> {
        let read = self.source.revocations().await.map_err(|e| in_words(&e))?;
        let is_news = read != self.revocations;
        if is_news {
            self.user.revoke(read.clone());
            self.revocations = read;
        }
        Ok(is_news)
    }

    async fn renew(&mut self, unix_s: u64) -> Result<bool, String> {
        let read = self.source.credentials(unix_s).await.map_err(|e| in_words(&e))?;
        if read.is_same_as(&self.credentials) {
            return Ok(false);
        }
        self.user.reload(&read).map_err(|e| e.to_string())?;
        tracing::info!(until = %date(read.validity().until_unix_s), "a new certificate is in use");
        lock(&self.status).renewed += 1;
        self.credentials = read;
        Ok(true)
    }

    /// Counts a failure, and logs it if its reason is new.
    fn note_failure(&self, reason: String) {
        let mut status = lock(&self.status);
        status.failures += 1;
        if status.last_error.as_ref() != Some(&reason) {
            tracing::error!(%reason, "the credentials cannot be renewed: the previous ones stay in use");
            status.last_error = Some(reason);
        }
    }
}

/// Short enough that a certificate renewed in the last tenth of its life is in use in time.
fn period(validity: Validity) -> Duration {
    (validity.span() / 24).clamp(PERIOD_MIN, PERIOD)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tokio::time::Instant;

    use super::*;
    use crate::identity::{Authority, CredentialFiles, Naming, Pki, Role};
    use crate::spawn::RuntimeSpawner;

    const NOW: u64 = 1_795_000_000;

    /// Records what was taken into use.
    #[derive(Default)]
    struct Taken {
        credentials: Mutex<usize>,
        revoked: Mutex<Vec<Revocations>>,
    }

    impl CredentialsUser for Taken {
        fn reload(&self, _credentials: &Credentials) -> Result<(), ReloadError> {
            *self.credentials.lock().unwrap() += 1;
            Ok(())
        }

        fn revoke(&self, revoked: Revocations) {
            self.revoked.lock().unwrap().push(revoked);
        }
    }

    /// A certificate of `a` in files that are replaced by others, and a record of what is taken into use.
    struct Site {
        dir: tempfile::TempDir,
        renewal: Renewal,
        taken: Arc<Taken>,
        began: Instant,
    }

    const FILES: [&str; 3] = ["a.crt", "a.key", "ca.crt"];

    /// Issues another key and certificate for `a`, by the same authority, and returns the files.
    fn issued(from: &Path) -> [Vec<u8>; 3] {
        let pki = Pki::new(from);
        let _ = std::fs::remove_file(from.join("a.key"));
        pki.issue(Role::Node("a".parse().unwrap()), NOW).unwrap();
        FILES.map(|file| std::fs::read(from.join(file)).unwrap())
    }

    impl Site {
        async fn start() -> Self {
            let dir = tempfile::tempdir().unwrap();
            Pki::new(dir.path().join("pki")).init("prod".parse().unwrap(), NOW).unwrap();
            let site = dir.path().to_owned();
            for (file, bytes) in FILES.iter().zip(issued(&site.join("pki"))) {
                std::fs::write(site.join(file), bytes).unwrap();
            }
            let [certificate, key, authorities] = FILES.map(|file| site.join(file));
            let files = CredentialFiles::new(certificate, key, authorities, Naming::uris());
            std::fs::write(site.join("revoked"), "").unwrap();
            let files = files.with_revoked(site.join("revoked"));
            let first = (files.credentials(NOW).await.unwrap(), files.revocations().await.unwrap());
            let taken = Arc::<Taken>::default();
            let user = Arc::clone(&taken) as _;
            let renewal = Renewal::start(Arc::new(files), first, &RuntimeSpawner::current(), || NOW, user);
            Self { dir, renewal, taken, began: Instant::now() }
        }

        fn write(&self, file: &str, bytes: &[u8]) {
            std::fs::write(self.dir.path().join(file), bytes).unwrap();
        }

        fn taken(&self) -> usize {
            *self.taken.credentials.lock().unwrap()
        }

        /// Runs the clock until a time after the start, and a little longer for what happens then.
        async fn at(&self, seconds: u64) {
            tokio::time::sleep_until(self.began + Duration::from_millis(seconds * 1_000 + 100)).await;
        }
    }

    /// While three files are replaced one by one, they do not match. The next check, a second later, finds them
    /// complete.
    #[tokio::test(start_paused = true)]
    async fn files_that_are_replaced_one_by_one_are_no_fault() {
        let site = Site::start().await;
        let [certificate, key, _] = issued(&site.dir.path().join("pki"));
        site.write("a.crt", &certificate);
        site.at(30).await;
        assert_eq!((site.taken(), site.renewal.status()), (0, RenewalStatus::default()));
        site.write("a.key", &key);
        site.at(31).await;
        assert_eq!(site.taken(), 1);
        assert_eq!(site.renewal.status(), RenewalStatus { renewed: 1, ..RenewalStatus::default() });
        // Unchanged credentials are not taken into use again.
        site.at(120).await;
        assert_eq!(site.taken(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_persistent_renewal_error_is_reported_once_and_cleared_when_fixed() {
        let site = Site::start().await;
        let key = std::fs::read(site.dir.path().join("a.key")).unwrap();
        site.write("a.key", b"");
        site.at(31).await;
        assert_eq!(site.renewal.status().last_error, None);
        site.at(32).await;
        let status = site.renewal.status();
        assert!(
            status.last_error.is_some_and(|why| why.contains("a.key cannot be used") && why.contains("it is empty"))
        );
        site.at(95).await;
        assert_eq!((site.renewal.status().failures, site.taken()), (3, 0));
        let told = site.renewal.look_now().await.unwrap_err().to_string();
        assert!(told.contains("the previous ones stay in use") && told.contains("it is empty"), "{told}");
        site.write("a.key", &key);
        assert_eq!(site.renewal.look_now().await, Ok(false));
        assert_eq!(site.renewal.status().last_error, None);
    }

    /// A fault in credentials does not block revocations, nor the other way round.
    #[tokio::test(start_paused = true)]
    async fn revocations_and_certificates_are_taken_each_for_itself() {
        let site = Site::start().await;
        let [certificate, key, _] = issued(&site.dir.path().join("pki"));
        site.write("a.crt", &certificate);
        site.write("revoked", b"b\n");
        let told = site.renewal.look_now().await.unwrap_err().to_string();
        assert!(told.contains("the key does not match"), "{told}");
        assert_eq!(*site.taken.revoked.lock().unwrap(), ["b".parse::<Revocations>().unwrap()]);

        site.write("a.key", &key);
        site.write("revoked", b"no name\n");
        let told = site.renewal.look_now().await.unwrap_err().to_string();
        assert!(told.contains("line 1"), "{told}");
        assert_eq!((site.taken(), site.taken.revoked.lock().unwrap().len()), (1, 1));
        // A missing file does not clear the revocations.
        std::fs::remove_file(site.dir.path().join("revoked")).unwrap();
        assert!(site.renewal.look_now().await.is_err());
        assert_eq!(site.taken.revoked.lock().unwrap().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn it_ends_when_it_is_dropped() {
        let site = Site::start().await;
        let (weak, tasks) = (Arc::downgrade(&site.taken), site.renewal.tasks.clone());
        drop(site);
        tasks.close();
        tasks.wait().await;
        assert!(weak.upgrade().is_none());
    }

    #[test]
    fn short_lives_are_looked_at_more_often() {
        let authority = Authority::generate("prod".parse().unwrap(), NOW).unwrap();
        let looks = [10, 60, 360, 86_400].map(|seconds| {
            let validity = Validity::lasting(NOW, Duration::from_secs(seconds));
            let credentials: Credentials = authority.issue(&"a".parse().unwrap(), validity).unwrap();
            period(credentials.validity()).as_millis()
        });
        assert_eq!(looks, [1_000, 5_000, 30_000, 30_000]);
    }
}
