//! Six stores with logs on simulated disks, a web node and a client, under faults, while two operators change the layout.
//!
//! The judge knows only what callers were told: a read must return at least the version that was acknowledged for its key
//! before it began. Most keys are written once, so that no later write hides a loss.
#![expect(clippy::print_stderr, reason = "it reports its figures")]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::Rng;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{ConnectionConfig, NodeId, follow_members};
use cluster_replicas::{Change, DiskId, FirstLayout, Handoff, Layout, NewStore, Phase, Replicas, Ring, Store};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{Act, Nemesis, SimClient, SimNode, Simulation};
use outside_tools::sized;
use tokio::time::sleep;

use crate::db::{Db, S, get, put};

const STORES: usize = 6;
const FAULTS_END: Duration = Duration::from_secs(50);
const RUN_END: Duration = Duration::from_secs(130);

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

#[derive(Debug, Default)]
struct History {
    /// Counts the writes that have begun. It is their version, and the key of those that write a new one.
    writes: u64,
    acknowledged: BTreeMap<u64, u64>,
    /// The newest that any member has had.
    layout: Option<Layout>,
    lost_disks: BTreeSet<DiskId>,
    is_calm: bool,
    /// Whether a change has begun and finished after the faults, and has left no lost disk in the ring.
    is_healed: bool,
    is_audited: bool,
}

type Shared = Arc<Mutex<History>>;

impl History {
    fn has_lost(&self, ring: &Ring) -> bool {
        ring.stores().iter().any(|store| self.lost_disks.contains(&store.disk))
    }
}

/// Returns whether the read has succeeded.
async fn judged_read(replicas: &Replicas, history: &Shared, key: u64) -> Result<bool, String> {
    let acknowledged = history.lock().acknowledged.get(&key).copied();
    match get(replicas, key).await {
        Ok(found) if found < acknowledged => {
            Err(format!("key {key} reads {found:?} after {acknowledged:?} was acknowledged"))
        }
        outcome => Ok(outcome.is_ok()),
    }
}

async fn request(replicas: &Replicas, history: &Shared, draws: &mut Rng) -> Result<(), String> {
    let earlier = draws.below(history.lock().writes + 1);
    if draws.below(2) == 0 {
        return judged_read(replicas, history, earlier).await.map(drop);
    }
    history.lock().writes += 1;
    let version = history.lock().writes;
    let key = if draws.below(5) == 0 { earlier } else { version };
    if put(replicas, key, version).await.is_ok() {
        let mut history = history.lock();
        let acknowledged = history.acknowledged.entry(key).or_default();
        *acknowledged = version.max(*acknowledged);
    }
    Ok(())
}

async fn machine(node: SimNode, skips_keys: bool) -> Outcome {
    let cluster = node.start_joining(node.builder())?;
    let (replicas, history) = (Replicas::new(&cluster), node.shared::<Mutex<History>>());
    let start_store = async || -> Outcome {
        let db = Arc::new(Db::open(node.disk().open("log").await?, node.seed()).await?);
        let scanned = Arc::clone(&db);
        let handoff = move |handoff| {
            let is_skipped = skips_keys && matches!(handoff, Handoff::Copy(_));
            if is_skipped { Arc::default() } else { Arc::clone(&scanned) }.hand_off(handoff)
        };
        let store = replicas.store(Path::new("data"), handoff).await?;
        db.answer(&cluster, &store);
        node.expose(store);
        Ok(())
    };
    // The disk may be full.
    while node.index() < STORES && start_store().await.is_err() {
        sleep(S).await;
    }
    if [0, STORES].contains(&node.index()) {
        node.spawn(operate(node.clone(), replicas.clone(), Arc::clone(&history)));
    }
    let mut draws = node.rng("requests");
    while !history.lock().is_healed {
        request(&replicas, &history, &mut draws).await?;
        let known = replicas.layout();
        let version = |layout: &Option<Layout>| layout.as_ref().map(Layout::version);
        if version(&known) > version(&history.lock().layout) {
            history.lock().layout = known;
        }
        sleep(Duration::from_millis(draws.below(600))).await;
    }
    Ok(())
}

/// Every command may fail, and the operator just goes on.
async fn operate(node: SimNode, replicas: Replicas, history: Shared) {
    let (mut draws, names) = (node.rng("operator"), node.names());
    let mut repair: Option<Layout> = None;
    while !history.lock().is_healed {
        sleep(Duration::from_millis(draws.below(2_000))).await;
        let Some(layout) = replicas.layout() else {
            if node.boot() == 1 {
                // The two operators' layouts overlap.
                let stores = names[..3 + draws.below(2) as usize].iter().map(|name| new_store(name, &mut draws));
                let _any = replicas.create(&FirstLayout::new(Vec::from_iter(stores), 3), 3 * S).await;
            }
            continue;
        };
        let is_calm = history.lock().is_calm;
        match layout.next_ring() {
            Some(next) if layout.phase() == Phase::Copying => {
                if history.lock().has_lost(next) || (!is_calm && draws.below(4) == 0) {
                    let _any = replicas.abandon(layout.version(), 3 * S).await;
                }
            }
            Some(_) => {}
            None if repair.as_ref().and_then(Layout::next_ring) == Some(layout.ring()) => {
                history.lock().is_healed = true
            }
            None => {
                let change = draw_change(layout.ring(), &history.lock(), &names[..STORES], &mut draws);
                let Ok(plan) = replicas.plan(&change, S).await else { continue };
                let begun = replicas.apply(&plan, 3 * S).await.ok();
                repair = begun.filter(|_| is_calm && !history.lock().has_lost(&plan.ring));
            }
        }
    }
}

fn new_store(name: &NodeId, draws: &mut Rng) -> NewStore {
    NewStore::new(name.clone()).with_zone(["", "x", "y", "z"][draws.below(4) as usize])
}

fn draw_change(ring: &Ring, history: &History, names: &[NodeId], draws: &mut Rng) -> Change {
    let mut change = Change::new();
    for name in names.iter().cloned() {
        change = match (ring.stores().iter().find(|store| store.name == name), draws.below(6)) {
            (Some(store), _) if history.lost_disks.contains(&store.disk) => change.replacing(name.clone(), name),
            (Some(_), 0 | 1) => change.removing(name),
            (Some(store), 2) => change.with_weight(name, store.weight % 3 + 1),
            (None, 0..3) => change.adding(new_store(&name, draws)),
            _ => change,
        };
    }
    change
}

/// It sleeps through whole changes, and in the end reads every key that was acknowledged.
async fn client(sim: SimClient) -> Outcome {
    let (history, mut draws) = (sim.shared::<Mutex<History>>(), sim.rng("requests"));
    let connections = sim.connect(ConnectionConfig::new(sim.hosts())).await?;
    if draws.below(2) == 0 {
        follow_members(&connections, |_| true).await?;
    }
    let replicas = Replicas::of_client(&connections);
    while !history.lock().is_healed {
        if sim.now() > RUN_END - 20 * S {
            return Err(format!("no change has finished after the faults: {:?}", history.lock().layout).into());
        }
        for _ in 0..draws.below(6) {
            request(&replicas, &history, &mut draws).await?;
        }
        sleep(Duration::from_millis(draws.below(6_000))).await;
    }
    let keys = Vec::from_iter(history.lock().acknowledged.keys().copied());
    let read_in_the_end = async |key| {
        while !judged_read(&replicas, &history, key).await? {
            if sim.now() > RUN_END - 5 * S {
                return Err(format!("key {key} cannot be read after the faults"));
            }
            sleep(S).await;
        }
        Ok(())
    };
    for some in keys.chunks(32) {
        futures_util::future::try_join_all(some.iter().map(|key| read_in_the_end(*key))).await?;
    }
    history.lock().is_audited = !keys.is_empty();
    Ok(())
}

/// Faults overlap. An act that an earlier one has made impossible is left out.
async fn faults(nemesis: Nemesis) {
    let (history, mut draws) = (nemesis.shared::<Mutex<History>>(), nemesis.rng("faults"));
    let all = 0..nemesis.size();
    let mut repairs: BTreeMap<(Duration, usize), Act> = BTreeMap::new();
    while nemesis.now() < FAULTS_END - 5 * S || !repairs.is_empty() {
        sleep(Duration::from_millis(draws.below(2_000))).await;
        while let Some(repair) = repairs.first_entry().filter(|repair| repair.key().0 <= nemesis.now()) {
            let _impossible = nemesis.act(repair.remove()).await;
        }
        let node = draws.below(all.end as u64) as usize;
        if nemesis.now() >= FAULTS_END - 5 * S || repairs.keys().any(|(_, other)| *other == node) {
            continue;
        }
        let start = Act::Start { node, seeds: all.clone().filter(|other| *other != node).collect() };
        let disk = |slow_by_ms, full| Act::Disk { node, slow_by_ms, full };
        let (acts, repair) = match draws.below(9) {
            0 | 1 => (vec![Act::Crash(node)], start),
            2 => (vec![Act::Pause(node)], Act::Resume(node)),
            3 => {
                let (left, right) = all.clone().partition(|other| *other == node || draws.below(3) == 0);
                (vec![Act::Split(left, right)], Act::Heal)
            }
            4 => (vec![disk(draws.below(1_500), false)], disk(0, false)),
            5 => (vec![disk(0, true)], disk(0, false)),
            6 | 7 if may_wipe(&nemesis, &history, node) => (vec![Act::Crash(node), Act::Wipe(node)], start),
            _ => continue,
        };
        for act in acts {
            let _impossible = nemesis.act(act).await;
        }
        let until = nemesis.now() + Duration::from_millis(draws.below(10_000));
        repairs.insert((until.min(FAULTS_END - 4 * S), node), repair);
    }
    history.lock().is_calm = true;
}

/// The layout has at most one lost disk at a time, and none before it has changed once. If this is to be it, that is noted.
fn may_wipe(nemesis: &Nemesis, history: &Shared, node: usize) -> bool {
    let store =
        nemesis.nodes().into_iter().find(|other| other.index() == node).and_then(|node| node.exposed::<Store>());
    let mut history = history.lock();
    let is_whole =
        |layout: &Layout| ![layout.ring()].into_iter().chain(layout.next_ring()).any(|ring| history.has_lost(ring));
    let store =
        store.filter(|_| history.layout.as_ref().is_some_and(|layout| layout.version() > 1 && is_whole(layout)));
    store.is_some_and(|store| history.lost_disks.insert(store.disk()))
}

fn simulation(skips_keys: bool) -> Simulation {
    Simulation::new(STORES + 1)
        .at_least(STORES + 1)
        .over(LinkModel { reorder: 0.05, ..LinkModel::lan().with_loss(0.01) })
        .sharing(Mutex::<History>::default)
        .system(move |node| machine(node, skips_keys))
        .client(client)
        .nemesis(5 * S..FAULTS_END, faults)
        .then_quiet(RUN_END - FAULTS_END)
        .at_the_end("every acknowledged key was read", |end| {
            let history = end.shared::<Mutex<History>>();
            let history = history.lock();
            let version = history.layout.as_ref().map_or(0, Layout::version);
            let (keys, lost) = (history.acknowledged.len(), history.lost_disks.len());
            eprintln!("{keys} keys of {} writes, {version} versions, {lost} lost disks", history.writes);
            history.is_audited.then_some(()).ok_or_else(|| "the client has not".to_owned())
        })
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn every_read_finds_the_writes_before_it_and_changes_finish_once_faults_stop() {
    simulation(false).seeds(0..sized(2, 100)).run();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_judge_notices_a_scan_that_leaves_keys_out() {
    let directory = tempfile::tempdir().unwrap();
    let failure = simulation(true).try_run_into(directory.path(), Duration::ZERO).unwrap_err();
    assert!(failure.to_string().contains("was acknowledged"), "{failure}");
}
