//! A group has one arbiter at a time, and belongs to one cluster.

use std::io;
use std::sync::Arc;

use cluster_durable::store::{Arbiter, Heartbeat, Ruling, Store, StoreErrorKind, Tables, async_trait};
use cluster_durable::{Durable, DurableError, Settings};
use cluster_manager::{Cluster, NodeId, Profile, Roster, Token, TokenSource};
use cluster_sites::internal::Bug;
use cluster_testkit::SimStore;

use crate::fleet::{LATENCY, S};
use crate::node::Log;
use crate::postgres::until;
use crate::replicas::{Marks, P, Replicas};
use crate::wrapper::{Intercept, Wrapper};

/// It is its own voter.
fn start_with_voters(replicas: &mut Replicas) -> usize {
    replicas.settings.arbiter = Some(Arbiter::Voters);
    let node = replicas.start(1)[0];
    replicas.settings.arbiter = Some(Arbiter::Store);
    replicas.world.cluster(node).set_roster(Roster::new([replicas.world.name(node).as_str()]).unwrap()).unwrap();
    node
}

fn set_arbiter(replicas: &mut Replicas, arbiter: Arbiter) {
    replicas.world.block_on(replicas.store.query(move |tables| tables.set_arbiter(arbiter))).unwrap();
}

/// Returns why the newcomer stays out, if it does and the voters' node goes on.
fn newcomer_among_voters() -> Option<String> {
    let mut replicas = Replicas::empty();
    start_with_voters(&mut replicas);
    replicas.settle();
    replicas.start(1);
    replicas.world.run_for(3 * P);
    let is_out = replicas.shards_of(1).is_empty() && !replicas.health(1).is_ready();
    replicas.problem(1, "durable_other_arbiter").filter(|_| is_out && replicas.serve_all(&[0]))
}

#[test]
fn a_node_stays_out_of_a_group_that_has_voters() {
    assert!(newcomer_among_voters().unwrap().contains("voters are its arbiter"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_planted_disregard_of_the_voters_is_found() {
    let _planted = Bug::IgnoresVoters.plant();
    assert_eq!(newcomer_among_voters(), None);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_node_with_voters_stays_out_of_a_group_of_the_store() {
    let mut replicas = Replicas::of(2);
    let began = replicas.now();
    let other = start_with_voters(&mut replicas);
    replicas.world.run_for(4 * P);
    assert!(replicas.problem(other, "shards_not_loaded").unwrap().contains("the store is the arbiter"));
    assert!(replicas.serve_all(&[0, 1]) && !replicas.health(other).is_ready());
    assert!(replicas.owners_since(began).iter().flatten().all(|owner| *owner != other));
    assert!(replicas.failures().iter().all(|call| call.from == other));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_group_goes_from_voters_to_the_store_and_back_even_while_the_former_nodes_run() {
    let mut replicas = Replicas::empty();
    start_with_voters(&mut replicas);
    replicas.settle();
    let replaced = replicas.start(2);
    replicas.world.run_for(S);
    set_arbiter(&mut replicas, Arbiter::Store);
    replicas.until(5 * S, "the store's nodes serve", |replicas| replicas.serve_all(&replaced));
    replicas.crash(0);
    set_arbiter(&mut replicas, Arbiter::Voters);
    let voter = start_with_voters(&mut replicas);
    replicas.until(3 * P, "the voter serves", |replicas| replicas.serve_all(&[voter]));
    replicas.world.run_for(P);
    assert!(replaced.iter().all(|node| replicas.problem(*node, "durable_other_arbiter").is_some()));
    replicas.stop(&replaced);
    replicas.audit();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn a_voter_for_locks_finds_no_fault_with_a_group_of_the_store() {
    let mut replicas = Replicas::of(2);
    replicas.world.cluster(0).set_roster(Roster::new(["n000"]).unwrap()).unwrap();
    replicas.world.run_for(4 * P);
    assert_eq!((replicas.health(0).shards[0].unowned, &replicas.health(0).shards[0].problems), (0, &vec![]));
}

struct OnlyForVoters(SimStore<Tables>);

#[async_trait]
impl Intercept for OnlyForVoters {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    async fn arbitrate(&self, _: &Heartbeat) -> io::Result<Ruling> {
        Err(StoreErrorKind::Invalid.with("it needs voters").into())
    }
}

#[test]
fn a_store_that_cannot_be_an_arbiter_is_refused() {
    let mut replicas = Replicas::empty();
    replicas.world.start(0, &[]);
    let cluster = replicas.world.cluster(0).clone();
    let store = Arc::new(Wrapper(OnlyForVoters(replicas.store.clone())));
    let serve = async { Durable::new(&cluster, "marks", 4)?.serve(Marks(0), store, replicas.settings.clone()).await };
    let refusal: DurableError = replicas.world.block_on(serve).unwrap_err();
    assert!(format!("{refusal:?}").contains("it needs voters"), "{refusal:?}");
}

/// A node on loopback, where P is 2 s. All have the same cluster name.
async fn with_token(token: u8, number: usize, group: &str, store: &SimStore<Tables>) -> (Cluster, Durable<Marks>) {
    with_source(TokenSource::new(Token::from_bytes([token; 32])), number, group, store).await
}

async fn with_source(
    source: TokenSource,
    number: usize,
    group: &str,
    store: &SimStore<Tables>,
) -> (Cluster, Durable<Marks>) {
    let source = source.holder(&NodeId::new(&format!("n{number}")).unwrap());
    let builder = Cluster::from_token(source, Profile::Local).await.unwrap();
    let cluster = builder.bind("127.0.0.1:0".parse().unwrap()).start().await.unwrap();
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    let marks = Durable::new(&cluster, group, 4).unwrap();
    marks.serve(Marks(number), Arc::new(store.clone()) as Arc<dyn Store>, settings).await.unwrap();
    (cluster, marks)
}

async fn stays_out(cluster: &Cluster) -> bool {
    let health = cluster.health().await;
    !health.is_ready() && health.diagnose().iter().any(|problem| problem.kind.as_str() == "durable_group_shared")
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_later_cluster_stays_out_of_a_group_also_while_the_first_restarts() {
    let store = SimStore::new(Tables::default(), LATENCY, 16);
    let (production, marks) = with_token(1, 0, "marks", &store).await;
    assert_eq!(marks.ask("k", 1, 20 * S).await.unwrap(), 0);
    let later = [with_token(2, 1, "marks", &store).await, with_token(2, 2, "marks", &store).await];
    until(async || stays_out(&later[0].0).await && stays_out(&later[1].0).await).await;
    let (_neighbour, others) = with_token(3, 3, "others", &store).await;
    assert_eq!(others.ask("k", 1, 20 * S).await.unwrap(), 3, "another group is free");
    production.shutdown(5 * S).await;
    assert!(matches!(later[0].1.ask("k", 2, 2 * S).await, Err(DurableError::Unavailable(_))));
    let (_restarted, marks) = with_token(1, 4, "marks", &store).await;
    assert_eq!(marks.ask("k", 3, 20 * S).await.unwrap(), 4);
    assert_eq!(marks.read("k", None, 20 * S).await.unwrap().state, [1, 3]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_copy_of_the_store_is_served_under_another_token_and_production_notices_nothing() {
    let store = SimStore::new(Tables::default(), LATENCY, 16);
    let (production, marks) = with_token(1, 0, "marks", &store).await;
    marks.ask("k", 1, 20 * S).await.unwrap();
    let (_staging, copied) = with_token(2, 1, "marks", &SimStore::new(store.inspect(Tables::clone), LATENCY, 16)).await;
    assert_eq!(copied.ask("k", 2, 20 * S).await.unwrap(), 1);
    assert_eq!(copied.read("k", None, 20 * S).await.unwrap().state, [1, 2]);
    assert_eq!(marks.read("k", None, 20 * S).await.unwrap().state, [1]);
    let health = production.health().await;
    assert_eq!((health.live_others, health.problems()), (0, vec![]));
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn a_newcomer_with_only_the_new_token_joins_a_cluster_that_has_rotated_to_it() {
    let (store, dir) = (SimStore::new(Tables::default(), LATENCY, 16), tempfile::tempdir().unwrap());
    let [old, new] = [1, 2].map(|byte| Token::from_bytes([byte; 32]).reveal());
    let file = dir.path().join("token");
    std::fs::write(&file, &old).unwrap();
    let (first, marks) = with_source(TokenSource::from_file(&file), 0, "marks", &store).await;
    marks.ask("k", 1, 20 * S).await.unwrap();
    for tokens in [format!("{old} {new}"), format!("{new} {old}"), new] {
        std::fs::write(&file, tokens).unwrap();
        first.renew_now().await.unwrap();
    }
    let (second, marks) = with_token(2, 1, "marks", &store).await;
    until(async || second.health().await.is_ready()).await;
    assert_eq!(marks.read("k", None, 20 * S).await.unwrap().state, [1]);
}

#[tokio::test]
async fn on_loopback_a_free_port_shows_that_the_only_server_has_ended() {
    let store = SimStore::new(Tables::default(), LATENCY, 16);
    let (first, marks) = with_token(1, 0, "marks", &store).await;
    marks.ask("k", 1, 20 * S).await.unwrap();
    // In this copy its row stays, as after a kill.
    let copy = SimStore::new(store.inspect(Tables::clone), LATENCY, 16);
    first.shutdown(5 * S).await;
    let (log, _guard) = Log::capture();
    let (_second, marks) = with_token(1, 1, "marks", &copy).await;
    assert_eq!(marks.read("k", None, 20 * S).await.unwrap().state, [1]);
    assert!(log.text().contains("nobody listens at a server's address"), "{}", log.text());
}
