//! Waits that panic after a timeout. A wait for a state calls `look` at once and again after each `interval`, until it
//! returns `Ok`. Its error says what is missing, and the panic shows the last one.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Turns a condition into the result of a look.
pub fn ensure<E>(holds: bool, missing: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(missing) }
}

/// Blocks the thread until `look` succeeds. A look that hangs is not interrupted.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "other processes live in real time")]
pub fn until_blocking<T, E: Display>(
    timeout: Duration,
    interval: Duration,
    mut look: impl FnMut() -> Result<T, E>,
) -> T {
    let began = Instant::now();
    loop {
        match look() {
            Ok(found) => return found,
            Err(missing) => assert!(began.elapsed() < timeout, "not within {timeout:?}: {missing}"),
        }
        std::thread::sleep(interval);
    }
}

/// Waits on tokio's clock until `look` succeeds. The timeout also ends a look that hangs.
#[cfg(feature = "tokio")]
pub async fn until<T, E: Display>(
    timeout: Duration,
    interval: Duration,
    mut look: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let mut last = "the first look has not ended".to_owned();
    let looking = async {
        loop {
            match look().await {
                Ok(found) => return found,
                Err(missing) => last = missing.to_string(),
            }
            tokio::time::sleep(interval).await;
        }
    };
    tokio::time::timeout(timeout, looking).await.unwrap_or_else(|_| panic!("not within {timeout:?}: {last}"))
}

/// Waits on tokio's clock for a future, which `what` names in the panic.
#[cfg(feature = "tokio")]
pub async fn bounded<T>(timeout: Duration, what: impl Display, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(timeout, future).await.unwrap_or_else(|_| panic!("not within {timeout:?}: {what}"))
}
