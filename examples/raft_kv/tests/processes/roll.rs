//! This version in one group with 0.9.0, which can run three versions of openraft. `cargo xtask suite roll` builds a
//! program of 0.9.0 for each.

mod pair;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use outside_tools::stage::{TIMEOUT, checked};
use outside_tools::wait::{self, ensure};
use raft_kv::change::Change;
use raft_kv::client::Client;
use raft_kv::protocol::Status;
use rustix::process::Signal;

use crate::SOON;
use crate::store::{Store, TODAY};
use crate::users::Users;

const ON_STABLE: &str = "raft_kv_stable";
const ON_THE_ALPHA: &str = "raft_kv";
const ON_OPENRAFT_0_9: &str = "raft_kv_openraft_0_9";

const NODES: [usize; 3] = [1, 2, 3];

/// A node takes a snapshot after 5,000 entries, and then keeps the last 1,000. So this many always purge its log.
const ENTRIES_MAX: usize = 7_000;

const LOOK: Duration = Duration::from_millis(20);

/// A program of 0.9.0.
fn released(name: &str) -> PathBuf {
    let releases = std::env::var_os("INTEGRATION_RELEASES").expect("run this through `cargo xtask suite roll`");
    Path::new(&releases).join("0.9.0").join(name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn three_nodes_roll_from_stable_openraft_and_back() {
    roll(ON_STABLE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn three_nodes_roll_from_the_alpha_and_back() {
    roll(ON_THE_ALPHA).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: cargo xtask suite roll"]
async fn three_nodes_roll_from_openraft_0_9_and_back() {
    roll(ON_OPENRAFT_0_9).await;
}

async fn roll(name: &str) {
    let released = released(name);
    let store = Store::start_on(NODES.len(), &released).await;
    let users = Users::start(&store).await;
    let writer = store.client(NODES).await;
    let mut roll = Roll { store, users, writer, keys: 0 };
    roll.all_to(Path::new(TODAY), [3, 2, 1]).await;
    roll.all_to(&released, [1, 2, 3]).await;
    let report = roll.users.end(SOON).await;
    checked(3, &format!("{name} of 0.9.0 and back, with snapshots and kills: all have {} keys; {report}", roll.keys));
}

/// A group whose users' history is checked at the end. They overwrite their keys, which could hide a loss in a
/// snapshot. So a further client writes each of its keys once.
struct Roll {
    store: Store,
    users: Users,
    writer: Client,
    /// How many of the writer's keys are acknowledged.
    keys: usize,
}

impl Roll {
    async fn all_to(&mut self, program: &Path, [first, second, third]: [usize; 3]) {
        // Both others still run the former program, so one of them sends the snapshot.
        self.store.stop(first, Signal::KILL).await;
        self.write_until_purged([second, third]).await;
        self.start(first, program).await;

        self.store.stop(second, Signal::TERM).await;
        self.write().await;
        self.start(second, program).await;

        let leader = self.users.leader().await;
        self.store.stop(leader, Signal::KILL).await;
        self.write().await;
        self.start(leader, &self.store.programs[leader].clone()).await;

        self.store.stop(third, Signal::TERM).await;
        self.write().await;
        self.start(third, program).await;

        for node in NODES {
            self.assert_has_every_key(node).await;
        }
    }

    /// Writes a hundred keys, each in an entry of its own.
    async fn write(&mut self) {
        for _ in 0..100 {
            let (key, value) = pair_of(self.keys);
            self.writer.change(Change::Put(key, value)).await.expect("a majority runs");
            self.keys += 1;
        }
    }

    /// Writes until neither node has the entries that the stopped one needs next.
    async fn write_until_purged(&mut self, nodes: [usize; 2]) {
        // Whatever the stopped node has of the present log comes before these entries.
        self.write().await;
        let lacked = self.status(self.users.leader().await).await.last;
        let keys_max = self.keys + ENTRIES_MAX;
        for node in nodes {
            let client = self.store.client([node]).await;
            while client.status().await.expect("it answers").purged < lacked {
                assert!(self.keys < keys_max, "n{node} does not purge its log");
                self.write().await;
            }
        }
    }

    /// Starts a node, and waits until it has caught up.
    async fn start(&mut self, node: usize, program: &Path) {
        self.store.programs[node] = program.to_owned();
        self.store.run(node).await;
        self.catch_up(node).await;
    }

    async fn status(&self, node: usize) -> Status {
        self.store.client([node]).await.status().await.expect("it answers")
    }

    async fn catch_up(&self, node: usize) -> Client {
        let wanted = self.status(self.users.leader().await).await.applied;
        let client = self.store.client([node]).await;
        wait::until(TIMEOUT, LOOK, async || {
            let status = client.status().await.map_err(|error| error.to_string())?;
            ensure(status.applied >= wanted, format!("entry {wanted} is applied: {status:?}"))
        })
        .await;
        client
    }

    async fn assert_has_every_key(&self, node: usize) {
        let client = self.catch_up(node).await;
        let check = async |number| {
            let (key, value) = pair_of(number);
            assert_eq!(client.peek(&key).await.expect("it answers"), Some(value), "{key} at n{node}");
        };
        stream::iter(0..self.keys).for_each_concurrent(32, check).await;
    }
}

fn pair_of(number: usize) -> (String, Bytes) {
    (format!("once-{number}"), number.to_string().into())
}
