//! Members whose names are single letters and who answer with them, and a client that is given only the address of `a`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster_manager::pool::client::{AvoidReason, Policy};
use cluster_manager::{
    Channel, Cluster, ClusterBuilder, ConnectionConfig, ConnectionManager, HandlerError, MemberInfo, Retry, Router,
    StreamingCall, TypedRequest, follow_members, streaming_fn,
};
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const S: Duration = Duration::from_secs(1);

/// No machine of the simulated network has this address.
pub(super) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 7946);

#[derive(Serialize, Deserialize)]
pub(super) struct Name {
    pub(super) after_ms: u32,
}

impl TypedRequest for Name {
    const CHANNEL: Channel = Channel(1);
    type Reply = String;
}

pub(super) struct Echo;

impl StreamingCall for Echo {
    const CHANNEL: Channel = Channel(2);
    type Request = u8;
    type Reply = u8;
}

pub(super) struct Rig {
    pub(super) net: TestNet,
    pub(super) nodes: BTreeMap<&'static str, Cluster>,
}

impl Rig {
    pub(super) async fn of(names: &'static str) -> Self {
        let mut rig = Self { net: TestNet::new(), nodes: BTreeMap::new() };
        for index in 0..names.len() {
            rig.join(&names[index..=index], |node| node).await;
        }
        rig
    }

    pub(super) async fn join(&mut self, name: &'static str, build: impl FnOnce(ClusterBuilder) -> ClusterBuilder) {
        let echo = streaming_fn::<Echo, _, _>(|_, mut items, mut echoes| async move {
            while let Some(item) = items.next().await? {
                echoes.send(&item).await?;
            }
            Ok(())
        });
        let router = Router::builder().on_stream(Echo::CHANNEL, echo).answer(move |_, asked: Name| async move {
            sleep(asked.after_ms * MS).await;
            Ok(name.to_owned())
        });
        let router =
            router.open_to_clients(Name::CHANNEL).open_to_clients(Echo::CHANNEL).build().expect("two channels");
        let node = self.net.start(name, |node| build(node.router(router).seeds(self.nodes.keys())));
        self.nodes.insert(name, node.expect("a node"));
        sleep(2 * S).await;
    }

    /// Waits until a condition holds for the live members of each of these nodes, and they have told their observers.
    pub(super) async fn wait_until(&self, nodes: &[&str], holds: impl Fn(&[MemberInfo]) -> bool) {
        for node in nodes {
            assert_eq!(timeout(120 * S, self.nodes[node].wait_until(&holds)).await, Ok(true), "{node}");
        }
        sleep(20 * MS).await;
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.net.kill(name);
        self.nodes.remove(name);
    }

    pub(super) fn reject_calls(&self, name: &str) {
        let router = self.nodes[name].router();
        router.remove(Name::CHANNEL);
        router.answer(|_, _: Name| async { Err(HandlerError::rejected("no quorum")) }).expect("a free channel");
    }

    pub(super) fn refuse_observers(&self, name: &str) -> Router {
        let router = self.nodes[name].router();
        assert!(router.remove(Channel(u16::MAX - 1)));
        router.clone()
    }

    pub(super) async fn client(&self) -> ConnectionManager {
        let config = ConnectionConfig::new(["a:7946"]).with_policy(Policy::RoundRobin);
        self.net.client("app", config).await.expect("a client")
    }

    pub(super) async fn follower(&self) -> ConnectionManager {
        let client = self.client().await;
        follow_members(&client, |_| true).await.expect("it follows");
        client
    }
}

pub(super) async fn call(
    client: &ConnectionManager,
    retry: Retry,
    after_ms: u32,
    timeout: Duration,
) -> Result<String, String> {
    client.ask(&Name { after_ms }, retry, timeout).await.map_err(|error| format!("{error:?}, {:?}", client.hosts()))
}

/// The nodes that answer twelve calls, none of which may fail.
pub(super) async fn in_use(client: &ConnectionManager) -> String {
    let mut names = BTreeSet::new();
    for _ in 0..12 {
        names.insert(call(client, Retry::WhenUnsent, 20, S).await.expect("an answer"));
    }
    names.into_iter().collect()
}

/// Makes repeatable calls, none of which may fail, and returns the time of the slowest.
pub(super) async fn load(client: &ConnectionManager, time: Duration) -> Duration {
    let (end, mut slowest) = (Instant::now() + time, Duration::ZERO);
    while Instant::now() < end {
        let began = Instant::now();
        call(client, Retry::Always, 0, S).await.expect("an answer");
        slowest = slowest.max(began.elapsed());
        sleep(100 * MS).await;
    }
    slowest
}

pub(super) fn reason(client: &ConnectionManager, name: &str) -> Option<AvoidReason> {
    let host = client.hosts().into_iter().find(|host| host.node.as_ref().is_some_and(|node| node.as_str() == name));
    host.expect("a known node").avoided_because
}
