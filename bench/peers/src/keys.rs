//! Member keys beside chitchat: the same work for each, in one run, over UDP on loopback. Then our core alone,
//! simulated, as the keys and the nodes grow.

mod simulated;
mod systems;

use std::time::{Duration, Instant};

use systems::{Chitchat, Ours, System};

const S: Duration = Duration::from_secs(1);

/// Nothing is waited for longer.
const TIMEOUT: Duration = Duration::from_secs(240);

/// The interval of chitchat's own tests.
const FAST: Duration = Duration::from_millis(50);

/// At 50 ms, 64 nodes of chitchat need more than a small machine has.
const FAST_FOR_64: Duration = Duration::from_millis(250);

type Part = fn();

const PARTS: [(&str, Part); 5] = [
    ("change", || each("One change, known to all of 64", FAST_FOR_64, change)),
    ("traffic", || each("12 nodes with 200 keys of 100 B; UDP payload sent by a node", FAST, traffic)),
    ("newcomer", || each("A newcomer to 10 nodes with 1 MB each", FAST, newcomer)),
    ("growth", simulated::print),
    ("join", || each("A newcomer to 10 nodes without keys", FAST, bare_newcomer)),
];

pub(crate) fn compare(part: Option<&str>) {
    PARTS.iter().filter(|(name, _)| part.is_none_or(|part| part == *name)).for_each(|(_, measure)| measure());
}

/// Measures ours, chitchat at its default interval, and chitchat at a fast one.
fn each(title: &str, fast: Duration, measure: impl AsyncFn(&mut dyn System) -> String) {
    println!("\n{title}");
    let names = ["ours", "chitchat, 1 s", &format!("chitchat, {fast:?}")];
    let systems: [Box<dyn System>; 3] =
        [Box::new(Ours::new()), Box::new(Chitchat::new(S)), Box::new(Chitchat::new(fast))];
    for (name, mut system) in names.into_iter().zip(systems) {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            println!("  {name:<16} {}", measure(&mut *system).await);
            system.stop().await;
        });
    }
}

/// Letters that do not repeat, because chitchat compresses what it sends.
fn text(seed: usize, len: usize) -> String {
    let mut draws = cluster_types::Seed::new(seed as u64).stream();
    (0..len).map(|_| char::from(b'0' + draws.below(64) as u8)).collect()
}

/// The time until `holds` is true for all `nodes`, to a millisecond or two.
async fn until(nodes: std::ops::Range<usize>, holds: impl AsyncFn(usize) -> bool) -> Duration {
    let began = Instant::now();
    for node in nodes {
        while !holds(node).await {
            assert!(began.elapsed() < TIMEOUT, "node {node} did not get there within {TIMEOUT:?}");
            tokio::time::sleep(S / 1_000).await;
        }
    }
    began.elapsed()
}

async fn form(system: &mut dyn System, nodes: usize) {
    for _ in 0..nodes {
        system.add().await;
    }
    until(0..nodes, async |node| system.members(node).await == nodes).await;
}

/// Gives each node keys, and waits until every node has them all.
async fn fill(system: &dyn System, nodes: usize, keys: usize, len: usize) {
    for node in 0..nodes {
        system.set(node, (0..keys).map(|k| (format!("key/{k:04}"), text(node * keys + k, len))).collect()).await;
    }
    until(0..nodes, async |node| system.count(node).await == nodes * keys).await;
}

async fn change(system: &mut dyn System) -> String {
    form(system, 64).await;
    fill(system, 64, 1, 100).await;
    tokio::time::sleep(20 * S).await;
    let mut times = Vec::new();
    for round in 0..21 {
        let (writer, value, began) = (round * 3, text(1_000 + round, 100), Instant::now());
        system.set(writer, vec![("key/0000".to_owned(), value.clone())]).await;
        until(0..64, async |node| system.has(node, writer, "key/0000", &value).await).await;
        times.push(began.elapsed());
        tokio::time::sleep(S / 4).await;
    }
    times.sort();
    format!("median {:.1?}, worst of 21 {:.1?}", times[10], times[20])
}

/// Bytes a second for each of 12 nodes, over 20 s in which `work` is called every twelfth of a second.
async fn rate(system: &dyn System, work: impl AsyncFn(usize)) -> f64 {
    let (before, began, mut ticks) = (system.sent(), Instant::now(), tokio::time::interval(S / 12));
    for tick in 0..240 {
        ticks.tick().await;
        work(tick).await;
    }
    ticks.tick().await;
    system.sent().saturating_sub(before) as f64 / 12.0 / began.elapsed().as_secs_f64()
}

async fn traffic(system: &mut dyn System) -> String {
    form(system, 12).await;
    tokio::time::sleep(15 * S).await;
    let without = rate(system, async |_| {}).await;
    fill(system, 12, 200, 100).await;
    tokio::time::sleep(5 * S).await;
    let with = rate(system, async |_| {}).await;
    let change =
        async |tick| system.set(tick % 12, vec![(format!("key/{:04}", tick / 12), text(9_000 + tick, 100))]).await;
    let busy = rate(system, change).await;
    format!("at rest {without:.0} B/s without keys, {with:.0} B/s with; each changing one a second {busy:.0} B/s")
}

async fn arrive(system: &mut dyn System, keys: usize) -> String {
    form(system, 10).await;
    fill(system, 10, keys, 1_000).await;
    let began = Instant::now();
    system.add().await;
    until(10..11, async |node| system.members(node).await == 11).await;
    let member = began.elapsed();
    until(10..11, async |node| system.count(node).await == 10 * keys).await;
    format!("knows all members after {member:.1?}, all keys after {:.1?}", began.elapsed())
}

async fn newcomer(system: &mut dyn System) -> String {
    arrive(system, 1_000).await
}

async fn bare_newcomer(system: &mut dyn System) -> String {
    arrive(system, 0).await
}
