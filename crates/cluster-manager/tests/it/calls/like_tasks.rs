//! Work that finishes in tokio's tasks also finishes in handlers. The simulator has one thread, so these use real ones.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::Channel;
use cluster_manager::{Cluster, ClusterConfig, Message, OrderKey, Outcome, Profile, Request, message_fn, request_fn};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Barrier, Semaphore, mpsc};
use tokio::task::{JoinSet, block_in_place, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::rig::{ECHO, MS, S, WORK};

const CALLS: u16 = 99;

/// Ends the waits of a test that has failed.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A semaphore that blocks its thread, as a pool of database connections does.
#[derive(Default)]
struct BlockingPool {
    free: Mutex<u16>,
    changed: Condvar,
}

impl BlockingPool {
    fn take(&self, count: u16) {
        let free = self.free.lock().unwrap();
        let (mut free, wait) = self.changed.wait_timeout_while(free, STUCK_AFTER, |free| *free < count).unwrap();
        assert!(!wait.timed_out(), "the pool has {free} of {count}");
        *free -= count;
    }

    fn put(&self, count: u16) {
        *self.free.lock().unwrap() += count;
        self.changed.notify_all();
    }
}

/// What the calls of one burst share.
struct Shared {
    server: Cluster,
    caller: Cluster,
    ten_connections: BlockingPool,
    empty_pool: BlockingPool,
    blocking_mutex: Mutex<()>,
    async_mutex: tokio::sync::Mutex<()>,
    all_calls: Barrier,
    sender: mpsc::Sender<()>,
    receiver: Mutex<mpsc::Receiver<()>>,
}

/// The work of the call with this number.
type Work = for<'a> fn(&'a Shared, u16) -> BoxFuture<'a, ()>;

/// What runs the work.
#[derive(Debug, Clone, Copy)]
enum Runner {
    Task,
    Request,
    KeyedRequest,
    KeyedMessage,
    OwnRequest,
}

/// A server and three callers, whose runtime is not the server's.
struct Nodes {
    server: Cluster,
    callers: [Cluster; 3],
    serving: Handle,
    calling: Handle,
    runtimes: Vec<Runtime>,
}

impl Nodes {
    fn start(workers: usize, blocking_threads: usize) -> Self {
        let runtime = |workers| {
            Builder::new_multi_thread()
                .worker_threads(workers)
                .max_blocking_threads(blocking_threads)
                .enable_all()
                .build()
                .unwrap()
        };
        let runtimes = [workers, 1].map(runtime);
        let [serving, calling] = runtimes.each_ref().map(|runtime| runtime.handle().clone());
        let authority = Cluster::local_authority("test").unwrap();
        let start = |name| {
            Cluster::local(name, &authority).configure(|config| *config = ClusterConfig::new(Profile::Lan)).start()
        };
        let server = serving.block_on(start("server")).unwrap();
        let callers = ["a", "b", "c"].map(|name| calling.block_on(start(name)).unwrap());
        for caller in &callers {
            calling.block_on(caller.join([server.local_addr()])).unwrap();
        }
        for node in [&server, &callers[0]] {
            node.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
        }
        Self { server, callers, serving, calling, runtimes: runtimes.into() }
    }

    fn shared(&self) -> Arc<Shared> {
        let (sender, receiver) = mpsc::channel(1);
        Arc::new(Shared {
            server: self.server.clone(),
            caller: self.callers[0].clone(),
            ten_connections: BlockingPool { free: Mutex::new(10), ..BlockingPool::default() },
            empty_pool: BlockingPool::default(),
            blocking_mutex: Mutex::default(),
            async_mutex: tokio::sync::Mutex::default(),
            all_calls: Barrier::new(CALLS.into()),
            sender,
            receiver: Mutex::new(receiver),
        })
    }

    /// Makes all calls at once, on a new channel. Returns how many have succeeded, or `None` if they are stuck.
    fn burst(&self, runner: Runner, work: Work) -> Option<usize> {
        let shared = self.shared();
        // A handler that kept its node would keep it running.
        let weak = Arc::downgrade(&shared);
        let run = move |body: Bytes| {
            let shared = weak.upgrade().unwrap();
            async move { work(&shared, u16::from_le_bytes([body[0], body[1]])).await }
        };
        let channel = Channel(WORK.0 + runner as u16);
        let (answer, take) = (run.clone(), run.clone());
        let router = self.server.router();
        router.on_request(channel, request_fn(move |_, body| answer(body).map(|()| Ok(Bytes::new())))).unwrap();
        router.on_message(channel, message_fn(move |_, message| take(message.body).map(Ok))).unwrap();
        let mut calls = JoinSet::new();
        for (number, caller) in (0..CALLS).zip(self.callers.iter().cycle()) {
            let body = Bytes::copy_from_slice(&number.to_le_bytes());
            let request = Request::new(channel, body.clone(), STUCK_AFTER);
            let key = OrderKey::of(number);
            let to = self.server.node().clone();
            let (from, runtime) = match runner {
                Runner::Task | Runner::OwnRequest => (self.server.clone(), &self.serving),
                _ => (caller.clone(), &self.calling),
            };
            let run = run.clone();
            let call = async move {
                match runner {
                    Runner::Task => run(body).map(|()| true).await,
                    Runner::Request | Runner::OwnRequest => from.call(&to, request).await.is_ok(),
                    Runner::KeyedRequest => from.call(&to, request.with_order_key(key)).await.is_ok(),
                    Runner::KeyedMessage => {
                        let ticket = from.send(&to, Message::new(channel, body).with_order_key(key)).await.unwrap();
                        matches!(ticket.await, Outcome::Delivered { .. })
                    }
                }
            };
            calls.spawn_on(call, runtime);
        }
        self.in_time(async {
            let mut succeeded = 0;
            while let Some(call) = calls.join_next().await {
                succeeded += usize::from(call.unwrap_or(false));
            }
            succeeded
        })
    }

    fn in_time<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.calling.block_on(async { timeout(STUCK_AFTER, future).await.ok() })
    }
}

impl Drop for Nodes {
    /// Does not wait for the threads of a test that is stuck.
    fn drop(&mut self) {
        self.in_time(join_all(self.callers.iter().chain([&self.server]).map(|node| node.shutdown(S))));
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

const TOKIOS_BLOCKING_THREADS: usize = 512;

fn check(succeeding: u16, work: Work) {
    for workers in [2, 8, 1] {
        let nodes = Nodes::start(workers, TOKIOS_BLOCKING_THREADS);
        for runner in [Runner::Task, Runner::Request, Runner::KeyedRequest, Runner::KeyedMessage, Runner::OwnRequest] {
            assert_eq!(nodes.burst(runner, work), Some(succeeding.into()), "{runner:?} with {workers} workers");
        }
    }
}

/// Every tenth call computes for long enough that its channel's starts stay limited.
fn compute(number: u16) {
    let began = Instant::now();
    while number.is_multiple_of(10) && began.elapsed() < 3 * MS {}
}

async fn use_connection(shared: &Shared) {
    block_in_place(|| {
        shared.ten_connections.take(1);
        std::thread::park_timeout(3 * MS);
    });
    sleep(10 * MS).await;
    shared.ten_connections.put(1);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_await_while_they_hold_a_connection_of_a_blocking_pool() {
    check(CALLS, |shared, _| use_connection(shared).boxed());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_await_before_they_use_a_blocking_pool() {
    check(CALLS, |shared, _| shared.all_calls.wait().then(|_| use_connection(shared)).boxed());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_share_a_blocking_mutex() {
    check(CALLS, |shared, number| {
        Box::pin(async move {
            for _ in 0..2 {
                shared.blocking_mutex.lock().map(|_held| compute(number)).unwrap();
                yield_now().await;
            }
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_await_and_block_on_one_async_mutex() {
    check(CALLS, |shared, number| {
        Box::pin(async move {
            let mutex = &shared.async_mutex;
            let _held = if number % 3 == 0 { mutex.lock().await } else { block_in_place(|| mutex.blocking_lock()) };
            compute(number);
            yield_now().await;
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_block_on_a_channel_that_other_handlers_fill() {
    check(CALLS, |shared, number| {
        Box::pin(async move {
            shared.all_calls.wait().await;
            compute(number);
            if number % 3 != 0 {
                return block_in_place(|| shared.receiver.lock().unwrap().blocking_recv()).unwrap();
            }
            for _ in 0..2 {
                shared.sender.send(()).await.unwrap();
            }
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_that_have_yielded_may_block_until_a_later_one_begins() {
    check(CALLS, |shared, number| {
        Box::pin(async move {
            yield_now().await;
            if number == CALLS - 1 {
                shared.empty_pool.put(CALLS);
            }
            block_in_place(|| shared.empty_pool.take(1));
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_compute_between_their_awaits() {
    check(CALLS, |_, number| {
        Box::pin(async move {
            compute(number);
            tokio::task::spawn_blocking(move || compute(number)).await.unwrap();
            compute(number);
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_may_make_requests_while_they_hold_a_connection() {
    check(CALLS, |Shared { server, caller, ten_connections, .. }, number| {
        Box::pin(async move {
            block_in_place(|| ten_connections.take(1));
            compute(number);
            server.request(caller.node(), ECHO, "", STUCK_AFTER).await.unwrap();
            block_in_place(|| Handle::current().block_on(server.request(server.node(), ECHO, "", STUCK_AFTER)))
                .unwrap();
            ten_connections.put(1);
        })
    });
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_panic_in_any_poll_ends_only_its_own_handler() {
    check(CALLS / 3, |shared, number| {
        // Unlike `panic!`, this writes no backtrace.
        let panic_if = |is_due: bool| is_due.then(|| std::panic::resume_unwind(Box::new("planted")));
        Box::pin(async move {
            let _held = block_in_place(|| shared.async_mutex.blocking_lock());
            compute(number);
            panic_if(number % 3 == 0);
            yield_now().await;
            block_in_place(|| panic_if(number % 3 == 1));
        })
    });
}

/// Lets `count` handlers await each other and then block, without `block_in_place`. Calls `meanwhile` once `blocked` of
/// them do. Then all must be answered.
fn await_and_block(nodes: &Nodes, count: u16, blocked: u16, meanwhile: impl FnOnce()) {
    let shared = Arc::new((Barrier::new(count.into()), Semaphore::new(0), BlockingPool::default()));
    let of_handlers = Arc::clone(&shared);
    let block = request_fn(move |_, body| {
        let shared = Arc::clone(&of_handlers);
        async move {
            let (all_calls, blocking, pool) = &*shared;
            all_calls.wait().await;
            sleep(10 * MS).await;
            blocking.add_permits(1);
            pool.take(1);
            Ok(body)
        }
    });
    nodes.server.router().on_request(WORK, block).unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..count {
        let (from, to) = (nodes.callers[0].clone(), nodes.server.node().clone());
        calls.spawn_on(async move { from.request(&to, WORK, "", 60 * S).await.unwrap() }, &nodes.calling);
    }
    let (_, blocking, pool) = &*shared;
    assert!(nodes.in_time(blocking.acquire_many(blocked.into())).is_some(), "fewer than {blocked} have a thread");
    meanwhile();
    pool.put(count);
    assert!(nodes.in_time(calls.join_all()).is_some(), "the handlers are stuck");
}

fn assert_responsive(nodes: &Nodes) {
    nodes.calling.block_on(nodes.callers[1].request(nodes.server.node(), ECHO, "", 5 * S)).unwrap();
    assert!(nodes.in_time(nodes.serving.spawn(async { sleep(MS).await })).is_some(), "no timer fires");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn handlers_that_await_and_then_block_leave_a_worker_while_the_blocking_pool_has_threads() {
    for (workers, count) in [(2, 1), (2, 1_000), (8, 1_000)] {
        let nodes = Nodes::start(workers, 1_024);
        await_and_block(&nodes, count, count, || assert_responsive(&nodes));
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn more_blocked_handlers_than_the_blocking_pool_has_threads_are_all_answered() {
    for (workers, blocked) in [(1, 1), (2, 512), (8, 512)] {
        let nodes = Nodes::start(workers, TOKIOS_BLOCKING_THREADS);
        await_and_block(&nodes, 1_000, blocked, || {});
        assert_responsive(&nodes);
    }
}
