//! Where openraft's tasks run. Openraft spawns them through a static function that does not say for which node, so each
//! task carries that information with it. On a real machine, the tasks run on the application's runtime. In a simulated
//! world they belong to the node's process, and stop, resume and die with it.

use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::pool::Spawner;
use futures_util::FutureExt;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime};
use rand_core::{Rng, TryRng};
use tokio::sync::oneshot;

use crate::watch::InOrder;

tokio::task_local! {
    static PLACE: Place;
}

/// Where a node's tasks run, and the source of their random numbers.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    spawner: Arc<dyn Spawner>,
    draws: Arc<AtomicU64>,
}

impl Place {
    /// The place where the node's handlers run. The random numbers depend only on the node's name and its life.
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let seed = cluster.node().as_str().bytes().fold(cluster.life().get(), |seed, byte| mix(seed ^ u64::from(byte)));
        Self { spawner: cluster.spawner(), draws: Arc::new(AtomicU64::new(seed)) }
    }

    pub(crate) async fn run<F: Future>(self, future: F) -> F::Output {
        PLACE.scope(self, future).await
    }
}

/// Runs a task in the place of the task that calls this; without one, on tokio.
fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
    let (ended, task) = oneshot::channel();
    spawn_boxed(Box::pin(async move {
        let outcome = AssertUnwindSafe(future).catch_unwind().await;
        // The caller may have dropped the task handle.
        let _ = ended.send(outcome.map_err(|_panic| TaskError { panicked: true }));
    }));
    Task(task)
}

/// Not generic, so that tokio's code for a task is not compiled again for each of openraft's.
fn spawn_boxed(run: Pin<Box<dyn Future<Output = ()> + Send>>) {
    match PLACE.try_with(Place::clone) {
        Ok(place) => Arc::clone(&place.spawner).spawn(Box::pin(place.run(run))),
        Err(_nowhere) => drop(TokioRuntime::spawn(run)),
    }
}

/// The runtime for openraft's `AsyncRuntime`: tokio, with tasks that run where the handlers of their node run. In a
/// simulated world, they stop, resume and die with the node, and do the same in every run of a seed.
///
/// A storage can spawn its own tasks here. They then stop and end with the node:
///
/// ```
/// use cluster_raft::openraft::AsyncRuntime;
/// use cluster_raft::{Runtime, Task, TaskError};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let entries: Task<usize> = Runtime::spawn(async { "put a\nput b".lines().count() });
/// assert_eq!(entries.await?, 2);
///
/// let failed: Result<u64, TaskError> = Runtime::spawn(async { "no number".parse::<u64>().unwrap() }).await;
/// assert!(Runtime::is_panic(&failed.unwrap_err()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

/// A task panicked, or its runtime ended before it did.
#[derive(Debug, thiserror::Error)]
#[error("{}", if self.panicked { "the task panicked" } else { "the task was cancelled" })]
pub struct TaskError {
    panicked: bool,
}

/// A spawned task. Await it to get its result.
pub struct Task<T>(oneshot::Receiver<Result<T, TaskError>>);

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Task")
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|ended| ended.unwrap_or(Err(TaskError { panicked: false })))
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = SeededRng;
    type Mpsc = TokioMpsc;
    #[doc(hidden)]
    type Watch = InOrder;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Task<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: TokioInstant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: TokioInstant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &TaskError) -> bool {
        error.panicked
    }

    fn thread_rng() -> SeededRng {
        SeededRng::new()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

/// Random numbers, which make the nodes start their elections at different times. Not suitable for secrets.
///
/// In a simulated world, they repeat with the seed. A storage can use them, too:
///
/// ```
/// use cluster_raft::openraft::AsyncRuntime;
/// use cluster_raft::{SeededRng, Runtime};
/// use rand_core::Rng;
///
/// let mut draws: SeededRng = Runtime::thread_rng();
/// let retry_after_ms = 50 + draws.next_u64() % 50;
/// assert!((50..100).contains(&retry_after_ms));
/// ```
#[derive(Debug, Clone)]
pub struct SeededRng(u64);

impl SeededRng {
    fn new() -> Self {
        let seed = PLACE.try_with(|place| place.draws.fetch_add(1, Ordering::Relaxed)).ok();
        Self(seed.unwrap_or_else(|| TokioRuntime::thread_rng().next_u64()))
    }
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators", 2014).
const fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

impl TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.next_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.0 = mix(self.0);
        Ok(self.0)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        rand_core::utils::fill_bytes_via_next_word(bytes, || self.try_next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The other parts of the suite test tokio, some against the real clock.
    #[tokio::test]
    async fn its_own_parts_pass_the_suite_of_openraft() {
        type Suite = openraft::testing::runtime::Suite<Runtime>;
        Suite::test_spawn_join_handle().await;
        Suite::test_thread_rng().await;
        Suite::test_watch_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }
}
