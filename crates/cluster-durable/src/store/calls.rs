//! The timeout, the back-off and the checks that every call to a store shares.
//!
//! A store may be the user's own code. So a call that hangs, panics or returns too few rows becomes an ordinary error.

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cluster_manager::failure::backoff::Doubling;
use futures_util::FutureExt as _;
use tokio::time::timeout;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

const BACKOFF: Doubling = Doubling::new(Duration::from_millis(8), Duration::from_millis(250));

/// The pause after this many failed calls in a row. The first failure has no pause, since it may be only a broken
/// connection.
pub(crate) fn pause_after(failures: u32) -> Duration {
    failures.checked_sub(2).map_or(Duration::ZERO, |doublings| BACKOFF.nth(doublings))
}

pub(crate) async fn bounded<T>(call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    bounded_by(TIMEOUT, call).await
}

pub(crate) async fn bounded_by<T>(limit: Duration, call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silence = |_elapsed| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no answer within {limit:?}: see its load, its locks and any standby"),
        )
    };
    // A panic in a user's store must not end the loop that calls it.
    let ended = timeout(limit, AssertUnwindSafe(call).catch_unwind()).await.map_err(silence)?;
    ended.unwrap_or_else(|_panic| Err(io::Error::other("it panicked")))
}

pub(crate) fn check_count<T>(rows: &[T], count: usize) -> io::Result<()> {
    if rows.len() == count { Ok(()) } else { Err(io::Error::other(format!("{} answers for {count}", rows.len()))) }
}
