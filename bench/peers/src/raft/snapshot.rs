//! The effect of a large snapshot on concurrent writes, and its speed compared with the same bytes on a bulk stream.
//! One such stream is discarded by the receiver, and one is written to a file, as a snapshot is. Neither is read back
//! or hashed.
//!
//! The receiver has a disk of its own, as another machine would: in memory, if the system has a file system there.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::{Channel, Cluster, NodeId, stream_fn};
use cluster_raft::openraft::async_runtime::WatchReceiver;
use cluster_raft::openraft::{Config, SnapshotPolicy};
use raft_kv::change::{Change, Nothing, Ticket, Write};
use raft_kv::node::Replica;
use raft_kv::protocol::{Asked, Operation};
use raft_kv::store::Store;
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::clients::quantile;
use super::node::name;

const MIB: usize = 1 << 20;
const VALUES: usize = 1_024;

/// The size of each value. The store uses pages whose size is a power of two, and needs a little space itself.
const VALUE: usize = MIB - 4_096;

const WRITERS: u64 = 16;

/// The delay between two writes of one writer: all writers together use a third of what the nodes can do.
const PACE: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The snapshot's rate limit in the second run, in bytes per second.
const RATE: u64 = 32 << 20;

/// The length of the run without a snapshot, for comparison.
const SPAN: Duration = Duration::from_secs(10);

const SINK: Channel = Channel(30);
const FILE: Channel = Channel(31);

/// Reads a stream, into a file if there is one, and confirms its end with one byte.
async fn sink(mut stream: LinkStream, file: Option<PathBuf>) {
    let mut piece = Vec::with_capacity(MIB);
    let mut file = match &file {
        Some(path) => Some(File::create(path).await.expect("a file")),
        None => None,
    };
    while (&mut stream).take(MIB as u64).read_to_end(&mut piece).await.is_ok_and(|read| read > 0) {
        if let Some(file) = &mut file {
            file.write_all(&piece).await.expect("written");
        }
        piece.clear();
    }
    if let Some(mut file) = file {
        file.flush().await.expect("written");
    }
    // The sender may be gone.
    let _ = stream.write_all(&[1]).await;
    let _ = stream.shutdown().await;
}

async fn start(dir: &Path, another: &Path, rate: Option<u64>) -> Vec<(Cluster, Replica)> {
    let authority = Cluster::local_authority("bench").expect("keys");
    let mut nodes: Vec<(Cluster, Replica)> = Vec::new();
    for place in 0..4 {
        let name = name(place);
        let cluster = Cluster::local(name.as_str(), &authority).start().await.expect("it starts");
        if let Some((first, _node)) = nodes.first() {
            cluster.join([first.local_addr()]).await.expect("it joins");
        }
        let dir = if place == 3 { another } else { dir };
        let file = dir.join("file");
        cluster.router().on_stream(SINK, stream_fn(|_, stream| sink(stream, None))).expect("nobody has it");
        let into_file = stream_fn(move |_, stream| sink(stream, Some(file.clone())));
        cluster.router().on_stream(FILE, into_file).expect("nobody has it");
        let store = Store::open(&dir.join(name.as_str())).expect("a store");
        // Builds a snapshot only when one is requested.
        let config = Config { snapshot_policy: SnapshotPolicy::Never, ..cluster_raft::config() };
        // The leader sends nothing while it purges a gibibyte, which takes seconds. It must stay the leader, because
        // only it has the snapshot.
        let config = Config { election_timeout_min: 5_000, election_timeout_max: 6_000, ..config };
        let node = Replica::start_as(&cluster, &store, |raft| match rate {
            None => raft.config(config),
            Some(rate) => raft.config(config).snapshot_rate(rate),
        });
        let node = node.await.expect("it takes part");
        nodes.push((cluster, node));
    }
    let voters: Vec<NodeId> = nodes[..3].iter().map(|(cluster, _node)| cluster.node().clone()).collect();
    nodes[0].1.found(&voters).await.expect("it is one of them");
    nodes
}

async fn put(leader: &Replica, writer: u64, number: u64, (key, value): (String, Bytes)) {
    let write = Write { ticket: Ticket { client: writer + 1, number }, change: Change::Put(key, value) };
    let asked = Asked { operation: Operation::Write(write), forwarded: false };
    let began = Instant::now();
    while let Err(refusal) = leader.answer(asked.clone()).await {
        assert!(began.elapsed() < TIMEOUT, "{refusal}");
        tokio::time::sleep(PACE).await;
    }
}

/// Writes the values, and leaves them in the snapshot only.
async fn fill(leader: &Replica) {
    let mut writers = JoinSet::new();
    for writer in 0..4 {
        let leader = leader.clone();
        writers.spawn(async move {
            for number in (writer..VALUES as u64).step_by(4) {
                // Random data, which neither disk nor link can compress.
                let value: Vec<u8> =
                    (0..VALUE as u64 / 8).flat_map(|word| blend(number << 20 | word).to_le_bytes()).collect();
                put(&leader, 1_000 + writer, number + 1, (format!("large/{number}"), value.into())).await;
            }
        });
    }
    writers.join_all().await;
    let raft = leader.raft();
    let last = raft.metrics().borrow_watched().last_log_index.expect("a log");
    raft.trigger().snapshot().await.expect("asked for");
    let made = raft.wait(Some(Duration::from_secs(300)));
    made.metrics(|metrics| metrics.snapshot.is_some_and(|id| id.index >= last), "a snapshot").await.expect("made");
    raft.trigger().purge_log(last).await.expect("asked for");
    let gone = raft.wait(Some(TIMEOUT));
    gone.metrics(|metrics| metrics.purged.is_some_and(|id| id.index >= last), "a short log").await.expect("purged");
    // Returns when the store has finished the purge.
    put(leader, 2_000, 1, ("purged".to_owned(), Bytes::new())).await;
}

const fn blend(number: u64) -> u64 {
    let number = (number ^ (number >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    number ^ (number >> 29)
}

/// Measures how long writes take while `work` is running.
async fn beside<T>(
    leader: &Replica,
    numbers: &Arc<AtomicU64>,
    work: impl Future<Output = T>,
) -> (T, [Duration; 2], f64) {
    let (over, mut writers, began) = (Arc::new(AtomicBool::new(false)), JoinSet::new(), Instant::now());
    for writer in 0..WRITERS {
        let (leader, over, numbers) = (leader.clone(), Arc::clone(&over), Arc::clone(numbers));
        writers.spawn(async move {
            let (mut took, mut turns) = (Vec::new(), tokio::time::interval(PACE));
            turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while !over.load(Ordering::Relaxed) {
                turns.tick().await;
                let (number, asked) = (numbers.fetch_add(1, Ordering::Relaxed), Instant::now());
                put(&leader, writer, number, (format!("small/{writer}"), Bytes::from_static(&[b'x'; 100]))).await;
                took.push(asked.elapsed());
            }
            took
        });
    }
    let done = work.await;
    over.store(true, Ordering::Relaxed);
    let mut took = writers.join_all().await.concat();
    let per_second = took.len() as f64 / began.elapsed().as_secs_f64();
    (done, [50, 99].map(|part| quantile(&mut took, part)), per_second)
}

fn print(what: &str, mib_per_second: Option<f64>, ([half, most], per_second): ([Duration; 2], f64)) {
    let [half, most] = [half, most].map(|took| took.as_secs_f64() * 1e3);
    let rate = mib_per_second.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
    println!("| {what} | {rate} | {per_second:.0} | {half:.1} | {most:.1} |");
}

async fn bulk(from: &Cluster, to: &NodeId, channel: Channel) -> f64 {
    let (piece, began) = (vec![7; MIB], Instant::now());
    let mut stream = from.open_bulk(to, channel, TIMEOUT).await.expect("it takes streams");
    for _ in 0..VALUES {
        stream.write_all(&piece).await.expect("written");
    }
    stream.shutdown().await.expect("written");
    stream.read_u8().await.expect("all has arrived");
    VALUES as f64 / began.elapsed().as_secs_f64()
}

/// Adds the node as a learner; returns the speed of its snapshot, and how long it took to install.
async fn snapshot(leader: &Replica, late: &Replica) -> (f64, Duration) {
    leader.raft().add_learner(late.raft().id(), Nothing::new(), false).await.expect("it learns");
    let (mut began, mut last, mut arrived) = (None, 0, Instant::now());
    while late.raft().traffic().snapshots_received == 0 {
        let received = late.raft().traffic().snapshot_bytes_received;
        if received > last {
            (last, arrived) = (received, Instant::now());
            began.get_or_insert(arrived);
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let began = began.expect("it came in pieces");
    (last as f64 / MIB as f64 / (arrived - began).as_secs_f64(), arrived.elapsed())
}

/// Measures writes next to each of four kinds of load or, with a rate limit, next to the snapshot only.
async fn compare(rate: Option<u64>) {
    let dir = tempfile::tempdir().expect("a directory");
    let another = tempfile::tempdir_in("/dev/shm").or_else(|_not_there| tempfile::tempdir()).expect("a directory");
    let nodes = start(dir.path(), another.path(), rate).await;
    let mut raft = nodes[0].1.raft().metrics();
    let leader = raft.wait_until(|metrics| metrics.current_leader.is_some()).await.expect("it runs").current_leader;
    let place = nodes.iter().position(|(_cluster, node)| Some(node.raft().id()) == leader).expect("one of them");
    let ((cluster, leader), (to, late)) = (&nodes[place], &nodes[3]);
    fill(leader).await;
    let numbers = Arc::new(AtomicU64::new(1));
    let what = if let Some(rate) = rate {
        format!("the snapshot, {} MiB a second at most", rate / MIB as u64)
    } else {
        let ((), took, rate) = beside(leader, &numbers, tokio::time::sleep(SPAN)).await;
        print("nothing", None, (took, rate));
        for (what, channel) in [("a bulk stream", SINK), ("a bulk stream into a file", FILE)] {
            let (speed, took, rate) = beside(leader, &numbers, bulk(cluster, to.node(), channel)).await;
            print(what, Some(speed), (took, rate));
        }
        "the snapshot".to_owned()
    };
    let ((speed, installed), took, rate) = beside(leader, &numbers, snapshot(leader, late)).await;
    print(
        &format!("{what}; installed {:.1} s after its last byte", installed.as_secs_f64()),
        Some(speed),
        (took, rate),
    );
    for (cluster, _node) in &nodes {
        cluster.shutdown(TIMEOUT).await;
    }
}

pub(super) fn measure() {
    println!("| beside the writes | MiB/s | writes/s | half within, ms | 99 of 100 within, ms |");
    println!("|---|---|---|---|---|");
    for rate in [None, Some(RATE)] {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(compare(rate));
    }
}
