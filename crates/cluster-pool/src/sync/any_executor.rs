//! Lets a future that needs tokio's timers be polled by any executor.
//!
//! Public async functions of the pool and the manager wrap their bodies in [`anywhere`], because tokio's timers panic
//! outside a runtime.
//!
//! The future is still polled by the caller's executor and on its thread. Each poll only enters the spare runtime, so
//! that the timers and tasks which the future creates belong to that. The crate exports this module as `anywhere`, for
//! the other crates of the workspace.

use std::pin::Pin;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle, Runtime};

/// Started for the first caller outside tokio, and never stopped. No node's own runtime would do: callers outlive it.
/// It is `None` if it could not be built, and futures are then polled as they are.
static SPARE: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(1).thread_name("cluster-spare").enable_all().build().ok()
});

/// Runs a future within the caller's tokio runtime, or within a spare one if there is none. It takes the future pinned,
/// which spares a copy of it.
///
/// # Cancel safety
/// That of the future.
pub async fn anywhere<F: Future>(mut future: Pin<&mut F>) -> F::Output {
    // This is decided once, at the first poll, so the future must not move out of a tokio runtime afterwards.
    let spare = if Handle::try_current().is_ok() { None } else { SPARE.as_ref() };
    std::future::poll_fn(|cx| {
        let _entered = spare.map(Runtime::enter);
        future.as_mut().poll(cx)
    })
    .await
}
