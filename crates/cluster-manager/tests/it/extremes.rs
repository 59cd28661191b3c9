//! No public function panics or hangs on a zero or on the largest duration, count or size. A setting that is accepted
//! is also used, because most take effect only later, in a task. `cluster-pool` has the rows for its own settings.

#[path = "../../../cluster-pool/tests/it/extremes/table.rs"]
mod table;

use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::config::Readiness;
use cluster_manager::discovery::{Discovery, DiscoveryError};
use cluster_manager::failure::PauseBudget;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::shards::{Announcement, shard_of};
use cluster_manager::{
    Channel, Cluster, ClusterBuilder, ClusterConfig, JoinSeed, Message, NodeId, Roster, StreamingCall, TypedRequest,
    message_fn,
};
use cluster_testkit::TestNet;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use table::{Extreme, check, rows};
use tokio::time::{sleep, timeout};

const PING: Channel = Channel(1);
const S: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn extremes() {
    check(rows! { |x|
        to_each(async |a, to| a.request(to, Channel(x.u16), "", x.span).await);
        to_each(async |a, to| a.ask(to, &Ping, x.span).await);
        to_each(async |a, to| a.send(to, Message::new(PING, "").with_time_to_live(x.span)).await.unwrap().await);
        to_each(async |a, to| a.open_stream(to, PING, x.span).await);
        to_each(async |a, to| a.open_bulk(to, PING, x.span).await);
        to_each(async |a, to| a.open_call::<Ping>(to, Some(x.span), S).await.ok()?.1.next().await.ok());
        // The clock can hold this duration, but the wire cannot.
        to_each(async |a, to| a.open_call::<Ping>(to, Some(x.span / 4), S).await.ok()?.1.next().await.ok());
        node(async |a| a.ask_where_limited(x.usize, |_| true, &Ping, x.span).count().await);

        node(async |a| a.shutdown(x.span).await.to_string());
        node(async |a| a.shutdown_to_restart(x.span, 5 * S).await);
        node(async |a| timeout(S, a.wait_for(x.usize)).await);
        node(async |a| {
            let mut changes = a.membership().view_changes_within(x.span);
            tokio::join!(async { while changes.next().await.is_some() {} }, a.shutdown(5 * S))
        });
        node(async |a| (a.placement(|_| x.u32).id(), a.placement(|_| x.u16.into()).owners("key", x.usize).len()));
        node(async |a| a.keys().set_for("key", "value", x.span));
        node(async |a| (a.keys().set_total_size_max(x.usize), a.keys().set("key", "value")));

        node(async |a| a.hold("job", |term| async move { (term.promise(x.span), term.directly_follows(x.u64)) }).await);
        recover_roster(x.u64);
        node(async |a| a.shard_host("group").unwrap().hold(x.u64, x.u32, |_| async {}).await);
        node(async |a| {
            let host = a.shard_host("group").unwrap();
            host.expect_servers(x.u32);
            host
        });
        node(async |a| {
            let mut said = Announcement::default();
            (said.count, said.weight, said.moves) = (x.u16.into(), x.u32, x.u64);
            ["one", "two"].map(|group| a.shard_host(group).unwrap().announce(Some(&said)))
        });
        async { shard_of(b"key", x.u32) };

        build(|node| node.discover(Source(x)));
        build(|node| node.discover(Source(x)).discover(Source(x)));
        set(|c| c.expect = Some(x.usize));
        set(|c| (c.expect, c.readiness) = (Some(x.usize), Readiness::Majority));
        set(|c| c.swim.probe_timeout = x.span);
        set(|c| c.swim.probe_timeout_min = x.span);
        set(|c| c.swim.gossip_interval = x.span);
        set(|c| c.swim.gossip_fanout = x.usize);
        set(|c| c.swim.sync_interval = x.span);
        set(|c| c.swim.death_grace = x.span);
        set(|c| c.swim.observers = x.usize);
        set(|c| c.swim.reap_after = x.span);
        set(|c| c.swim.mute = x.span);
        set(|c| nearest_valid(c, x));
        set(|c| c.quic.initial_rtt = x.span);
        set(|c| c.pool.event_queue_len = x.usize);
        set(|c| c.pool.max_total = x.usize);
        set(|c| c.pool.certificate_grace = x.span);
        set(|c| c.peers.queue_bytes_max = x.usize);

        async { ClusterConfig::from_toml(&format!("[membership]\npause = '{}s'", x.u64)) };
        async { ClusterConfig::from_toml(&format!("[membership]\nperiod = '{}s 999999999ns'", x.u64)) };
        async { ClusterConfig::from_toml(&format!("[peers.backoff]\ninitial = '{}s'", x.u64)) };
        async { ClusterConfig::from_toml(&format!("[peers]\nqueue_bytes_max = '{} GiB'", x.u64)) };
    });
}

#[derive(Debug, Serialize, Deserialize)]
struct Ping;

impl TypedRequest for Ping {
    const CHANNEL: Channel = PING;
    type Reply = ();
}

impl StreamingCall for Ping {
    const CHANNEL: Channel = PING;
    type Request = ();
    type Reply = ();
}

#[derive(Debug)]
struct Source(Extreme);

#[async_trait]
impl Discovery for Source {
    fn describe(&self) -> String {
        "extreme".to_owned()
    }

    /// Finds more names than a node looks up, so that the node leaves some out too.
    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        Ok((0..257).map(|n| format!("unknown-{n}:7946").parse().unwrap()).collect())
    }

    fn period(&self) -> Duration {
        self.0.span
    }

    fn take_left_out(&self) -> usize {
        self.0.usize
    }
}

fn nearest_valid(config: &mut ClusterConfig, x: Extreme) {
    let swim = &mut config.swim;
    let span = x.span.clamp(S / 100, 3_650 * DAY);
    swim.budget = PauseBudget::new(x.span.min(DAY), span.min(DAY), span.min(DAY)).unwrap();
    [swim.probe_timeout, swim.probe_timeout_min] = [span.min(DAY); 2];
    [swim.gossip_interval, swim.sync_interval, swim.death_grace, swim.mute] = [span; 4];
    swim.reap_after = span.max(10 * swim.budget.total());
    [swim.gossip_fanout, swim.observers] = [x.usize.clamp(1, 256); 2];
    config.check().unwrap();
}

/// Two nodes, unless their settings are rejected.
fn start(net: &TestNet, build: impl Fn(ClusterBuilder) -> ClusterBuilder) -> Option<[Cluster; 2]> {
    let nodes = [net.start("a", &build).ok()?, net.start("b", |node| build(node).seeds(["a"])).ok()?];
    for node in &nodes {
        node.router().answer(|_, _: Ping| async { Ok(()) }).unwrap();
        node.router().on_message(PING, message_fn(|_, _| async { Ok(()) })).unwrap();
        node.router().on_call::<Ping, _, _>(|_, _, _| async { Ok(()) }).unwrap();
    }
    Some(nodes)
}

fn with_voters(node: ClusterBuilder) -> ClusterBuilder {
    node.configure(|config| config.roster = Some(Roster::new(["a", "b"]).unwrap()))
}

/// Lets the nodes' tasks run, reads their reports and stops them.
async fn finish(nodes: &[Cluster]) {
    sleep(S).await;
    for node in nodes {
        assert!(!node.metrics().await.samples().is_empty());
        drop((node.health().await.problems(), node.standing()));
        drop(node.explain(nodes[0].node()).await.map(|explanation| explanation.to_string()));
        node.shutdown(5 * S).await;
    }
}

async fn node<T>(call: impl AsyncFnOnce(&Cluster) -> T) {
    let net = TestNet::new();
    let nodes = start(&net, with_voters).unwrap();
    let _watch = nodes[1].keys().watch("");
    assert!(nodes[0].wait_for(2).await);
    let _kept = call(&nodes[0]).await;
    finish(&nodes).await;
}

/// Calls to the node itself take another path than those to another member.
async fn to_each<T>(call: impl AsyncFn(&Cluster, &NodeId) -> T) {
    node(async |a| {
        for member in a.members() {
            call(a, &member.node).await;
        }
    })
    .await;
}

async fn set(change: impl Fn(&mut ClusterConfig)) {
    build(|node| node.configure(&change)).await;
}

/// Uses the settings with a member that runs and is then killed.
async fn build(build: impl Fn(ClusterBuilder) -> ClusterBuilder) {
    let net = TestNet::new();
    let Some([a, b]) = start(&net, |node| build(node.state("state"))) else { return };
    assert!(a.wait_for(2).await);
    drop(a.ask(b.node(), &Ping, S).await);
    drop(timeout(S, a.hold("job", |_| async {})).await);
    net.kill("b");
    drop(b);
    finish(&[a]).await;
}

async fn recover_roster(token_floor: u64) {
    let net = TestNet::new();
    let [a, b] = start(&net, with_voters).unwrap();
    a.hold("job", |_| async {}).await.unwrap();
    net.kill("b");
    sleep(10 * S).await;
    let recovered = a.recover_roster(Roster::new(["a"]).unwrap(), &[b.node().clone()], Some(token_floor)).await;
    assert!(recovered.is_ok() || token_floor > 0, "{recovered:?}");
    if recovered.is_ok() {
        a.hold("job", |_| async {}).await.unwrap();
    }
    finish(&[a]).await;
}
