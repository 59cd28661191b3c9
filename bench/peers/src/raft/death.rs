//! How long no write succeeds after the leader is killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv::change::Change;
use raft_kv::client::Client;

use super::clients::client;
use super::group::{Between, Group};
use super::node::name;

const DEATHS: usize = 10;

/// How long clients write before and after a death.
const SPAN: Duration = Duration::from_secs(3);

/// The current leader; a successful write proves that there is one.
async fn leader(client: &Client, size: usize) -> usize {
    loop {
        client.change(Change::Delete("nothing".to_owned())).await.expect("a leader is elected");
        let leader = client.status().await.expect("a node answers").leader.and_then(|leader| leader.node());
        if let Some(place) = (0..size).find(|place| leader.as_ref() == Some(&name(*place))) {
            return place;
        }
    }
}

/// Writes until told to stop, and returns when each write was acknowledged.
async fn write(client: Arc<Client>, over: Arc<AtomicBool>) -> Vec<Instant> {
    let mut written = Vec::new();
    while !over.load(Ordering::Relaxed) {
        client.change(Change::Put("key".to_owned(), Bytes::from_static(b"value"))).await.expect("written");
        written.push(Instant::now());
    }
    written
}

pub(super) fn measure() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut group = Group::start(Between::Links, 3);
    let client = Arc::new(runtime.block_on(client(group.dir.path(), &group.addrs)));
    let mut pauses = Vec::new();
    for _ in 0..DEATHS {
        let leader = runtime.block_on(leader(&client, group.addrs.len()));
        let over = Arc::new(AtomicBool::new(false));
        let writers: Vec<_> = (0..4).map(|_| runtime.spawn(write(Arc::clone(&client), Arc::clone(&over)))).collect();
        std::thread::sleep(SPAN);
        group.kill(leader);
        let killed = Instant::now();
        std::thread::sleep(SPAN);
        over.store(true, Ordering::Relaxed);
        let written = writers.into_iter().flat_map(|writer| runtime.block_on(writer).expect("no panic"));
        // Acknowledgements from the dead leader may arrive a moment after its death.
        let next = written.filter(|at| *at > killed + Duration::from_millis(50)).min().expect("another one leads");
        pauses.push(next - killed);
        group.restart(leader);
    }
    pauses.sort_unstable();
    let [least, median, most] = [0, DEATHS / 2, DEATHS - 1].map(|place| pauses[place].as_secs_f64() * 1e3);
    let config = cluster_raft::config();
    let [soonest, latest] =
        [config.election_timeout_min, config.election_timeout_max].map(|drawn| config.election_timeout_max + drawn);
    println!(
        "{DEATHS} leaders killed: the first write elsewhere after {least:.0} to {most:.0} ms, half within {median:.0} ms."
    );
    println!(
        "Followers hold an election {soonest} to {latest} ms after the last heartbeat, and there is one each {} ms.",
        config.heartbeat_interval
    );
}
