//! The tasks that quinn spawns. They end with their transport, and can move to another runtime.
//!
//! A connection may never end by itself: if its first packet is already a close, as from a dialler that gave up just
//! when this process started, quinn waits for it forever (quinn-proto 0.11.19 sets no timer for it). Tasks that remain
//! when the transport releases its address are dropped.
//!
//! quinn runs a connection on the runtime of its endpoint. Data connections need not stay there: once the class of a
//! connection is known, its task is moved. If the other runtime ends and drops the task, it continues on the first one,
//! so that its peer is told of its end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};
use std::{fmt, io};

use cluster_types::internal::sync::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::moves::MOVES;
use super::socket::outbox::{self, Polled};
use crate::spawn::Spawner;

/// quinn's tokio runtime, except that all tasks run on one runtime, wherever they are spawned.
#[derive(Debug)]
pub(super) struct At(Handle);

impl At {
    /// The current runtime.
    pub(super) fn current() -> Self {
        Self(Handle::current())
    }
}

impl Runtime for At {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        // The handle is not needed: the transport ends the task.
        drop(self.0.spawn(future));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[derive(Debug)]
struct State {
    home: Arc<dyn Runtime>,
    ended: AtomicBool,
    next: AtomicU64,
    /// All tasks that have not ended. Locked to add or remove one, or to take them all.
    works: Mutex<BTreeMap<u64, Arc<Work>>>,
}

/// Work of our own that runs in one of quinn's tasks, around each of its polls.
pub(super) trait Companion: Send + Sync {
    fn before_poll(&self);
    fn after_poll(&self);
}

/// The work of a task, wherever it runs. quinn keeps the first waker that it was given. That waker is this, and it
/// wakes the current task.
struct Work {
    number: u64,
    /// `None` once it has completed. Locked while it is polled.
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    /// Locked while the future is.
    outbox: Mutex<outbox::Slot>,
    task: Mutex<Option<Waker>>,
    /// Whether it has been woken since its latest poll began.
    is_woken: AtomicBool,
    /// Where it is to continue.
    way: Mutex<Option<Arc<dyn Spawner>>>,
    moves: AtomicU32,
    /// Whether its next poll lets the other ready tasks run first.
    goes_last: AtomicBool,
    /// Weak, because quinn closes a connection only once nothing refers to it.
    companion: OnceLock<Weak<dyn Companion>>,
    home: Arc<dyn Runtime>,
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Work({})", self.number)
    }
}

impl Wake for Work {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        if let Some(task) = &*self.task.lock() {
            task.wake_by_ref();
        }
    }
}

impl Work {
    /// Polls the work. Returns whether it has completed.
    fn poll(self: &Arc<Self>, future: &mut Option<Pin<Box<dyn Future<Output = ()> + Send>>>) -> bool {
        MOVES.set(self.moves.load(Ordering::Relaxed));
        let waker = Waker::from(Arc::clone(self));
        let companion = self.companion.get().and_then(Weak::upgrade);
        companion.iter().for_each(|companion| companion.before_poll());
        let mut over = false;
        self.outbox.lock().lend(&waker, || {
            self.is_woken.store(false, Ordering::Relaxed);
            over = future.as_mut().is_none_or(|it| it.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
            if !over && self.is_woken.load(Ordering::Relaxed) { Polled::HasMore } else { Polled::Waits }
        });
        companion.iter().for_each(|companion| companion.after_poll());
        if over {
            *future = None;
        }
        over
    }
}

thread_local! {
    /// The task that was spawned last on this thread.
    static NEWEST: RefCell<Option<Mover>> = const { RefCell::new(None) };
}

/// Moves one task.
#[derive(Debug, Clone)]
pub(super) struct Mover(Arc<Work>);

impl Mover {
    /// The mover of the task that `begin` spawns, if it spawns one.
    pub(super) fn of<T>(begin: impl FnOnce() -> T) -> (T, Option<Self>) {
        NEWEST.set(None);
        let begun = begin();
        (begun, NEWEST.take())
    }

    /// Moves the task to that spawner.
    pub(super) fn move_to(&self, there: Arc<dyn Spawner>) {
        *self.0.way.lock() = Some(there);
        self.0.wake_by_ref();
    }

    /// Only the first companion of a task counts.
    pub(super) fn accompany(&self, companion: Weak<dyn Companion>) {
        self.0.companion.get_or_init(|| companion);
    }

    pub(super) fn wake(&self) {
        self.0.wake_by_ref();
    }

    pub(super) fn now(&self) -> Instant {
        self.0.home.now()
    }

    /// A timer for the task's companion.
    pub(super) fn timer(&self, delay: Duration) -> Pin<Box<dyn AsyncTimer>> {
        Timer::start(&self.0.home, self.now() + delay)
    }

    /// Lets the tasks that are ready run before this one's next poll, so that what they write shares packets. A runtime
    /// with several threads would otherwise run it right after each task that wakes it.
    pub(super) fn go_last(&self) {
        self.0.goes_last.store(true, Ordering::Relaxed);
    }

    /// Polls the task's work on this thread, unless it is being polled already.
    pub(super) fn help(&self) {
        if let Some(mut future) = self.0.future.try_lock() {
            self.0.poll(&mut future);
        }
    }
}

/// A runtime whose tasks can be ended together, and moved.
pub(super) struct Tasks(Arc<State>);

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tasks({})", self.0.works.lock().len())
    }
}

impl Tasks {
    pub(super) fn on(home: Arc<dyn Runtime>) -> Self {
        let (ended, next, works) = (AtomicBool::default(), AtomicU64::default(), Mutex::default());
        Self(Arc::new(State { home, ended, next, works }))
    }

    /// Unlike tokio's, this sleep follows its task to another runtime.
    pub(super) async fn sleep(&self, span: Duration) {
        let mut timer = self.new_timer(self.now() + span);
        std::future::poll_fn(|cx| timer.as_mut().poll(cx)).await;
    }

    /// Ends all tasks. Returns how many there were.
    pub(super) fn end(&self) -> usize {
        self.0.ended.store(true, Ordering::Release);
        let works = std::mem::take(&mut *self.0.works.lock());
        works.values().for_each(Wake::wake_by_ref);
        works.len()
    }
}

impl Runtime for Tasks {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Timer::start(&self.0.home, at)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        let (future, task, way) = (Mutex::new(Some(future)), Mutex::default(), Mutex::default());
        let (outbox, is_woken, moves, goes_last, companion) = Default::default();
        let home = Arc::clone(&self.0.home);
        let work = Arc::new(Work { number, future, outbox, task, is_woken, way, moves, goes_last, companion, home });
        self.0.works.lock().insert(number, Arc::clone(&work));
        NEWEST.set(Some(Mover(Arc::clone(&work))));
        self.0.home.spawn(Box::pin(Task { work, state: Arc::clone(&self.0), place: Place::Home, has_yielded: false }));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        self.0.home.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        self.0.home.now()
    }
}

/// A timer that is put off by more is made anew. tokio would wake the thread at the former time, only to find the new
/// one: on a control link, once for each probe. The timers of data links never move so far.
const FAR: Duration = Duration::from_secs(10);

/// A timer on the runtime that its task currently uses.
#[derive(Debug)]
struct Timer {
    home: Arc<dyn Runtime>,
    at: Instant,
    timer: Pin<Box<dyn AsyncTimer>>,
    /// How often the task had been moved when the timer was created.
    moves: u32,
}

impl Timer {
    fn start(home: &Arc<dyn Runtime>, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Self { home: Arc::clone(home), at, timer: home.new_timer(at), moves: MOVES.get() })
    }
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        if at.saturating_duration_since(std::mem::replace(&mut self.at, at)) > FAR {
            self.timer = self.home.new_timer(at);
        } else {
            self.timer.as_mut().reset(at);
        }
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.moves != MOVES.get() {
            self.moves = MOVES.get();
            self.timer = self.home.new_timer(self.at);
        }
        self.timer.as_mut().poll(cx)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Home,
    /// On a runtime that may end before the home runtime.
    Away,
    /// The work continues in another task.
    Left,
}

struct Task {
    work: Arc<Work>,
    state: Arc<State>,
    place: Place,
    has_yielded: bool,
}

impl Task {
    /// A new task for the same work, to run elsewhere.
    fn moved(&mut self, place: Place) -> Pin<Box<Self>> {
        self.place = Place::Left;
        self.work.moves.fetch_add(1, Ordering::Relaxed);
        self.work.outbox.lock().note_moved();
        Box::pin(Self { work: Arc::clone(&self.work), state: Arc::clone(&self.state), place, has_yielded: false })
    }
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let work = Arc::clone(&self.work);
        {
            let mut task = work.task.lock();
            if !task.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                *task = Some(cx.waker().clone());
            }
        }
        // Checked after the waker is stored, so that a concurrent end or move is seen here or wakes this task.
        if self.state.ended.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        let there = work.way.lock().take();
        if let Some(there) = there {
            there.spawn(self.moved(Place::Away));
            return Poll::Ready(());
        }
        let goes_last = work.goes_last.swap(false, Ordering::Relaxed) && !self.has_yielded && runs_newest_first();
        self.has_yielded = goes_last;
        if goes_last {
            // A task that wakes itself goes to the end of the queue.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if work.poll(&mut work.future.lock()) { Poll::Ready(()) } else { Poll::Pending }
    }
}

fn runs_newest_first() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

impl Drop for Task {
    fn drop(&mut self) {
        if self.place == Place::Left {
            return;
        }
        let is_over = self.work.future.lock().is_none();
        if self.place == Place::Away && !is_over && !self.state.ended.load(Ordering::Acquire) {
            // The runtime that it was moved to has ended.
            let task = self.moved(Place::Home);
            return self.state.home.spawn(task);
        }
        self.state.works.lock().remove(&self.work.number);
        // The future holds its own waker. It is dropped without the lock, because it may hold the last handle to
        // something.
        let future = self.work.future.lock().take();
        drop(future);
        // So does an outbox that waits for room.
        let outbox = std::mem::take(&mut *self.work.outbox.lock());
        drop(outbox);
    }
}
