//! What a node answers between its start and its first join.

use std::sync::Mutex;
use std::time::Duration;

use cluster_manager::discovery::FixedDiscovery;
use cluster_manager::{Channel, Cluster, ClusterBuilder, Context, JoinError, KeyEvent, Router, request_fn};
use cluster_testkit::scenario::NameFault;
use cluster_testkit::{SimNode, Simulation, StackConfig, StackWorld};
use tokio::time::timeout;

use crate::handle::TIMEOUT;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const S: Duration = Duration::from_secs(1);

/// The number of keys that a watch reports before it has caught up.
async fn keys_when_caught_up(cluster: &Cluster) -> usize {
    let mut watch = cluster.keys().watch("");
    let mut count = 0;
    while let Some(KeyEvent::Changed(change)) = watch.next().await {
        count += change.set.len();
    }
    count
}

fn expecting(builder: ClusterBuilder, members: usize) -> ClusterBuilder {
    builder.configure(|config| config.expect = Some(members))
}

#[tokio::test]
async fn a_watch_that_begins_at_the_start_catches_up_only_with_the_keys_of_the_others() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let node = |name| Cluster::local(name, &authority);
    let first = node("a").discover(FixedDiscovery::new([""; 0])).start().await.expect("it starts");
    first.keys().set("web", "1").expect("set");
    assert_eq!(timeout(TIMEOUT, keys_when_caught_up(&first)).await, Ok(1), "a first node waits for nobody");
    let seeds = [first.local_addr()];
    for builder in [
        node("b").seeds(seeds),
        node("c").discover(FixedDiscovery::new(seeds)),
        expecting(node("d"), 1).seeds(seeds),
        expecting(node("e"), 1).discover(FixedDiscovery::new(seeds)),
    ] {
        let cluster = builder.start().await.expect("it starts");
        assert_eq!(timeout(TIMEOUT, keys_when_caught_up(&cluster)).await, Ok(1), "{}", cluster.node());
    }
}

#[tokio::test]
async fn ready_returns_once_the_members_are_known_and_fails_if_the_name_is_taken() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let ready = async |cluster: &Cluster| timeout(TIMEOUT, cluster.ready()).await.expect("an outcome");
    let a = Cluster::local("a", &authority).start().await.expect("it starts");
    ready(&a).await.expect("it is the first");
    let start = async |name| Cluster::local(name, &authority).seeds([a.local_addr()]).start().await.expect("it starts");
    let b = start("b").await;
    ready(&b).await.expect("joined");
    let c = start("c").await;
    ready(&c).await.expect("joined");
    assert_eq!(c.live_members().len(), 3);
    let twin = ready(&start("b").await).await;
    assert!(matches!(twin, Err(JoinError::NameTaken { holder }) if holder == b.local_addr()), "{twin:?}");
    c.shutdown(TIMEOUT).await;
    assert!(matches!(ready(&c).await, Err(JoinError::ShuttingDown)));
}

#[test]
fn a_node_that_restarts_while_cut_off_has_its_own_keys_and_catches_up_after_the_heal() {
    Simulation::new(4)
        .system(|node| async move {
            let cluster = node.start_joining(node.builder())?;
            cluster.keys().set("web", "")?;
            assert!(cluster.keys().get(node.name(), "web").is_some());
            node.expose(keys_when_caught_up(&cluster).await);
            Ok::<_, Failure>(())
        })
        .restart(5 * S..7 * S, 1)
        .split(6 * S..19 * S, [1], [0, 2, 3])
        .then_quiet(20 * S)
        .finally("it caught up with all", |node| node.index() != 1 || node.exposed::<usize>().as_deref() == Some(&4))
        .seeds(0..3)
        .run();
}

/// Node 0 asks node 1 how many members it knows. After its restart, node 1 has not been told to join, so the others reach
/// it one by one.
#[test]
fn the_handlers_of_a_restarted_node_know_the_members() {
    const KNOWN: Channel = Channel(1);
    type Replies = Mutex<Vec<u8>>;
    async fn system(node: SimNode) -> Result<(), Failure> {
        let boot = node.boot() as u8;
        let known = request_fn(move |context: Context, _| async move {
            let members = Cluster::of(&context).map_or(0, |cluster| cluster.live_members().len());
            Ok(vec![boot, members as u8].into())
        });
        let builder = node.builder().router(Router::builder().on_request(KNOWN, known).build()?);
        let cluster = if boot == 1 { node.start(builder).await? } else { node.start_alone(builder)? };
        if node.index() != 0 {
            return Ok(());
        }
        node.sleep(5 * S).await;
        loop {
            match cluster.request(&node.names()[1], KNOWN, "", 5 * S).await {
                Ok(reply) if reply.body[0] == 2 => {
                    node.shared::<Replies>().lock().expect("nobody panics").push(reply.body[1]);
                    return Ok(());
                }
                _ => node.sleep(S / 200).await,
            }
        }
    }
    Simulation::new(4)
        .sharing(Replies::default)
        .system(system)
        .restart(5 * S..6 * S, 1)
        .then_quiet(20 * S)
        .at_the_end("the first handler saw all four", |end| {
            let seen = end.shared::<Replies>().lock().expect("nobody panics").clone();
            if seen == [4] { Ok(()) } else { Err(format!("{seen:?}")) }
        })
        .seeds(0..4)
        .run();
}

/// Node 1 stays down for a while, as if it waited for node 0 to be ready.
#[test]
fn the_first_node_after_a_power_cut_says_whom_it_waits_for_unless_it_may_start_alone() {
    for may_start_alone in [false, true] {
        Simulation::new(2)
            .system(move |node| async move {
                let builder = if may_start_alone { expecting(node.builder(), 1) } else { node.builder() };
                let cluster = node.start_joining(builder)?;
                if (node.index(), node.boot()) == (0, 2) {
                    assert_eq!(timeout(15 * S, cluster.ready()).await.is_ok(), may_start_alone);
                    let health = cluster.health().await.to_string();
                    assert_eq!(
                        health.contains("start them without waiting for this one"),
                        !may_start_alone,
                        "{health}"
                    );
                }
                cluster.ready().await?;
                node.expose(keys_when_caught_up(&cluster).await);
                Ok::<_, Failure>(())
            })
            .restart(10 * S..12 * S, 0)
            .restart(10 * S..30 * S, 1)
            .then_quiet(20 * S)
            .finally("it is ready, and has caught up", |node| node.exposed::<usize>().is_some())
            .seeds(0..1)
            .run();
    }
}

#[test]
fn a_name_is_used_however_late_the_answer_comes() {
    for late_ms in [5_040, 10_100, 60_000] {
        let mut world = StackWorld::new(StackConfig::default(), 1);
        world.start(0, &[]);
        world.set_name("db:7000", &[0]);
        world.set_name_fault(Some(NameFault::Late(late_ms)));
        world.start_through(1, "db:7000");
        // Rounds are at most 2 s apart.
        let limit = Duration::from_millis(late_ms) + 3 * S;
        assert!(world.run_until(limit, |world| world.state(1, 0).is_some()).is_some(), "{late_ms} ms");
    }
}

/// It knows nobody, and nobody dials a member that has left.
#[test]
fn the_only_seed_is_found_soon_after_a_clean_restart() {
    for seed in 1..=5 {
        let mut world = StackWorld::new(StackConfig::default(), seed);
        world.start_cluster(3);
        world.run_for(60 * S);
        world.leave(0);
        world.run_for(S);
        world.crash(0);
        world.wipe(0);
        world.start(0, &[]);
        let found = world.run_until(30 * S, |world| world.cluster(0).live_members().len() == 3);
        assert!(found.is_some_and(|after| after <= 2 * S), "seed {seed}: {found:?}");
    }
}
