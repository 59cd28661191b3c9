//! The tasks of one simulated process, which may be running, stopped or dead.
//!
//! While a process is stopped, none of its tasks is polled: its timers, sockets and user code all stand still. Wakeups
//! are remembered and take effect when the process resumes. This models SIGSTOP, not packet loss.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use cluster_pool::Spawner;
use cluster_pool::transport::Task;
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use super::owner::Owner;
use crate::panics::{ProblemLog, poll_catching};
use crate::{reachable, sometimes};

const RUNNING: u8 = 0;
const STOPPED: u8 = 1;
const DEAD: u8 = 2;
/// Only the transport's tasks run.
const HALF: u8 = 3;

#[derive(Debug)]
struct Inner {
    runtime: Handle,
    mode: AtomicU8,
    /// Wakers of tasks that were woken while the process was stopped, in order.
    parked: Mutex<Vec<Waker>>,
    /// The tasks in the order in which they were spawned. Finished ones are removed when the list is full.
    tasks: Mutex<Vec<Tracked>>,
    live: AtomicUsize,
    /// The number of live tasks that belong to the transport.
    live_transport: AtomicUsize,
    troubles: ProblemLog,
    /// The owner of the tasks, for messages.
    whose: String,
    owner: Owner,
    /// Decides which polls are put off. Without it, tasks run in the order in which they were woken.
    order: Option<Seed>,
    turns: AtomicU64,
    /// The last moment at which a task ran, and the number of such moments.
    wakeups: Mutex<(Option<Instant>, u64)>,
}

/// One in this many polls is put off, so that other ready tasks run first.
const PUT_OFF: u64 = 6;

#[derive(Debug)]
struct Tracked {
    handle: AbortHandle,
    /// Where the task was spawned. Captured only if `RUST_LIB_BACKTRACE` or `RUST_BACKTRACE` asks for it.
    origin: Backtrace,
}

/// Controls whether the tasks of one process run. Clones are the same gate.
#[derive(Debug, Clone)]
pub(crate) struct Gate(Arc<Inner>);

impl Gate {
    pub(crate) fn new(runtime: Handle, whose: String, troubles: ProblemLog) -> Self {
        Self(Arc::new(Inner {
            runtime,
            mode: AtomicU8::new(RUNNING),
            parked: Mutex::default(),
            tasks: Mutex::default(),
            live: AtomicUsize::new(0),
            live_transport: AtomicUsize::new(0),
            troubles,
            whose,
            owner: Owner::Test,
            order: None,
            turns: AtomicU64::new(0),
            wakeups: Mutex::default(),
        }))
    }

    /// At how many different moments its tasks have run.
    pub(crate) fn wakeups(&self) -> u64 {
        self.0.wakeups.lock().1
    }

    fn note_awake(&self) {
        let (now, mut wakeups) = (self.now(), self.0.wakeups.lock());
        wakeups.1 += u64::from(wakeups.0.replace(now) != Some(now));
    }

    /// Like [`new`](Self::new), but the seed decides the order in which ready tasks run.
    pub(crate) fn shuffled(runtime: Handle, whose: String, troubles: ProblemLog, order: Seed) -> Self {
        let mut gate = Self::new(runtime, whose, troubles);
        if let Some(inner) = Arc::get_mut(&mut gate.0) {
            inner.order = Some(order);
        }
        gate
    }

    /// Names the owner of a new gate's tasks, for their log lines.
    pub(crate) fn owned_by(mut self, owner: Owner) -> Self {
        if let Some(inner) = Arc::get_mut(&mut self.0) {
            inner.owner = owner;
        }
        self
    }

    /// Whether the task about to be polled lets the others go first.
    fn puts_off(&self) -> bool {
        let Some(order) = self.0.order else { return false };
        let put_off = order.below(self.0.turns.fetch_add(1, Ordering::Relaxed), PUT_OFF) == 0;
        if put_off {
            reachable!("a task yields to other tasks");
        }
        put_off
    }

    /// Stops all tasks until [`resume`](Self::resume).
    pub(crate) fn stop(&self) {
        self.halt(STOPPED);
    }

    /// Stops all tasks except the transport's until [`resume`](Self::resume).
    pub(crate) fn half_stop(&self) {
        self.halt(HALF);
    }

    fn halt(&self, mode: u8) {
        // A dead process stays dead.
        if self.0.mode.load(Ordering::Acquire) != DEAD {
            self.0.mode.store(mode, Ordering::Release);
        }
    }

    pub(crate) fn resume(&self) {
        let halted = [STOPPED, HALF].contains(&self.0.mode.load(Ordering::Acquire));
        if halted {
            self.0.mode.store(RUNNING, Ordering::Release);
            let parked = std::mem::take(&mut *self.0.parked.lock());
            sometimes!(!parked.is_empty(), "a process receives a wake-up while it is stopped");
            parked.into_iter().for_each(Waker::wake);
        }
    }

    /// Ends all tasks. Their futures are dropped when the runtime runs next.
    pub(crate) fn kill(&self) {
        self.0.mode.store(DEAD, Ordering::Release);
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        tasks.iter().for_each(|task| task.handle.abort());
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.mode.load(Ordering::Acquire) == STOPPED
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.0.mode.load(Ordering::Acquire) == DEAD
    }

    /// Where the live tasks were spawned, one line each. Empty if backtraces are disabled.
    pub(crate) fn origins(&self) -> Vec<String> {
        let tasks = self.0.tasks.lock();
        let live = tasks.iter().filter(|task| !task.handle.is_finished());
        live.filter(|task| task.origin.status() == BacktraceStatus::Captured).map(|task| places(&task.origin)).collect()
    }

    /// The number of live tasks.
    pub(crate) fn live(&self) -> usize {
        self.0.live.load(Ordering::Acquire)
    }

    /// The number of live tasks without the transport's, because closed connections keep draining for a while.
    pub(crate) fn live_but_transport(&self) -> usize {
        self.live() - self.0.live_transport.load(Ordering::Acquire)
    }
}

impl Gate {
    fn spawn_as(&self, task: Task, transport: bool) {
        if self.0.mode.load(Ordering::Acquire) == DEAD {
            return;
        }
        self.0.live.fetch_add(1, Ordering::AcqRel);
        self.0.live_transport.fetch_add(usize::from(transport), Ordering::AcqRel);
        let handle = self.0.runtime.spawn(Gated { task, transport, gate: self.clone() }).abort_handle();
        let mut tasks = self.0.tasks.lock();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.handle.is_finished());
        }
        tasks.push(Tracked { handle, origin: Backtrace::capture() });
    }
}

impl Spawner for Gate {
    fn spawn(&self, task: Task) {
        self.spawn_as(task, false);
    }
}

/// The nearest frames of a backtrace that are in this project's code.
fn places(origin: &Backtrace) -> String {
    let text = origin.to_string();
    let ours = |line: &&str| {
        // Without debug information, a frame has no path but only its function.
        (line.contains("cluster-") || line.contains("cluster_"))
            && !line.contains("host/gate.rs")
            && !line.contains("host::gate")
    };
    let lines: Vec<&str> = text.lines().map(str::trim).filter(ours).take(4).collect();
    lines.join(" < ")
}

/// A task controlled by a gate.
struct Gated {
    task: Task,
    /// Whether the transport spawned it.
    transport: bool,
    gate: Gate,
}

impl Future for Gated {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.gate.note_awake();
        let _owner = self.gate.0.owner.enter();
        let mode = match self.gate.0.mode.load(Ordering::Acquire) {
            HALF if self.transport => RUNNING,
            HALF => STOPPED,
            mode => mode,
        };
        match mode {
            RUNNING if self.gate.puts_off() => {
                // Moves the task to the end of the queue of ready tasks.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            RUNNING => poll_catching(self.task.as_mut(), cx).unwrap_or_else(|words| {
                tracing::error!("a task has ended: {words}");
                self.gate.0.troubles.add(format!("a task of {}: {words}", self.gate.0.whose));
                Poll::Ready(())
            }),
            STOPPED => {
                let mut parked = self.gate.0.parked.lock();
                // Keeps a task only once, however often it is woken while stopped.
                if !parked.iter().any(|waker| waker.will_wake(cx.waker())) {
                    parked.push(cx.waker().clone());
                }
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl Drop for Gated {
    fn drop(&mut self) {
        // Drops the task here, because its destructors may log, too.
        let _owner = self.gate.0.owner.enter();
        self.task = Box::pin(std::future::pending());
        self.gate.0.live.fetch_sub(1, Ordering::AcqRel);
        self.gate.0.live_transport.fetch_sub(usize::from(self.transport), Ordering::AcqRel);
    }
}

/// Makes quinn's tasks part of the process, too.
impl Runtime for Gate {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Task) {
        self.spawn_as(task, true);
    }

    fn wrap_udp_socket(&self, _socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Err(io::Error::other("a simulated process has no real sockets"))
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    use tokio::time::{Instant as Moment, advance, sleep};

    /// Spawns a task that records each time its one-second timer fires.
    fn ticking(gate: &Gate) -> Arc<Mutex<Vec<Duration>>> {
        let noted: Arc<Mutex<Vec<Duration>>> = Arc::default();
        let (notes, began) = (Arc::clone(&noted), Moment::now());
        Spawner::spawn(
            gate,
            Box::pin(async move {
                loop {
                    sleep(Duration::from_secs(1)).await;
                    notes.lock().push(began.elapsed());
                }
            }),
        );
        noted
    }

    async fn pass(seconds: u64) {
        for _ in 0..seconds {
            advance(Duration::from_secs(1)).await;
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_timers_fire_on_resume() {
        let gate = Gate::new(Handle::current(), "a test".into(), ProblemLog::default());
        let noted = ticking(&gate);
        tokio::task::yield_now().await;
        pass(2).await;
        gate.stop();
        pass(5).await;
        assert_eq!(noted.lock().len(), 2);
        gate.resume();
        tokio::task::yield_now().await;
        assert_eq!(noted.lock().len(), 3, "the timer that ran out meanwhile fires once, late");
        assert_eq!(noted.lock()[2], Duration::from_secs(7));
    }

    /// Makes twenty tasks ready at once and returns the order in which they ran.
    async fn order(gate: &Gate) -> Vec<usize> {
        let ran: Arc<Mutex<Vec<usize>>> = Arc::default();
        for n in 0..20 {
            let ran = Arc::clone(&ran);
            Spawner::spawn(gate, Box::pin(async move { ran.lock().push(n) }));
        }
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
        ran.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn the_tasks_of_a_gate_run_in_an_order_that_the_seed_draws() {
        let gate = |seed| Gate::shuffled(Handle::current(), "a test".into(), ProblemLog::default(), Seed::new(seed));
        let in_turn: Vec<usize> = (0..20).collect();
        assert_eq!(order(&Gate::new(Handle::current(), "a test".into(), ProblemLog::default())).await, in_turn);
        let (drawn, again, other) = (order(&gate(3)).await, order(&gate(3)).await, order(&gate(7)).await);
        assert_eq!(drawn, again);
        assert!(drawn != in_turn && other != drawn, "{drawn:?} {other:?}");
        let mut sorted = drawn;
        sorted.sort_unstable();
        assert_eq!(sorted, in_turn, "each ran once");
    }

    #[tokio::test(start_paused = true)]
    async fn half_stopped_only_the_transport_runs() {
        let gate = Gate::new(Handle::current(), "a test".into(), ProblemLog::default());
        let noted = ticking(&gate);
        let turns: Arc<AtomicUsize> = Arc::default();
        let turning = Arc::clone(&turns);
        let transport = async move {
            loop {
                sleep(Duration::from_secs(1)).await;
                turning.fetch_add(1, Ordering::Relaxed);
            }
        };
        Runtime::spawn(&gate, Box::pin(transport));
        tokio::task::yield_now().await;
        pass(2).await;
        gate.half_stop();
        pass(3).await;
        assert_eq!((noted.lock().len(), turns.load(Ordering::Relaxed)), (2, 5));
        gate.resume();
        pass(1).await;
        assert_eq!(turns.load(Ordering::Relaxed), 6);
        assert!(noted.lock().len() > 2, "it goes on");
    }

    #[tokio::test(start_paused = true)]
    async fn the_dead_run_no_more_and_let_go_of_everything() {
        let gate = Gate::new(Handle::current(), "a test".into(), ProblemLog::default());
        let noted = ticking(&gate);
        tokio::task::yield_now().await;
        pass(1).await;
        assert_eq!((gate.live(), Arc::strong_count(&noted)), (1, 2));
        gate.kill();
        pass(1).await;
        assert_eq!((gate.live(), Arc::strong_count(&noted)), (0, 1));
        assert_eq!(noted.lock().len(), 1);
        Spawner::spawn(&gate, Box::pin(async {}));
        gate.resume();
        assert_eq!(gate.live(), 0, "nothing starts in a dead process");
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_in_a_task_is_reported() {
        let troubles = ProblemLog::default();
        let gate = Gate::new(Handle::current(), "node 3".into(), troubles.clone());
        Spawner::spawn(&gate, Box::pin(async { panic!("nothing is {}", 7) }));
        tokio::task::yield_now().await;
        assert_eq!((troubles.all(), gate.live()), (vec!["a task of node 3: it panicked: nothing is 7".to_owned()], 0));
    }
}
