//! A process's way to the store, which can delay answers and connections, and records what has got through.
//!
//! As on PostgreSQL, a call that is given up closes the connections, and an attempt to connect outlives its caller.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_durable::store::{
    Commit, Found, Group, Head, Heartbeat, Lookup, Now, Page, Polled, Position, Proven, Ruling, Scans, Selected,
    Selection, Store, async_trait,
};
use cluster_testkit::SimNode;
use tokio::time::{Instant, sleep, sleep_until};

/// A call that takes longer is not prompt. This is well below the product's own limit.
const PROMPT: Duration = Duration::from_millis(500);

/// Heartbeats are twice as frequent, so a longer gap means that the process or a call hangs.
const GAP_MAX: Duration = Duration::from_millis(1_100);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Delays {
    /// From a call's effect to its answer.
    pub(super) answer: Duration,
    pub(super) connect: Duration,
}

#[derive(Clone)]
pub(crate) struct Connection {
    store: Arc<dyn Store>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    delays: Delays,
    /// When the attempt to connect ends. `None` if the connections are closed.
    open_from: Option<Instant>,
    /// The id of the process's row.
    pub(super) row: u64,
    /// The first and the last answer of the present run of prompt heartbeats.
    prompt_run: Option<(Instant, Instant)>,
    /// When the process last heard that a commit had applied, by the group's id and the shard.
    pub(super) committed: BTreeMap<(u32, u32), Instant>,
}

impl State {
    /// Since when all heartbeats have been answered promptly.
    pub(super) fn prompt_since(&self) -> Option<Instant> {
        self.prompt_run.filter(|(_, last)| last.elapsed() <= GAP_MAX).map(|(first, _)| first)
    }
}

/// Closes the connections if its call is dropped.
struct Unanswered<'a>(Option<&'a Connection>);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(connection) = self.0 {
            connection.reconnect();
        }
    }
}

impl Connection {
    /// Puts a connection in front of the store, and exposes it to the nemesis.
    pub(crate) fn exposed(node: &SimNode, store: Arc<dyn Store>) -> Arc<Self> {
        let connection = Self { store, state: Arc::default() };
        node.expose(connection.clone());
        Arc::new(connection)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Also closes the connections.
    pub(super) fn set_delays(&self, delays: Delays) {
        let mut state = self.state();
        state.delays = delays;
        state.open_from = None;
    }

    async fn pass<T>(&self, call: impl Future<Output = T>) -> T {
        let delays = self.state().delays;
        let open_from = *self.state().open_from.get_or_insert_with(|| Instant::now() + delays.connect);
        // A timer would add a millisecond to each call.
        if open_from > Instant::now() {
            sleep_until(open_from).await;
        }
        let mut unanswered = Unanswered(Some(self));
        let answer = call.await;
        if !delays.answer.is_zero() {
            sleep(delays.answer).await;
        }
        unanswered.0.take();
        answer
    }
}

#[async_trait]
impl Store for Connection {
    async fn commit(&self, group: Group, commits: &[Arc<Commit>]) -> io::Result<Vec<Head>> {
        let heads = self.pass(self.store.commit(group, commits)).await?;
        let applied = commits.iter().zip(&heads).filter(|(commit, head)| commit.head == **head);
        self.state().committed.extend(applied.map(|(commit, _)| ((group.id, commit.shard), Instant::now())));
        Ok(heads)
    }

    async fn arbitrate(&self, heartbeat: &Heartbeat) -> io::Result<Ruling> {
        if heartbeat.is_new {
            self.state().row = heartbeat.id;
        }
        let began = Instant::now();
        let ruling = self.pass(self.store.arbitrate(heartbeat)).await;
        let now = Instant::now();
        let is_prompt = ruling.is_ok() && now - began <= PROMPT;
        let mut state = self.state();
        state.prompt_run = is_prompt.then(|| (state.prompt_since().unwrap_or(now), now));
        ruling
    }

    fn reconnect(&self) {
        self.state().open_from.take_if(|open_from| *open_from <= Instant::now());
    }

    async fn open(&self, name: &str, shards: u32, origin: u64) -> io::Result<Group> {
        self.pass(self.store.open(name, shards, origin)).await
    }

    async fn fence(&self, group: Group, shard: u32, token: u64) -> io::Result<Head> {
        self.pass(self.store.fence(group, shard, token)).await
    }

    async fn expire(&self, group: Group, shards: &[u32], limit: u32) -> io::Result<u32> {
        self.pass(self.store.expire(group, shards, limit)).await
    }

    async fn read(
        &self,
        group: Group,
        shards: &[u32],
        lookups: &[Lookup],
        len_max: usize,
    ) -> io::Result<Proven<Found>> {
        self.pass(self.store.read(group, shards, lookups, len_max)).await
    }

    async fn due(&self, group: Group, scans: &Scans) -> io::Result<Proven<Page>> {
        self.pass(self.store.due(group, scans)).await
    }

    async fn poll(&self, after: &[(Group, Position)], now: Now) -> io::Result<Polled> {
        self.pass(self.store.poll(after, now)).await
    }

    async fn find(&self, name: &str) -> io::Result<Option<(Group, u32)>> {
        self.pass(self.store.find(name)).await
    }

    async fn list(&self, group: Group, shard: u32, from: &str, limit: u32) -> io::Result<Proven<String>> {
        self.pass(self.store.list(group, shard, from, limit)).await
    }

    async fn messages(&self, group: Group, selection: &Selection) -> io::Result<Selected> {
        self.pass(self.store.messages(group, selection)).await
    }

    async fn expects_group(&self, name: &str) -> io::Result<bool> {
        self.pass(self.store.expects_group(name)).await
    }

    async fn has_withdrawn_group(&self, group: Group) -> io::Result<bool> {
        self.pass(self.store.has_withdrawn_group(group)).await
    }

    async fn probe_reads_and_commits(&self, group: Group) -> io::Result<()> {
        self.pass(self.store.probe_reads_and_commits(group)).await
    }
}
