//! Clients that use the store all the time, and record the results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outside_tools::wait::{self, ensure};
use raft_kv::change::{Change, Outcome};
use raft_kv::client::Client;
use tokio::task::JoinSet;

use crate::history::{History, Said};
use crate::store::Store;

/// Concurrent clients.
pub(crate) const USERS: usize = 4;

const KEYS: u64 = 3;

/// The delay between two operations of one client, so that the history stays small enough to check.
const PAUSE: Duration = Duration::from_millis(20);

struct Inner {
    store: Client,
    history: History,
    began: Instant,
    over: AtomicBool,
    written: AtomicUsize,
    /// When the last write was acknowledged, and the longest time without one, in milliseconds.
    last: AtomicU64,
    longest: AtomicU64,
    drawn: AtomicU64,
}

pub(crate) struct Users {
    inner: Arc<Inner>,
    tasks: JoinSet<()>,
}

impl Users {
    pub(crate) async fn start(store: &Store) -> Self {
        let client = store.client(1..=store.lan.size()).await;
        client.change(Change::Delete("nothing".to_owned())).await.expect("a leader is elected");
        let inner = Arc::new(Inner {
            store: client,
            history: History::default(),
            began: Instant::now(),
            over: AtomicBool::default(),
            written: AtomicUsize::default(),
            last: AtomicU64::default(),
            longest: AtomicU64::default(),
            drawn: AtomicU64::default(),
        });
        let mut tasks = JoinSet::new();
        for user in 0..USERS {
            let inner = Arc::clone(&inner);
            tasks.spawn(async move { inner.work(user).await });
        }
        Self { inner, tasks }
    }

    /// Lets the clients work for this long.
    pub(crate) async fn write_for(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }

    /// The longest time without an acknowledged write since the last call.
    pub(crate) fn pause(&self) -> Duration {
        self.inner.note_pause();
        Duration::from_millis(self.inner.longest.swap(0, Ordering::Relaxed))
    }

    /// How many writes have been acknowledged.
    pub(crate) fn written(&self) -> usize {
        self.inner.written.load(Ordering::Relaxed)
    }

    /// The number of the current leader.
    pub(crate) async fn leader(&self) -> usize {
        loop {
            // A status may be outdated, but a write succeeds only with the current leader.
            self.inner.store.change(Change::Delete("nothing".to_owned())).await.expect("a leader is elected");
            let leader = self.inner.store.status().await.expect("a node answers").leader;
            if let Some(number) = leader.and_then(|leader| leader.as_str().trim_start_matches('n').parse().ok()) {
                return number;
            }
        }
    }

    /// Waits up to `timeout` until a write succeeds again, stops the clients, and checks the history. Returns a
    /// summary.
    pub(crate) async fn end(mut self, timeout: Duration) -> String {
        let written = self.written();
        wait::until(timeout, PAUSE, async || ensure(self.written() != written, "a write after the last fault")).await;
        self.inner.over.store(true, Ordering::Relaxed);
        while let Some(user) = self.tasks.join_next().await {
            user.expect("no user panics");
        }
        self.inner.history.check().expect("it is one store");
        let (writes, answers) = (self.written(), self.inner.history.answered());
        format!("{writes} writes of {answers} operations, linearizable")
    }
}

impl Inner {
    fn draw(&self, below: u64) -> u64 {
        // Used only to spread the operations, so it need not be reproducible.
        let drawn = self.drawn.fetch_add(1, Ordering::Relaxed).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (drawn >> 33) % below
    }

    fn note_pause(&self) {
        let now = self.began.elapsed().as_millis() as u64;
        self.longest.fetch_max(now - self.last.load(Ordering::Relaxed).min(now), Ordering::Relaxed);
    }

    fn note_written(&self) {
        self.note_pause();
        self.last.store(self.began.elapsed().as_millis() as u64, Ordering::Relaxed);
        self.written.fetch_add(1, Ordering::Relaxed);
    }

    async fn work(&self, user: usize) {
        while !self.over.load(Ordering::Relaxed) {
            let (key, called) = (format!("key-{}", self.draw(KEYS)), self.began.elapsed());
            if self.draw(2) == 0 {
                if let Ok(value) = self.store.get(&key).await {
                    self.history.note(user, (called, Some(self.began.elapsed())), &key, Said::Read(value));
                }
            } else {
                let value = Bytes::from(format!("{user}/{}", called.as_nanos()));
                match self.store.change(Change::Put(key.clone(), value.clone())).await {
                    Ok(Outcome::Done(before)) => {
                        self.note_written();
                        let said = Said::Written(Some(value), Some(before));
                        self.history.note(user, (called, Some(self.began.elapsed())), &key, said);
                    }
                    Ok(other) => panic!("{other:?} where there is no condition"),
                    Err(_nobody_knows) => {
                        self.history.note(user, (called, None), &key, Said::Written(Some(value), None))
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
