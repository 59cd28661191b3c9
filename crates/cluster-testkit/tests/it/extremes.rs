//! A zero, or the largest duration, count or size, causes no panic that is not documented.

use std::io::ErrorKind;
use std::panic::catch_unwind;
use std::time::Duration;

use cluster_pool::{PoolConfig, Router};
use cluster_testkit::links::TestServer;
use cluster_testkit::net::{Bandwidth, Latency, LinkModel};
use cluster_testkit::scenario::{Level, Scenario};
use cluster_testkit::storage::{StaleServer, StoreCosts, Volume};
use cluster_testkit::world::Work;
use cluster_testkit::{
    Act, EngineWorld, SimStore, Simulation, StackConfig, StackWorld, StoreFault, TestCluster, Wire, WorldConfig, play,
};

const S: Duration = Duration::from_secs(1);

/// One extreme in each type.
#[derive(Debug, Clone, Copy)]
struct Extreme {
    span: Duration,
    count: u64,
    size: usize,
    signed: i64,
}

const EXTREMES: [Extreme; 2] = [
    Extreme { span: Duration::ZERO, count: 0, size: 0, signed: i64::MIN },
    Extreme { span: Duration::MAX, count: u64::MAX, size: usize::MAX, signed: i64::MAX },
];

type Row = (&'static str, fn(Extreme));

const ROWS: &[Row] = &[
    ("Scenario::at", |x| assert_eq!(two().at(x.span, Act::Heal).check().is_ok(), x.count == 0)),
    ("Scenario::then_quiet", |x| assert_eq!(two().then_quiet(x.span).check().is_ok(), x.count == 0)),
    ("Scenario::cluster", |x| assert!(Scenario::new("x").cluster(x.size).check().is_err())),
    ("Expect::crash_known_within_ms", |x| {
        run(&two().at(S, Act::Crash(1)).expecting(|e| e.crash_known_within_ms = Some(x.count)))
    }),
    ("Expect::leave_known_within_ms", |x| {
        run(&two().at(S, Act::Leave(1)).expecting(|e| e.leave_known_within_ms = Some(x.count)))
    }),
    ("Expect::met_within_ms", |x| {
        run(&two().at(S, Act::Start { node: 2, seeds: vec![0] }).expecting(|e| e.met_within_ms = Some(x.count)))
    }),
    ("Act::Burst", |x| act(Act::Burst { from: 0, to: 1, messages: x.count })),
    ("Act::Broadcast", |x| act(Act::Broadcast { node: 0, bytes: x.size })),
    ("Act::GoAway", |x| act(Act::GoAway { node: 1, back_within_ms: x.count })),
    ("Act::Disk", |x| act(Act::Disk { node: 1, slow_by_ms: x.count, full: false })),
    ("Act::Rotate", |x| act(Act::Rotate { node: 1, valid_s: x.count })),
    ("Act::Start", |x| act(Act::Start { node: 2, seeds: vec![x.size] })),
    ("Latency::Constant", |x| act(Act::Links(LinkModel::lan().with_latency(Latency::Constant(x.span))))),
    ("Latency::Exponential", |x| act(Act::Links(LinkModel::lan().with_latency(Latency::Exponential(x.span, x.span))))),
    ("Bandwidth", |x| {
        let bandwidth = Some(Bandwidth { bytes_per_s: x.count, queue_bytes: x.count });
        act(Act::Links(LinkModel { bandwidth, mtu: x.size, ..LinkModel::lan() }));
    }),
    ("Simulation::swarm", |x| assert!(Simulation::new(2).swarm(S..x.span).try_run().is_err())),
    ("Simulation::nemesis", |x| assert!(Simulation::new(2).nemesis(S..x.span, |_| async {}).try_run().is_err())),
    ("Simulation::restart", |x| assert!(Simulation::new(2).restart(S..x.span, x.size).try_run().is_err())),
    ("StackConfig", |x| {
        let mut world = stack(StackConfig { traffic: Some(x.span), handling: x.span, ..StackConfig::default() });
        assert!(world.run_until(x.span, StackWorld::is_converged).is_some());
    }),
    ("StackWorld::go_away", |x| in_stack(|world| world.go_away(1, x.span))),
    ("StackWorld::transfer", |x| in_stack(|world| world.transfer(0, 1, x.count))),
    ("StackWorld::ping_pong", |x| in_stack(|world| world.ping_pong(0, 1, x.count))),
    ("StackWorld::drift and step_wall_clock", |x| {
        in_stack(|world| {
            world.step_wall_clock(1, x.signed);
            world.drift(1, x.signed);
            world.run_for(S);
        })
    }),
    ("EngineWorld::go_away", |x| {
        let mut world = EngineWorld::new(WorldConfig::default(), x.count);
        world.start_joined(2);
        world.go_away(1, x.span);
        world.run_for(S);
    }),
    ("Work", |x| {
        let mut work = Work::default();
        [work.handshakes, work.signatures, work.packets, work.bytes] = [x.count; 4];
        assert_eq!([work, work].into_iter().sum::<Work>().cpu_time().is_zero(), x.count == 0);
    }),
    ("DiskFile", disk_file),
    ("Volume::of", |x| assert_eq!(Volume::of([x.size; 2]).bytes, x.size)),
    ("SimStore::new", |x| query(&SimStore::new((), x.span, x.size.max(1)).pool(x.size.max(1)), x)),
    ("StoreCosts", |x| {
        let (store, mut costs) = (SimStore::new((), S, 1), StoreCosts::default());
        [costs.there, costs.back, costs.row_read, costs.row_written, costs.megabyte] = [x.span; 5];
        store.set_costs(costs);
        query(&store, x);
    }),
    ("StoreFault", |x| {
        for fault in [
            StoreFault::Slow(x.span),
            StoreFault::LateWrites { one_in: 1, by: x.span },
            StoreFault::LostReplies { one_in: x.count },
        ] {
            let store = SimStore::new((), S, 1);
            store.set_fault(Some(fault));
            store.set_stale(Some(StaleServer::Replica { one_in: x.count }));
            query(&store, x);
        }
    }),
    ("TestNode::stop", |x| {
        paused(async {
            TestCluster::new(Wire::memory()).node("a", Router::new(), PoolConfig::new()).stop(x.span).await;
        })
    }),
    ("TestServer::start_all", |_| paused(async { assert!(TestServer::start_all(0).is_empty()) })),
];

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn extremes() {
    let cases = ROWS.iter().flat_map(|row| EXTREMES.map(|x| (row, x)));
    let failed = cases.filter(|((_, row), x)| catch_unwind(|| row(*x)).is_err());
    let failed: Vec<String> = failed.map(|((name, _), x)| format!("{name} with {}", x.count)).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn a_world_that_would_fill_the_memory_names_its_limit() {
    let too_large: [fn(); 4] = [
        || EngineWorld::new(WorldConfig::default(), 0).start_cluster(usize::MAX),
        || EngineWorld::new(WorldConfig::default(), 0).start_joined(usize::MAX),
        || StackWorld::new(StackConfig::default(), 0).start_cluster(usize::MAX),
        || in_stack(|world| world.burst(0, 1, u64::MAX)),
    ];
    for call in too_large {
        let words = catch_unwind(call).unwrap_err().downcast::<String>().unwrap();
        assert!(words.contains("the limit is"), "{words}");
    }
}

fn two() -> Scenario {
    Scenario::new("extremes").cluster(2).then_quiet(2 * S)
}

fn act(act: Act) {
    run(&two().at(S, act));
}

/// A scenario may be refused or break a promise, but no task may panic.
fn run(scenario: &Scenario) {
    for level in [Level::L0, Level::L1] {
        let findings = format!("{:?}", play::run(scenario, level, u64::MAX).findings);
        assert!(!findings.contains("panic"), "{findings}");
    }
}

fn stack(config: StackConfig) -> StackWorld {
    let mut world = StackWorld::new(config, 0);
    world.start_cluster(2);
    world.run_for(S);
    world
}

fn in_stack(act: impl FnOnce(&mut StackWorld)) {
    let mut world = stack(StackConfig::default());
    act(&mut world);
    world.run_for(S / 50);
    // Ends what would go on for ever.
    world.crash(0);
    let troubles = world.stop_all();
    assert!(!troubles.concat().contains("panic"), "{troubles:?}");
}

fn disk_file(x: Extreme) {
    let simulation = Simulation::new(1).then_quiet(S).watchdog(Duration::MAX).workload(move |node| async move {
        let file = node.disk().open("file").await.unwrap();
        assert!(file.blocking().read_at(x.size, &mut [0]).is_err());
        for written in [file.set_len(x.size).await, file.write_at(x.size, b"x").await] {
            assert_eq!(written.err().map(|e| e.kind()), (x.size > 0).then_some(ErrorKind::StorageFull));
        }
    });
    simulation.try_run().unwrap();
}

fn query(store: &SimStore<()>, x: Extreme) {
    let volume = Volume { rows: x.size, bytes: x.size };
    paused(async {
        let read = || store.read_sized(move |()| ((), volume));
        let all = async { tokio::join!(read(), read(), store.query_sized(volume, |()| ())) };
        let _outcome = tokio::time::timeout(10 * S, all).await;
    });
    assert_eq!(store.usage().queries, 3);
}

fn paused(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap().block_on(test);
}
