//! A replicated store can rely on the member list: during restarts, upgrades and failures, and right after a call.

use std::time::Duration;

use cluster_manager::pool::RetryBudget;
use cluster_manager::pool::internal::ADMIN_HEADER;
use cluster_manager::{
    CallError, Change, Channel, Cluster, ClusterBuilder, ConnectionConfig, ConnectionManager, Context, Headers,
    MemberInfo, Metadata, Request, Retry, Router, State, StreamingCall, TypedRequest, Watch, follow_members,
    request_fn,
};
use cluster_pool::internal::RouterInternals;
use cluster_testkit::TestNet;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

pub(crate) const S: Duration = Duration::from_secs(1);

/// Longer than the metadata that a list of members carries.
const LONG: usize = 2_000;

/// The reply is the node's name, and how many live members it knows.
#[derive(Serialize, Deserialize)]
pub(crate) struct Count;

impl TypedRequest for Count {
    const CHANNEL: Channel = Channel(1);
    type Reply = (String, usize);
}

#[derive(Serialize, Deserialize)]
struct Newer;

impl TypedRequest for Newer {
    const CHANNEL: Channel = Channel(2);
    type Reply = ();
}

/// What a newer version takes on the channel of [`Newer`].
#[derive(Serialize, Deserialize)]
struct Changed(u8);

impl TypedRequest for Changed {
    const CHANNEL: Channel = Newer::CHANNEL;
    type Reply = ();
}

fn counting() -> Router {
    let count = async |context: Context, Count| {
        let node = Cluster::of(&context).expect("it runs");
        Ok((node.node().to_string(), node.live_members().len()))
    };
    Router::builder().answer(count).open_to_clients(Count::CHANNEL).open_to_clients(Newer::CHANNEL).build().unwrap()
}

/// A node with the role `store`, in the zone `north` or `south` by its name.
pub(crate) fn store(name: &str, padding: usize, node: ClusterBuilder) -> ClusterBuilder {
    let zone = if name < "c" { "north" } else { "south" };
    node.metadata([("role", "store"), ("zone", zone), ("padding", &"x".repeat(padding))]).router(counting())
}

pub(crate) async fn stores<const N: usize>(net: &TestNet, padding: usize) -> [Cluster; N] {
    let start = |name| net.start(name, |node| store(name, padding, node).seeds(["a"])).unwrap();
    let nodes: [Cluster; N] = std::array::from_fn(|index| start(["a", "b", "c", "d"][index]));
    for node in &nodes {
        until(node, |members| members.len() == N && members.iter().all(|member| member.metadata_arrived)).await;
    }
    sleep(2 * S).await;
    nodes
}

pub(crate) async fn until(node: &Cluster, holds: impl Fn(&[MemberInfo]) -> bool) {
    assert_eq!(timeout(60 * S, node.wait_until(holds)).await, Ok(true), "at {}", node.node());
}

pub(crate) fn share(member: &MemberInfo) -> u32 {
    u32::from(member.metadata.value("role") == Some("store"))
}

fn metadata_of(node: &Cluster) -> Vec<(String, State, Metadata)> {
    node.members().into_iter().map(|member| (member.node.to_string(), member.state, member.metadata)).collect()
}

pub(crate) fn changes(watch: &mut Watch) -> Vec<String> {
    let words = |change: Change| match change {
        Change::Up(member) => format!("{} up", member.node),
        Change::Updated(member) => format!("{} updated", member.node),
        Change::Down(member) => format!("{} down", member.node),
    };
    std::iter::from_fn(|| watch.next().now_or_never().flatten()).map(words).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_gets_the_metadata_of_members_that_are_down() {
    for (state, padding) in [State::Away, State::Failed, State::Left].into_iter().flat_map(|it| [(it, 0), (it, LONG)]) {
        let net = TestNet::new();
        let [a, _b, c, d] = stores(&net, padding).await;
        match state {
            State::Away => drop(d.shutdown_to_restart(120 * S, 5 * S).await),
            State::Left => drop(d.shutdown(5 * S).await),
            _ => net.crash("d"),
        }
        until(&a, |live| live.len() == 3).await;
        c.shutdown_to_restart(120 * S, 5 * S).await;
        let c = net.start("c", |node| store("c", padding, node).seeds(["a"])).unwrap();
        sleep(30 * S).await;
        assert_eq!(c.membership().view().id, a.membership().view().id);
        assert_eq!(c.member("d").map(|d| (d.state, d.metadata_arrived)), Some((state, true)), "{padding} bytes");
        assert_eq!(metadata_of(&c), metadata_of(&a));
        assert_eq!(c.placement(share).id(), a.placement(share).id());
    }
}

/// No event tells of a member that was already away when this node started.
#[tokio::test(start_paused = true)]
async fn watches_and_view_changes_follow_a_member_that_was_away_at_the_start() {
    for padding in [0, LONG] {
        let net = TestNet::new();
        let [_a, b] = stores(&net, padding).await;
        b.shutdown_to_restart(20 * S, 5 * S).await;
        let c = net.start("c", |node| node.seeds(["a"])).unwrap();
        let (mut stores, mut views) = (c.watch_where(|member| share(member) > 0), c.view_changes());
        sleep(5 * S).await;
        assert_eq!(changes(&mut stores), ["a up", "b up"], "{padding} bytes");
        assert_eq!(timeout(S, views.next()).await.unwrap().unwrap().view, c.membership().view().id);
        let (to_b, ends) = (b.node(), Instant::now() + 20 * S);
        let ticket = c.send(to_b, cluster_manager::Message::new(Channel(3), "")).await.unwrap();

        // It does not return.
        let outcome = tokio::time::timeout_at(ends, ticket).await.expect("the verdict ends the message");
        assert!(matches!(outcome, cluster_manager::Outcome::NotSent(_)), "{outcome}");
        assert_eq!(changes(&mut stores), ["b down"]);
        assert_eq!(timeout(S, views.next()).await.unwrap().unwrap().view, c.membership().view().id);
    }
}

/// Restarts `c`, which reaches only clients for now.
async fn restart_cut_off(net: &TestNet, c: Cluster) -> (Cluster, ConnectionManager) {
    c.shutdown_to_restart(120 * S, 5 * S).await;
    net.partition(&["a", "b"], &["c"]);
    let c = net.start("c", |node| store("c", 0, node).seeds(["a"])).unwrap();
    (c, net.client("shop", ConnectionConfig::new(["c:7946"])).await.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_clients_call_waits_until_a_restarted_node_has_joined() {
    let net = TestNet::new();
    let [_a, _b, c] = stores(&net, 0).await;
    let (_c, client) = restart_cut_off(&net, c).await;
    let heal = async {
        sleep(S / 2).await;
        net.heal();
    };
    let (reply, ()) = tokio::join!(client.ask(&Count, Retry::WhenUnsent, 5 * S), heal);
    assert_eq!(reply.unwrap().1, 3);
}

#[tokio::test(start_paused = true)]
async fn clients_wait_for_two_seconds_in_all_and_operators_do_not() {
    let net = TestNet::new();
    let [_a, _b, c] = stores(&net, 0).await;
    let (c, client) = restart_cut_off(&net, c).await;
    let status = request_fn(async |_, _| Ok("joining".into()));
    let admin = Router::builder().on_request(Count::CHANNEL, status).open_to_clients(Count::CHANNEL);
    c.router().set_admin_handlers(&admin.build().unwrap());
    let began = Instant::now();
    let ask = async |after| {
        sleep(after).await;
        client.ask(&Count, Retry::WhenUnsent, 5 * S).await.unwrap();
        began.elapsed().as_millis() / 100
    };
    let operate = async {
        sleep(S / 2).await;
        let request = Request::new(Count::CHANNEL, "", S).with_headers(Headers::from_iter([(ADMIN_HEADER, &[][..])]));
        assert_eq!(client.get_connection().await.unwrap().call(request).await.unwrap().body, "joining");
        began.elapsed().as_millis() / 100
    };
    assert_eq!(tokio::join!(ask(Duration::ZERO), ask(S), ask(3 * S), operate), (20, 20, 30, 5), "tenths of a second");
}

/// The node's seed is gone, so both waits run out.
#[tokio::test(start_paused = true)]
async fn the_end_of_the_clients_wait_does_not_release_the_members_calls() {
    let net = TestNet::new();
    let [a, _b, c] = stores(&net, 0).await;
    c.shutdown_to_restart(120 * S, 5 * S).await;
    let c = net.start("c", |node| store("c", 0, node).seeds(["nowhere"])).unwrap();
    let client = net.client("shop", ConnectionConfig::new(["c:7946"])).await.unwrap();
    let began = Instant::now();
    assert_eq!(client.ask(&Count, Retry::WhenUnsent, 5 * S).await.unwrap().1, 1);
    assert!(began.elapsed() >= 2 * S);
    a.ask(c.node(), &Count, 30 * S).await.unwrap();
    assert!(began.elapsed() >= 4 * S, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_node_without_seeds_answers_clients_at_once() {
    for expect in [None, Some(3)] {
        let net = TestNet::new();
        let _a = net.start("a", |node| store("a", 0, node).configure(|config| config.expect = expect)).unwrap();
        let client = net.client("shop", ConnectionConfig::new(["a:7946"])).await.unwrap();
        client.ask(&Count, Retry::WhenUnsent, S / 10).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_nodes_own_change_of_metadata_reaches_its_watches_and_observers_but_is_no_event() {
    let net = TestNet::new();
    let [_a, b] = stores(&net, 0).await;
    let client = net.client("shop", ConnectionConfig::new(["b:7946"])).await.unwrap();
    follow_members(&client, |member| share(member) > 0).await.unwrap();
    let is_retired = |member: &MemberInfo| member.metadata.value("role") == Some("retired");
    let (mut all, mut retired, mut events) = (b.watch(), b.watch_where(is_retired), b.subscribe());
    assert_eq!(changes(&mut all), ["a up", "b up"]);
    assert_eq!(changes(&mut retired), [""; 0]);
    events.recv().await.expect("a snapshot");

    let retire = async { b.edit_metadata(&[("role", Some("retired"))]).await.unwrap() };
    let waited = timeout(S / 10, b.wait_until(|members| members.iter().any(is_retired)));
    assert_eq!(tokio::join!(biased; waited, retire).0, Ok(true));
    assert_eq!((changes(&mut all), changes(&mut retired)), (vec!["b updated".to_owned()], vec!["b up".to_owned()]));
    sleep(S).await;
    for _ in 0..100 {
        assert_eq!(client.ask(&Count, Retry::WhenUnsent, S).await.unwrap().0, "a");
    }
    assert!(events.try_recv().is_err());

    // More changes than are kept for a slow reader.
    for version in 0..2_000 {
        b.edit_metadata(&[("role", Some(&version.to_string()))]).await.unwrap();
    }
    assert_eq!(changes(&mut retired), ["b down"]);
    changes(&mut all);
    assert_eq!(all.members().last().unwrap().metadata.value("role"), Some("1999"));
}

#[tokio::test(start_paused = true)]
async fn what_a_call_has_changed_is_visible_when_it_returns() {
    let net = TestNet::new();
    let [a, b, _c] = stores(&net, 0).await;
    b.shutdown(5 * S).await;
    until(&a, |live| live.len() == 2).await;
    a.membership().forget(b.node()).await.unwrap();
    assert_eq!(a.member("b"), None);

    a.set_metadata(Metadata::new([("role", "spare")]).unwrap()).await;
    assert_eq!(a.member("a").unwrap().metadata.value("role"), Some("spare"));
}

#[tokio::test(start_paused = true)]
async fn requests_that_an_old_node_does_not_know_are_not_held_against_it() {
    let net = TestNet::new();
    let [a, b] = stores(&net, 0).await;
    b.router().answer(async |_, Changed(_)| Ok(())).unwrap();
    for old in [&a, &b] {
        let client = net.client("shop", ConnectionConfig::new([format!("{}:7946", old.node())])).await.unwrap();
        for _ in 0..20 {
            let error = client.ask(&Newer, Retry::Always, S).await.unwrap_err();
            assert_eq!(error.is_unsupported(), old.node() == a.node(), "{error:?}");
        }
        assert_eq!(client.hosts()[0].avoided_because, None, "{}", old.node());
    }
    assert!(b.ask(a.node(), &Newer, S).await.unwrap_err().is_unsupported());
    assert!(a.ask(a.node(), &Newer, S).await.unwrap_err().is_unsupported());
}

#[tokio::test(start_paused = true)]
async fn nor_are_streaming_calls_that_it_does_not_know() {
    struct Scan;
    impl StreamingCall for Scan {
        const CHANNEL: Channel = Channel(3);
        type Request = ();
        type Reply = ();
    }
    let net = TestNet::new();
    let [_a] = stores(&net, 0).await;
    let client = net.client("shop", ConnectionConfig::new(["a:7946"])).await.unwrap();
    for _ in 0..10 {
        let scan = client.execute_with_retry(Retry::WhenUnsent, |node| async move {
            let (_items, mut replies) = node.open_call::<Scan>(None, S).await?;
            replies.next().await
        });
        assert!(scan.await.unwrap_err().is_unsupported());
    }
    assert_eq!(client.hosts()[0].avoided_because, None);
}

/// Without a mark against the old nodes, the client must still find the one that is upgraded.
#[tokio::test(start_paused = true)]
async fn a_new_request_goes_to_the_upgraded_node_and_the_old_ones_keep_their_share_of_the_others() {
    let net = TestNet::new();
    let nodes: [Cluster; 4] = stores(&net, 0).await;
    nodes[3].router().answer(async |_, Newer| Ok(())).unwrap();
    let config = ConnectionConfig::new(["a:7946", "b:7946", "c:7946", "d:7946"]);
    let client = net.client("shop", config).await.unwrap();
    let (began, mut served_by) = (Instant::now(), std::collections::BTreeSet::new());
    for _ in 0..200 {
        client.ask(&Newer, Retry::WhenUnsent, S).await.unwrap();
        served_by.insert(client.ask(&Count, Retry::WhenUnsent, S).await.unwrap().0);
        assert!(client.hosts().iter().all(|host| host.avoided_because.is_none()));
    }
    assert_eq!(served_by.len(), 4);
    // Each old node is asked again once a second.
    assert!(client.metrics().retries <= 3 * (began.elapsed().as_secs() + 1), "{:?}", client.metrics());
}

/// An operation names no channel in advance, so its first attempts keep going to old nodes.
#[tokio::test(start_paused = true)]
async fn retries_after_a_missing_handler_do_not_use_up_the_budget() {
    let net = TestNet::new();
    let [_a, b] = stores(&net, 0).await;
    b.router().answer(async |_, Newer| Ok(())).unwrap();
    let config = ConnectionConfig::new(["a:7946", "b:7946"]).with_retry_budget(RetryBudget::default());
    let client = net.client("shop", config).await.unwrap();
    let operation = || {
        client.execute_with_retry(Retry::WhenUnsent, |node| async move {
            Ok::<_, CallError>(node.call(Request::of(&Newer, S)?).await?)
        })
    };
    for _ in 0..20 {
        futures_util::future::try_join_all((0..100).map(|_| operation())).await.unwrap();
    }
}
