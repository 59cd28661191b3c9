//! The timeout, the back-off and the checks that every call to a store shares.
//!
//! A store may be the user's own code. So a call that hangs, panics or returns too few rows becomes an ordinary error.

use std::cell::Cell;
use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use futures_util::FutureExt as _;
use tokio::time::timeout;

use super::StoreError;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

const BACKOFF: Doubling = Doubling::new(Duration::from_millis(8), Duration::from_millis(250));

tokio::task_local! {
    /// What a call was waiting for when its time ended. The call is dropped then, so it can return nothing.
    static CAUSE: Cell<Option<String>>;
}

/// The pause after this many failed calls in a row. The first failure has no pause, since it may be only a broken
/// connection.
pub(crate) fn pause_after(failures: u32) -> Duration {
    failures.checked_sub(2).map_or(Duration::ZERO, |doublings| BACKOFF.nth(doublings))
}

pub(crate) async fn bounded<T>(call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    bounded_by(TIMEOUT, call).await
}

pub(crate) async fn bounded_by<T>(limit: Duration, call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let bounded = async {
        // A panic in a user's store must not end the loop that calls it.
        let ended = timeout(limit, AssertUnwindSafe(call).catch_unwind()).await;
        // The call has been dropped by now, and so has left its cause.
        let silence = |_elapsed| {
            let cause = CAUSE.with(Cell::take).unwrap_or_else(|| "see its load, its locks and any standby".into());
            io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {limit:?}: {cause}"))
        };
        ended.map_err(silence)?.unwrap_or_else(|_panic| Err(io::Error::other("it panicked")))
    };
    CAUSE.scope(Cell::new(None), bounded).await
}

/// Runs a part of a store's call. If [`bounded_by`] ends the call meanwhile, its error has what `cause` returns then.
#[cfg(feature = "postgres")]
pub(super) async fn with_cause<T>(part: impl Future<Output = T>, cause: impl FnOnce() -> Option<String>) -> T {
    struct Guard<F: FnOnce() -> Option<String>>(Option<F>);

    impl<F: FnOnce() -> Option<String>> Drop for Guard<F> {
        fn drop(&mut self) {
            if let Some(cause) = self.0.take() {
                let _is_bounded = CAUSE.try_with(|slot| slot.set(cause()));
            }
        }
    }

    let mut guard = Guard(Some(cause));
    let outcome = part.await;
    guard.0.take();
    outcome
}

/// Whether a call has given up waiting, for a lock or for its answer. Such a failure says nothing of any row.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    // These are PostgreSQL's `lock_not_available` and `query_canceled`, and SQLite's `SQLITE_BUSY`.
    let code = StoreError::find(error).and_then(StoreError::code);
    error.kind() == io::ErrorKind::TimedOut || matches!(code, Some("55P03" | "57014" | "5"))
}

pub(crate) fn check_count<T>(rows: &[T], count: usize) -> io::Result<()> {
    if rows.len() == count { Ok(()) } else { Err(io::Error::other(format!("{} answers for {count}", rows.len()))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_may_take_five_seconds() {
        for (ms, fits) in [(4_999, true), (5_001, false)] {
            let call = futures_util::FutureExt::map(tokio::time::sleep(Duration::from_millis(ms)), Ok);
            assert_eq!(bounded(call).await.is_ok(), fits);
        }
    }
}
