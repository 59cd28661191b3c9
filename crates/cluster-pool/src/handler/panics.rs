//! Contains a handler's panic, and times each of its polls.
//!
//! The router runs every handler through [`catch_panics`], because many handlers share the task of a lane, and a panic
//! must fail only its own message or request. This file only measures the polls; the caller decides what follows from a
//! long one. It reads tokio's clock, so that simulated runs repeat exactly.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

/// A handler that runs this long without yielding delays others by more than they expect of a network. The router
/// counts such a poll and warns of it, and the documentation of `RouterStats::blocked` names the value. The handler is
/// not ended.
pub(crate) const POLL_TIME_MAX: Duration = Duration::from_millis(100);

/// Runs a handler. If it panics, returns `Err` with the panic's message. State that it shares with others is the
/// handler's own responsibility: a lock that it held is poisoned, as usual. `note_held` is called with the time
/// that each poll has held its thread.
pub(crate) async fn catch_panics<T>(
    handler: impl Future<Output = T>,
    mut note_held: impl FnMut(Duration),
) -> Result<T, String> {
    let mut handler = std::pin::pin!(handler);
    std::future::poll_fn(|cx| {
        let began = Instant::now();
        let polled = catch_unwind(AssertUnwindSafe(|| handler.as_mut().poll(cx)));
        note_held(began.elapsed());
        match polled {
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(done)) => Poll::Ready(Ok(done)),
            Err(panic) => Poll::Ready(Err(message_of(&*panic))),
        }
    })
    .await
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no panic message".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    // Time is paused, because writing a backtrace, if one is requested, takes longer than a handler may hold its
    // thread.
    #[tokio::test(start_paused = true)]
    async fn a_panic_is_words_and_a_result_is_itself() {
        let never = |held| assert_eq!(held, Duration::ZERO);
        assert_eq!(catch_panics(async { 7 }, never).await, Ok(7));
        let number = 3;
        let panicked = catch_panics(
            async move {
                tokio::task::yield_now().await;
                assert!(number < 3, "{number} is too many");
            },
            never,
        );
        assert_eq!(panicked.await, Err("3 is too many".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_holds_its_thread_is_noticed() {
        let held = std::cell::RefCell::new(Vec::new());
        let works = async {
            for ms in [99, 100, 3_000] {
                // Simulates work of this length: only this task sees the time pass.
                tokio::time::advance(Duration::from_millis(ms)).await;
            }
        };
        assert_eq!(catch_panics(works, |for_so_long| held.borrow_mut().push(for_so_long.as_millis())).await, Ok(()));
        assert_eq!(*held.borrow(), [99, 100, 3_000, 0]);
    }
}
