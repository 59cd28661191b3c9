//! The core of member keys alone, on the network of its tests: paths of 1 ms, and stand-ins for hashes and signatures.

#[path = "../../../../crates/cluster-gossip/tests/it/keys/net.rs"]
mod net;

use std::time::Duration;

use cluster_gossip::member_keys::KeyBatch;
use cluster_types::Seed;
use cpu_time::ThreadTime;

use net::Net;

const MS: Duration = Duration::from_millis(1);

/// As in the monitoring graph, each node has links to two others on each ring.
const RINGS: usize = 10;

/// So that the keys of all fit into one process.
const NODES_PER_WRITER: usize = 50;

pub(super) fn print() {
    println!("\nSimulated; one node in {NODES_PER_WRITER} writes, values of 100 B. A copy is one key at one reader");
    for (nodes, keys) in [(100, 20), (100, 200), (100, 2_000), (1_000, 20)] {
        println!("  {nodes:>5} nodes, {keys:>4} keys: {}", measure(nodes, keys));
    }
}

fn linked(nodes: usize) -> Net {
    let (mut net, mut draws) = (Net::new(nodes, 1), Seed::new(1).stream());
    (0..nodes).for_each(|i| (0..nodes).for_each(|j| net.tell(i, j, true)));
    let mut ring = Vec::from_iter(0..nodes);
    for _ in 0..RINGS {
        draws.shuffle(&mut ring);
        (0..nodes).for_each(|at| net.link(ring[at], ring[(at + 1) % nodes], true));
    }
    net.run_for(1_000 * MS);
    net
}

/// The simulated time until all nodes know the latest versions of the first `writers`.
fn spread(net: &mut Net, writers: usize) -> Duration {
    let began = net.now;
    while !(0..writers).all(|writer| net.all_know(writer)) {
        net.run_for(MS);
        net.shown.clear();
    }
    net.now.since(began)
}

fn measure(nodes: usize, keys: usize) -> String {
    let (mut net, writers) = (linked(nodes), nodes / NODES_PER_WRITER);
    let (memory, cpu, copies) = (allocated(), ThreadTime::now(), (nodes * writers * keys) as f64);
    let all = (0..keys).fold(KeyBatch::new(), |batch, k| batch.set(&format!("key/{k:04}"), [k as u8; 100]));
    (0..writers).for_each(|writer| net.write(writer, all.clone()));
    let filled = spread(&mut net, writers);
    net.run_for(30_000 * MS);
    let (work, held) = (cpu.elapsed().as_secs_f64() * 1e6 / copies, (allocated() - memory) / copies);
    let (sent, cpu) = (net.sent.0, ThreadTime::now());
    net.write(0, KeyBatch::new().set("key/0000", [255; 100]));
    let changed = spread(&mut net, 1);
    let (messages, each) = (net.sent.0 - sent, cpu.elapsed() / nodes as u32);
    format!(
        "all in {filled:?}, {work:.1} µs and {held:.0} B a copy; a change in {changed:?}, {messages} messages, {each:.0?} a node"
    )
}

/// The bytes of the heap that are in use.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn allocated() -> f64 {
    // SAFETY: it has no arguments, and only reads the allocator's counters.
    let heap = unsafe { libc::mallinfo2() };
    (heap.uordblks + heap.hblkhd) as f64
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn allocated() -> f64 {
    f64::NAN
}
