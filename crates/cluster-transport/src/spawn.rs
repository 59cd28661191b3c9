//! Where a node's tasks run. The owner of the links' tasks joins them and decides where they run: in a simulated world
//! that is a place that can be stopped, slowed down and killed.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tracing::Instrument;

/// A task to run.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs the tasks of one node.
///
/// ```
/// use cluster_transport::{RuntimeSpawner, SpannedSpawner, Spawner, Task};
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicUsize, Ordering};
///
/// /// Counts the tasks that it hands to a runtime.
/// #[derive(Debug)]
/// struct Counting {
///     runtime: RuntimeSpawner,
///     begun: AtomicUsize,
/// }
///
/// impl Spawner for Counting {
///     fn spawn(&self, task: Task) {
///         self.begun.fetch_add(1, Ordering::Relaxed);
///         self.runtime.spawn(task);
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let counting = Arc::new(Counting { runtime: RuntimeSpawner::current(), begun: AtomicUsize::new(0) });
/// // Everything that the tasks log is marked as coming from node a.
/// let spawner = SpannedSpawner::new(counting.clone(), tracing::info_span!("node", name = "a"));
///
/// let (told, heard) = tokio::sync::oneshot::channel();
/// spawner.spawn(Box::pin(async move { told.send("done").expect("the receiver is alive") }));
/// assert_eq!((heard.await?, counting.begun.load(Ordering::Relaxed)), ("done", 1));
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
pub trait Spawner: Send + Sync + fmt::Debug {
    /// Runs a task to its end, unless the node ends first.
    fn spawn(&self, task: Task);
}

/// Runs tasks within a span, so that their log lines show which node they belong to: one process may run several nodes.
#[derive(Debug)]
pub struct SpannedSpawner {
    inner: Arc<dyn Spawner>,
    span: tracing::Span,
}

impl SpannedSpawner {
    /// Runs tasks on `inner`, within `span`.
    pub fn new(inner: Arc<dyn Spawner>, span: tracing::Span) -> Self {
        Self { inner, span }
    }
}

impl Spawner for SpannedSpawner {
    fn spawn(&self, task: Task) {
        self.inner.spawn(Box::pin(task.instrument(self.span.clone())));
    }
}

/// Runs tasks on a runtime whose owner may end it too early. Tasks that have not begun by then run on the home spawner
/// instead.
#[derive(Debug, Clone)]
pub struct FallbackSpawner {
    there: Arc<dyn Spawner>,
    home: Arc<dyn Spawner>,
}

impl FallbackSpawner {
    /// Spawns `there`, and falls back on `home`.
    pub const fn new(there: Arc<dyn Spawner>, home: Arc<dyn Spawner>) -> Self {
        Self { there, home }
    }
}

impl Spawner for FallbackSpawner {
    fn spawn(&self, task: Task) {
        self.there.spawn(Box::pin(Unstarted { task: Some(task), begun: false, home: Arc::clone(&self.home) }));
    }
}

struct Unstarted {
    task: Option<Task>,
    begun: bool,
    home: Arc<dyn Spawner>,
}

impl Future for Unstarted {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.begun = true;
        self.task.as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(cx))
    }
}

impl Drop for Unstarted {
    fn drop(&mut self) {
        if !self.begun
            && let Some(task) = self.task.take()
        {
            self.home.spawn(task);
        }
    }
}

/// Runs tasks on a tokio runtime.
#[derive(Debug, Clone)]
pub struct RuntimeSpawner(Handle);

impl RuntimeSpawner {
    /// A spawner for the current runtime.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self(Handle::current())
    }
}

impl Spawner for RuntimeSpawner {
    fn spawn(&self, task: Task) {
        // Dropping the handle is fine: the code that passes a task in tracks it.
        drop(self.0.spawn(task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[test]
    fn tasks_not_started_when_a_runtime_ends_run_on_the_home_runtime() {
        let build = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (there, home) = (build(), build());
        let spawner = |runtime: &tokio::runtime::Runtime| Arc::new(RuntimeSpawner(runtime.handle().clone()));
        let guest = FallbackSpawner::new(spawner(&there), spawner(&home));
        let run = || {
            let (told, heard) = oneshot::channel();
            guest.spawn(Box::pin(async move { told.send(std::thread::current().id()).unwrap() }));
            heard
        };
        // The other runtime is not driven yet, so it has begun nothing when it ends.
        let (early, here) = (run(), std::thread::current().id());
        drop(there);
        let late = run();
        assert_eq!(home.block_on(async { (early.await, late.await) }), (Ok(here), Ok(here)));
    }
}
