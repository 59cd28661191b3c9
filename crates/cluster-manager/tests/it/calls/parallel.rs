//! Handlers that compute or block use the threads of their runtime.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use bytes::Bytes;
use cluster_manager::{
    Channel, Cluster, ClusterConfig, HandlerError, Message, OrderKey, Outcome, Profile, Request, message_fn, request_fn,
};
use futures_util::future::join_all;
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use super::rig::{Count, ECHO, MS, OTHER, S, WORK};

const HANDLERS: usize = 4;

/// A barrier with a timeout.
#[derive(Debug, Default)]
struct Meeting {
    arrived: Mutex<usize>,
    changed: Condvar,
}

impl Meeting {
    /// Blocks the thread until all handlers do.
    fn attend(&self) -> Result<(), HandlerError> {
        let mut arrived = self.arrived.lock().unwrap();
        *arrived += 1;
        self.changed.notify_all();
        let (_arrived, wait) = self.changed.wait_timeout_while(arrived, 5 * S, |it| *it < HANDLERS).unwrap();
        if wait.timed_out() { Err(HandlerError::failed("the others have not begun")) } else { Ok(()) }
    }
}

async fn pair() -> [Cluster; 2] {
    let authority = Cluster::local_authority("test").unwrap();
    let a = Cluster::local("a", &authority).start().await.unwrap();
    let b = Cluster::local("b", &authority).start().await.unwrap();
    a.join([b.local_addr()]).await.unwrap();
    [a, b]
}

async fn meet(call: impl AsyncFn(&Cluster, &Cluster, OrderKey)) {
    let [a, b] = pair().await;
    for to in [&b, &a] {
        let of_requests = Arc::new(Meeting::default());
        let of_messages = Arc::clone(&of_requests);
        let answer = request_fn(move |_, _| std::future::ready(of_requests.attend().map(|()| Bytes::new())));
        to.router().on_request(WORK, answer).unwrap();
        to.router().on_message(WORK, message_fn(move |_, _| std::future::ready(of_messages.attend()))).unwrap();
        to.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
        // From the third on, requests share a stream.
        for _ in 0..3 {
            a.request(to.node(), ECHO, "", 30 * S).await.unwrap();
        }
        join_all((0..HANDLERS).map(|key| call(&a, to, OrderKey::of(key)))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn one_senders_requests_are_handled_on_several_threads() {
    meet(async |from, to, _| drop(from.request(to.node(), WORK, "", 30 * S).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn one_senders_keys_are_handled_on_several_threads() {
    meet(async |from, to, key| {
        from.call(to.node(), Request::new(WORK, "", 30 * S).with_order_key(key)).await.unwrap();
    })
    .await;
    meet(async |from, to, key| {
        let ticket = from.send(to.node(), Message::new(WORK, "").with_order_key(key)).await.unwrap();
        assert_eq!(tokio::time::timeout(30 * S, ticket).await, Ok(Outcome::Delivered { life: to.life() }));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_overtakes_a_burst_that_computes_on_another_channel() {
    let [a, b] = pair().await;
    let begun = Count::default();
    let counted = begun.clone();
    let compute = request_fn(move |_, body| {
        counted.add();
        let began = tokio::time::Instant::now();
        while began.elapsed() < 10 * MS {}
        async { Ok(body) }
    });
    b.router().on_request(WORK, compute).unwrap();
    b.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
    a.request(b.node(), ECHO, "", 60 * S).await.unwrap();
    let mut burst = Vec::from_iter((0..1_000).map(|_| Box::pin(a.request(b.node(), WORK, "", 60 * S))));
    assert!(burst.iter_mut().all(|request| futures_util::FutureExt::now_or_never(request).is_none()));
    a.request(b.node(), ECHO, "", 60 * S).await.unwrap();
    assert!(begun.get() < 900, "it waited for {} handlers", begun.get());
}

/// Holds every handler that begins, until it is opened or 20 s have passed.
#[derive(Debug, Default)]
struct Gate {
    /// How many have come, and whether it is open.
    state: Mutex<(usize, bool)>,
    changed: Condvar,
}

impl Gate {
    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        state.0 += 1;
        self.changed.notify_all();
        drop(self.changed.wait_timeout_while(state, 20 * S, |(_, is_open)| !*is_open));
    }

    fn holds(&self, count: usize) -> bool {
        !self
            .changed
            .wait_timeout_while(self.state.lock().unwrap(), 10 * S, |(held, _)| *held < count)
            .unwrap()
            .1
            .timed_out()
    }

    fn open(&self) {
        self.state.lock().unwrap().1 = true;
        self.changed.notify_all();
    }
}

/// Sends 400 requests on each of these channels, whose handlers call `wait`. Once `held` of them do, another member's
/// echo and a timer must still work.
fn block_handlers(workers: usize, channels: &[Channel], held: usize, wait: fn(&Gate)) {
    let runtime = |workers| Builder::new_multi_thread().worker_threads(workers).enable_all().build().unwrap();
    let (callers, blocked) = (runtime(1), runtime(workers));
    let authority = Cluster::local_authority("test").unwrap();
    let start =
        |name| Cluster::local(name, &authority).configure(|config| *config = ClusterConfig::new(Profile::Lan)).start();
    let server = blocked.block_on(start("server")).unwrap();
    let [a, b] = ["a", "b"].map(|name| callers.block_on(start(name)).unwrap());
    let gate = Arc::new(Gate::default());
    server.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
    for caller in [&a, &b] {
        callers.block_on(caller.join([server.local_addr()])).unwrap();
    }
    let mut burst = JoinSet::new();
    for channel in channels.iter().copied() {
        let gate = Arc::clone(&gate);
        let block = request_fn(move |_, body| {
            wait(&gate);
            async { Ok(body) }
        });
        server.router().on_request(channel, block).unwrap();
        for _ in 0..400 {
            let (from, to) = (a.clone(), server.node().clone());
            burst.spawn_on(async move { from.request(&to, channel, "", 60 * S).await }, callers.handle());
        }
    }
    let is_full = gate.holds(held);
    let echo = callers.block_on(b.request(server.node(), ECHO, "", 5 * S));
    let timer = blocked.spawn(async { tokio::time::sleep(10 * MS).await });
    let has_fired = callers.block_on(async { tokio::time::timeout(5 * S, timer).await }).is_ok();
    gate.open();
    assert!(is_full && echo.is_ok() && has_fired, "{workers} workers: {is_full}, {echo:?}, {has_fired}");
    assert!(callers.block_on(burst.join_all()).iter().all(Result::is_ok));
}

/// As many run at once as there are workers, so handlers that compute have every core.
#[test]
fn a_burst_of_handlers_that_block_leaves_a_thread_for_other_members_and_timers() {
    for workers in [2, 4, 16] {
        block_handlers(workers, &[WORK], workers, Gate::pass);
    }
    block_handlers(4, &[WORK, OTHER], 8, Gate::pass);
}

/// The first ones are let through, because only a handler that begins can tell that the workers are free.
#[test]
fn handlers_that_hand_their_worker_over_are_not_limited_to_the_number_of_workers() {
    static BEGUN: AtomicUsize = AtomicUsize::new(0);
    block_handlers(2, &[WORK], 6, |gate| {
        tokio::task::block_in_place(|| match BEGUN.fetch_add(1, Ordering::Relaxed) {
            ..100 => std::thread::park_timeout(5 * MS),
            _ => gate.pass(),
        });
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_that_compute_for_ever_and_only_spend_their_budget_end_at_their_deadlines() {
    let [a, _b] = pair().await;
    let compute = request_fn(|_, _| async {
        loop {
            let began = tokio::time::Instant::now();
            while began.elapsed() < MS / 10 {}
            tokio::task::coop::consume_budget().await;
        }
    });
    a.router().on_request(WORK, compute).unwrap();
    let requests = join_all((0..4).map(|_| a.request(a.node(), WORK, "", 300 * MS)));
    assert!(tokio::time::timeout(30 * S, requests).await.expect("they end").iter().all(Result::is_err));
}
