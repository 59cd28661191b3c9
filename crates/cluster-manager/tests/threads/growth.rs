//! Ten times the items cost about ten times the work, in each collection that a user can fill.
//!
//! Work is counted, not timed: the bytes that the process allocates, and the polls of the futures that wait.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::keys::KeyBatch;
use cluster_manager::{
    Channel, Cluster, KeyEvent, Message, OrderKey, Outcome, Roster, message_fn, request_fn, stream_fn,
};
use cluster_testkit::TestNet;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{ALLOCATOR, TURN};

const MS: Duration = Duration::from_millis(1);
const LONG: Duration = Duration::from_secs(600);
const WORK: Channel = Channel(1);

/// Two nodes, of which `a` is the only voter, and `b` has handlers that take a millisecond.
struct Rig {
    a: Cluster,
    b: Cluster,
    tasks: JoinSet<()>,
    polls: Arc<AtomicUsize>,
}

impl Rig {
    async fn start(net: &TestNet) -> Self {
        let a = net.start("a", |node| node).unwrap();
        let b = net.start("b", |node| node.seeds(["a"])).unwrap();
        let message = message_fn(|_, _| async {
            sleep(MS).await;
            Ok(())
        });
        let request = request_fn(|_, _| async {
            sleep(MS).await;
            Ok(Bytes::new())
        });
        b.router().on_message(WORK, message).unwrap();
        b.router().on_request_limited(WORK, request, 1).unwrap();
        let until_its_end = stream_fn(|_, mut stream| async move { drop(stream.read_u8().await) });
        b.router().on_stream(WORK, until_its_end).unwrap();
        b.ready().await.unwrap();
        a.set_roster(Roster::new(["a"]).unwrap()).unwrap();
        a.hold("first", async |_| ()).await.unwrap();
        Self { a, b, tasks: JoinSet::new(), polls: Arc::default() }
    }

    /// Each waiter has a task, so that it is polled only when it is woken.
    fn spawn<F: Future<Output = ()> + Send + 'static>(&mut self, waiter: impl FnOnce(Cluster) -> F) {
        let (waiter, polls) = (waiter(self.a.clone()), Arc::clone(&self.polls));
        self.tasks.spawn(async move {
            let mut waiter = pin!(waiter);
            let counted = std::future::poll_fn(|cx| {
                polls.fetch_add(1, Ordering::Relaxed);
                waiter.as_mut().poll(cx)
            });
            counted.await;
        });
    }

    async fn watch_keys(&mut self, count: usize) {
        for n in 0..count {
            self.spawn(async move |a| {
                let mut watch = a.keys().watch(&key(n));
                while !matches!(watch.next().await.unwrap(), KeyEvent::Changed(change) if change.set[0].1 == "new") {}
            });
        }
        self.b.keys().apply(batch(count, "old")).unwrap();
        sleep(500 * MS).await;
    }
}

fn key(n: usize) -> String {
    format!("key/{n}/")
}

fn batch(count: usize, value: &str) -> KeyBatch {
    (0..count).fold(KeyBatch::new(), |batch, n| batch.set(&key(n), value))
}

/// Runs `fill` with `small` items and with ten times as many, until all its waiters have ended.
fn assert_linear(small: usize, fill: impl AsyncFn(&mut Rig, usize)) {
    let _turn = TURN.lock();
    let [few, many] = [small, 10 * small].map(|count| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let net = TestNet::new();
            let mut rig = Rig::start(&net).await;
            let before = ALLOCATOR.stats().bytes_allocated;
            fill(&mut rig, count).await;
            timeout(LONG, rig.tasks.join_all()).await.expect("all end");
            (ALLOCATOR.stats().bytes_allocated - before, rig.polls.load(Ordering::Relaxed))
        })
    });
    // Twice ten allows for trees, and for buffers that double.
    assert!(many.0 <= 20 * few.0 && many.1 <= 20 * few.1, "bytes and polls: {few:?}, and then {many:?}");
}

#[test]
fn watches_of_keys_that_change_in_one_batch() {
    assert_linear(100, async |rig, count| {
        rig.watch_keys(count).await;
        rig.b.keys().apply(batch(count, "new")).unwrap();
    });
}

#[test]
fn watches_of_keys_that_change_one_after_the_other() {
    assert_linear(50, async |rig, count| {
        rig.watch_keys(count).await;
        for n in 0..count {
            rig.a.keys().set(&key(n), "new").unwrap();
            sleep(MS).await;
        }
    });
}

#[test]
fn watches_of_one_prefix_that_begin_one_after_the_other_while_other_keys_change() {
    assert_linear(50, async |rig, count| {
        for n in 0..count {
            rig.spawn(async |a| {
                let mut watch = a.keys().watch("last");
                while watch.next().await.unwrap() == KeyEvent::CaughtUp {}
            });
            rig.a.keys().set(&key(n), "new").unwrap();
            sleep(MS).await;
        }
        rig.a.keys().set("last", "new").unwrap();
    });
}

#[test]
fn queued_messages_with_mixed_times_to_live() {
    assert_linear(200, async |rig, count| {
        rig.b.shutdown_to_restart(LONG / 5, 1_000 * MS).await;
        for n in 0..count as u32 {
            let ttl = if n % 2 == 0 { 10 * MS } else { 10_000 * MS };
            let ticket = rig.a.send(rig.b.node(), Message::new(WORK, "").with_time_to_live(ttl)).await.unwrap();
            rig.spawn(async |_| assert!(matches!(ticket.await, Outcome::NotSent(_))));
            sleep(MS).await;
        }
    });
}

#[test]
fn waiters_for_one_lock() {
    assert_linear(50, async |rig, count| {
        (0..count).for_each(|_| rig.spawn(async |a| a.hold("lock", |_| sleep(MS)).await.unwrap()));
    });
}

#[test]
fn locks_with_a_watch_each() {
    assert_linear(30, async |rig, count| {
        for n in 0..count {
            rig.spawn(async move |a| drop(a.watch_leader(&key(n)).changed().await.unwrap().expect("a leader")));
        }
        for n in 0..count {
            sleep(MS).await;
            rig.spawn(async move |a| a.hold(&key(n), |_| sleep(1_000 * MS)).await.unwrap());
        }
    });
}

#[test]
fn senders_that_wait_for_room_with_and_without_keys() {
    for keys in [0, 1, u64::MAX] {
        assert_linear(100, async |rig, count| {
            for n in 0..count as u64 {
                let (mut message, b) = (Message::new(WORK, Bytes::from_static(&[7; 50_000])), rig.b.node().clone());
                if let Some(key) = n.checked_rem(keys) {
                    message = message.with_order_key(OrderKey::of(key));
                }
                rig.spawn(async move |a| {
                    assert!(matches!(a.send(&b, message).await.unwrap().await, Outcome::Delivered { .. }))
                });
            }
        });
    }
}

#[test]
fn requests_behind_a_limit() {
    assert_linear(200, async |rig, count| {
        for _ in 0..count {
            let b = rig.b.node().clone();
            rig.spawn(async move |a| drop(a.request(&b, WORK, "", LONG).await.unwrap()));
        }
    });
}

#[test]
fn open_streams() {
    assert_linear(200, async |rig, count| {
        for n in 0..count as u32 {
            let b = rig.b.node().clone();
            rig.spawn(async move |a| {
                let mut stream = a.open_stream(&b, WORK, LONG).await.unwrap();
                sleep(1_000 * MS + n * MS).await;
                stream.shutdown().await.unwrap();
            });
        }
    });
}
