//! One server's store answers late or not at all, while the other servers have it as usual.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_durable::store::{self, Arbiter, Tables};
use cluster_durable::{Durable, Settings};
use cluster_manager::{Cluster, NodeId, Profile, Token, TokenSource};
use cluster_testkit::{SimStore, StoreFault};
use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use outside_tools::postgres::Postgres;
use outside_tools::{first_of, skip_without};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

use crate::fleet::{Fleet, LATENCY, MS, S, Texts, append};
use crate::load::offer;
use crate::partitions::started_in_order;
use crate::postgres::until;
use crate::replicas::{Marks, P, Replicas};
use crate::wrapper::Abilities;

/// The store takes each call, but the sender has given up by then.
const TOO_LATE: StoreFault = StoreFault::Slow(std::time::Duration::from_millis(3_500));

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_whose_answers_are_late_serves_or_the_others_do() {
    let slow = [3_500, 1_200, 3_000, 4_900].map(|ms| StoreFault::Slow(ms * MS));
    for fault in first_of(2, slow.into_iter().chain([StoreFault::LostReplies { one_in: 1 }])) {
        let mut replicas = started_in_order(3);
        replicas.pools[&0].set_pool_fault(Some(fault));
        replicas.world.run_for(3 * P);
        let (failed, sent) = replicas.failures_during(2 * P);
        assert_eq!(failed, 0, "of {sent} requests, with {fault:?}");
        replicas.pools[&0].set_pool_fault(None);
        replicas.until(3 * P, "it has shards again", |replicas| !replicas.shards_of(0).is_empty());
        replicas.audit();
    }
}

/// The older replica would win the partition, and no gossip tells it that the other has the store.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_hears_no_answer_loses_its_shards_also_in_a_partition() {
    let mut replicas = started_in_order(2);
    replicas.world.partition(&[0], &[1]);
    replicas.pools[&0].set_pool_fault(Some(TOO_LATE));
    replicas.until(3 * P, "the other serves", |replicas| replicas.serve_all(&[1]));
}

#[test]
fn a_first_replica_that_hears_no_answer_does_not_keep_the_next_waiting() {
    let mut replicas = Replicas::empty();
    replicas.start(1);
    replicas.pools[&0].set_pool_fault(Some(TOO_LATE));
    replicas.until(4 * P, "it has beaten", |replicas| replicas.problem(0, "durable_store_lost").is_some());
    replicas.start(1);
    replicas.until(2 * P, "the next serves", |replicas| replicas.serve_all(&[1]));
}

#[test]
fn a_slow_replica_keeps_its_shards_unless_a_quicker_one_would_take_them() {
    let slow = Some(StoreFault::Slow(1_700 * MS));
    for (weight, fault_of_other) in [(0, None), (1, slow)] {
        let mut replicas = Replicas::empty();
        replicas.spacing = 60 * S;
        replicas.start(1);
        replicas.settings.weight = weight;
        replicas.start(1);
        replicas.settle();
        let share = replicas.shards_of(0);
        replicas.pools[&0].set_pool_fault(slow);
        replicas.pools[&1].set_pool_fault(fault_of_other);
        for _ in 0..30 {
            replicas.world.run_for(S);
            assert_eq!(replicas.shards_of(0), share, "beside the weight {weight}");
        }
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_replica_that_is_slow_but_keeps_its_shards_is_named_with_a_remedy_that_works() {
    let mut replicas = started_in_order(3);
    replicas.pools[&0].set_pool_fault(Some(StoreFault::Slow(1_200 * MS)));
    replicas.until(5 * P, "health has it", |replicas| replicas.problem(0, "durable_store_slow").is_some());
    let problem = replicas.problem(0, "durable_store_slow").unwrap();
    let only = format!("only {} reports this", replicas.world.name(0));
    assert!(problem.contains(&only) && problem.contains("`cluster drain`"), "{problem}");
    assert_eq!([1, 2].map(|node| replicas.problem(node, "durable_store_slow")), [None, None]);

    replicas.world.cluster(0).this_node().set_drained(true);
    replicas.until(5 * P, "the others serve", |replicas| replicas.serve_all(&[1, 2]));
    assert_eq!(replicas.failures_during(P).0, 0);
    replicas.audit();
}

/// Returns the fleet, and the number and the pool of a server that has shards.
fn three_servers_with_voters(shards: u32) -> (Fleet, usize, SimStore<Tables>) {
    let mut fleet = Fleet::without_servers(shards, LATENCY, Abilities::All);
    // A call that hangs keeps its worker, and must not leave the other servers without one.
    fleet.store = SimStore::new(Tables::default(), LATENCY, 10_000);
    let pools = [1, 2, 3].map(|node| (node, fleet.store.pool(4)));
    for (node, pool) in &pools {
        fleet.start_on(*node, Texts::<1>, shards, Arc::new(pool.clone())).unwrap();
    }
    fleet.world.run_for(15 * S);
    let owner = fleet.caller.owner("0").unwrap();
    let (node, pool) = pools.into_iter().find(|(node, _)| *fleet.world.name(*node) == owner).unwrap();
    (fleet, node, pool)
}

#[test]
fn with_voters_no_request_fails_from_10_s_after_a_server_has_lost_the_store() {
    let silence = StoreFault::Slow(3_600 * S);
    let cases = [(1, silence), (32, silence), (256, silence), (32, StoreFault::Down), (32, StoreFault::ReadOnly)];
    for (shards, fault) in first_of(2, cases) {
        let (mut fleet, node, pool) = three_servers_with_voters(shards);
        pool.set_pool_fault(Some(fault));
        let caller = fleet.caller.clone();
        let load =
            offer(10, 40, async |number| caller.ask(&(number % 101).to_string(), vec![append("x")], 15 * S).await);
        let outcomes = fleet.world.block_on(load).0;
        let last_failure = outcomes.iter().filter(|it| it.error.is_some()).map(|it| it.ended - it.took).max();
        assert!(last_failure < Some(10 * S), "{shards} shards, {fault:?}: one was sent at {last_failure:?}");
        assert!(fleet.problem(node, "durable_shards_yielded").unwrap().contains("the store cannot"));

        pool.set_pool_fault(None);
        fleet.world.run_for(3 * P);
        assert_eq!(fleet.caller.owner("0").as_ref(), Some(fleet.world.name(node)), "{shards} shards, {fault:?}");
    }
}

const SOCKET: &str = ".s.PGSQL.5432";

/// Passes connections on to PostgreSQL, and holds each answer back for 1.2 s while `is_late` is set. Never returns.
async fn relay(listener: UnixListener, server: &Path, is_late: &AtomicBool) {
    let pass_on = async |client: UnixStream| -> std::io::Result<()> {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = UnixStream::connect(server.join(SOCKET)).await?.into_split();
        let answers = async {
            let mut bytes = vec![0; 65_536];
            while let len @ 1.. = from_server.read(&mut bytes).await? {
                if is_late.load(Ordering::Relaxed) {
                    tokio::time::sleep(1_200 * MS).await;
                }
                to_client.write_all(&bytes[..len]).await?;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            ended = answers => ended,
            ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
        }
    };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_ended) = connections.next() => {}
            accepted = listener.accept() => connections.push(pass_on(accepted.unwrap().0)),
        }
    }
}

pub(crate) async fn replica_on(url: &str, number: usize, profile: Profile) -> (Cluster, Durable<Marks>) {
    let source = TokenSource::new(Token::from_bytes([1; 32])).holder(&NodeId::new(&format!("n{number}")).unwrap());
    let builder = Cluster::from_token(source, profile).await.unwrap();
    let cluster = builder.bind("127.0.0.1:0".parse().unwrap()).start().await.unwrap();
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    let marks = Durable::new(&cluster, "marks", 8).unwrap();
    let store = store::connect(url).await.unwrap();
    // This stands for `cluster-durable init`.
    store.open("marks", 8, cluster.life().get()).await.unwrap();
    marks.serve(Marks(number), store, settings).await.unwrap();
    (cluster, marks)
}

fn keys() -> impl Iterator<Item = String> {
    (0..32).map(|key| key.to_string())
}

/// Runs `check` with a replica whose answers have just become late, and with the handle of another replica.
async fn with_late_replica(profile: Profile, check: impl AsyncFnOnce(&Postgres, &Cluster, &Durable<Marks>)) {
    let server = Postgres::new().await.unwrap();
    let url = server.url();
    let (before_host, host) = url.split_once("host=").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
    let is_late = AtomicBool::new(false);
    let trial = async {
        let (late, _marks) = replica_on(&format!("{before_host}host={}", dir.path().display()), 0, profile).await;
        let (_other, marks) = replica_on(&url, 1, profile).await;
        until(async || keys().any(|key| marks.owner(&key).as_ref() == Some(late.node()))).await;
        is_late.store(true, Ordering::Relaxed);
        check(&server, &late, &marks).await;
    };
    tokio::select! {
        biased;
        () = relay(listener, Path::new(host), &is_late) => unreachable!(),
        () = trial => {}
    }
}

/// P is 2 s here, so each heartbeat is answered within its timeout, and yet the terms expire before the next answer.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn on_postgres_the_shards_of_a_replica_with_late_answers_go_to_another() {
    skip_without!(POSTGRES);
    with_late_replica(Profile::Local, async |_, late, marks| {
        until(async || late.health().await.diagnose().iter().any(|it| it.kind.as_str() == "durable_shards_yielded"))
            .await;
        for key in keys() {
            until(async || marks.ask(&key, 0, 5 * S).await.is_ok_and(|server| server == 1)).await;
        }
    })
    .await;
}

/// A login takes several late answers, which leaves the first call on a new connection too little time.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn all_keys_are_served_after_a_replica_with_late_answers_has_lost_its_connections() {
    skip_without!(POSTGRES);
    with_late_replica(Profile::Lan, async |server, _, marks| {
        let close = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'cluster-durable'";
        server.sql(close).await.unwrap();
        // The terms from before the fault last for up to P.
        let terms_end = tokio::time::Instant::now() + P;
        let are_all_served =
            async || try_join_all(keys().map(async |key| marks.ask(&key, 0, 10 * S).await)).await.is_ok();
        until(async || tokio::time::Instant::now() > terms_end && are_all_served().await).await;
    })
    .await;
}
