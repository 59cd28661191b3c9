//! Turns panics into findings. tokio reports a task's panic only to the code that awaits the task, and most tasks are
//! not awaited.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use cluster_types::internal::sync::Mutex;

const NO_SOCKETS: &str =
    " (a simulated world has no real sockets: members use their cluster, and clients use `SimClient::connect`)";

/// Polls a future and turns a panic into text.
pub(crate) fn poll_catching<T>(
    future: Pin<&mut (dyn Future<Output = T> + Send)>,
    cx: &mut Context<'_>,
) -> Result<Poll<T>, String> {
    catching(|| future.poll(cx))
}

/// Calls a function and turns a panic into text.
pub(crate) fn catching<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|panic| words(&*panic))
}

pub(crate) fn words(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let text = text.unwrap_or("without words");
    // The message that tokio panics with if a runtime has no I/O.
    let hint = if text.contains("IO is disabled") { NO_SOCKETS } else { "" };
    format!("it panicked: {text}{hint}")
}

/// Everything that went wrong in a world, as text, in the order in which it was noticed. Clones share one list.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProblemLog(Arc<Mutex<Vec<String>>>);

impl ProblemLog {
    pub(crate) fn add(&self, what: String) {
        self.0.lock().push(what);
    }

    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}
