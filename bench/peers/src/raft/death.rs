//! How long no write succeeds after the leader is stopped or killed.

use std::net::Ipv4Addr;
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
const SPAN: Duration = Duration::from_secs(1);

/// A pause that begins later than this after the signal has another cause.
const CAUSED: Duration = Duration::from_millis(200);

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
    let mut group = Group::start(Between::Links, [Ipv4Addr::LOCALHOST; 3]);
    let client = Arc::new(runtime.block_on(client(group.dir.path(), &group.addrs)));
    println!("| the leader | longest pause between writes: least, median, most of {DEATHS}, ms |\n|---|---|");
    for (what, signal) in [("stops", libc::SIGTERM), ("is killed", libc::SIGKILL)] {
        let mut pauses = Vec::new();
        for _ in 0..DEATHS {
            let leader = runtime.block_on(leader(&client, group.addrs.len()));
            let over = Arc::new(AtomicBool::new(false));
            let writers: Vec<_> =
                (0..4).map(|_| runtime.spawn(write(Arc::clone(&client), Arc::clone(&over)))).collect();
            std::thread::sleep(SPAN);
            let signalled = Instant::now();
            group.signal(leader, signal);
            std::thread::sleep(SPAN);
            over.store(true, Ordering::Relaxed);
            let mut written: Vec<_> =
                writers.into_iter().flat_map(|writer| runtime.block_on(writer).expect("no panic")).collect();
            written.sort_unstable();
            let caused = written.windows(2).filter(|pair| pair[1] > signalled && pair[0] < signalled + CAUSED);
            pauses.push(caused.map(|pair| pair[1] - pair[0]).max().expect("another one leads"));
            group.restart(leader);
        }
        pauses.sort_unstable();
        let [least, median, most] = [0, DEATHS / 2, DEATHS - 1].map(|place| pauses[place].as_secs_f64() * 1e3);
        println!("| {what} | {least:.0}, {median:.0}, {most:.0} |");
    }
}
