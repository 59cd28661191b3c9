//! Servers whose behaviour a test changes, and a client that loads them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_pool::client::{ClientHost, Retry};
use cluster_pool::resolver::Resolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Credentials, HandlerError, ManagedConnection, PoolConfig, Request,
    Router, TypedRequest,
};
use cluster_testkit::links::{Killed, TestNode};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use futures_util::stream::{FuturesOrdered, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const S: Duration = Duration::from_secs(1);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// What a server does with a request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Work {
    Takes(Duration),
    /// One request at a time.
    Queues(Duration),
    Fails,
    Rejects,
}

pub(super) const SOUND: Work = Work::Takes(Duration::from_millis(5));
pub(super) const STUCK: Work = Work::Takes(HOUR);

/// Without work of its own, it gets the server's. The reply is the server's number.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Query(pub(super) Option<Work>);

pub(super) const PLAIN: Query = Query(None);

impl TypedRequest for Query {
    const CHANNEL: Channel = Channel(1);
    type Reply = usize;
}

/// How an application makes a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Ask(Retry),
    Connection,
}

pub(super) const ASK: Way = Way::Ask(Retry::WhenUnsent);
pub(super) const WAYS: [Way; 2] = [ASK, Way::Connection];

impl Way {
    /// Returns the server that has answered.
    pub(super) async fn call(self, client: &ConnectionManager, query: Query, timeout: Duration) -> Option<usize> {
        match self {
            Self::Ask(retry) => client.ask(&query, retry, timeout).await.ok(),
            Self::Connection => request(&client.get_connection().await.ok()?, query, timeout).await,
        }
    }
}

pub(super) async fn request(connection: &ManagedConnection, query: Query, timeout: Duration) -> Option<usize> {
    let reply = connection.call(Request::of(&query, timeout).unwrap()).await.ok()?;
    Some(reply.read::<Query>().unwrap())
}

/// Begins a call after each pause, whatever has become of the earlier ones (an open loop).
pub(super) async fn load<T>(calls: u32, pause: Duration, call: impl AsyncFn(u32) -> T) -> Vec<T> {
    let (start, call) = (Instant::now(), &call);
    let timed = (0..calls).map(|number| async move {
        sleep_until(start + number * pause).await;
        call(number).await
    });
    FuturesOrdered::from_iter(timed).collect().await
}

pub(super) fn failed(answers: &[Option<usize>]) -> usize {
    answers.iter().filter(|answer| answer.is_none()).count()
}

pub(super) fn shares(answers: &[Option<usize>]) -> [usize; 3] {
    [0, 1, 2].map(|server| answers.iter().filter(|answer| **answer == Some(server)).count())
}

/// Resolves every name to the same addresses, after a delay.
#[derive(Debug, Default)]
pub(super) struct Names {
    answer: Mutex<(Duration, Vec<SocketAddr>)>,
    pub(super) look_ups: AtomicUsize,
}

#[async_trait::async_trait]
impl Resolver for Names {
    async fn resolve(&self, _name: &str) -> Result<Vec<SocketAddr>, String> {
        self.look_ups.fetch_add(1, Ordering::Relaxed);
        let (delay, addrs) = self.answer.lock().unwrap().clone();
        sleep(delay).await;
        if addrs.is_empty() { Err("no such name".to_owned()) } else { Ok(addrs) }
    }
}

pub(super) struct Rig {
    pub(super) cluster: TestCluster,
    pub(super) names: Arc<Names>,
    servers: Vec<Option<TestNode>>,
    work: Arc<Mutex<Vec<Work>>>,
    clients: u64,
    /// All clients share one certificate.
    credentials: Option<Credentials>,
}

impl Rig {
    /// For faults of handlers, which need no packets.
    pub(super) fn in_memory(servers: usize) -> Self {
        Self::new(Wire::memory(), servers, &PoolConfig::new())
    }

    pub(super) fn on_lan(servers: usize) -> Self {
        Self::new(Wire::simulated(1, LinkModel::lan()), servers, &PoolConfig::new())
    }

    pub(super) fn new(wire: Wire, servers: usize, config: &PoolConfig) -> Self {
        let work = Arc::new(Mutex::new(vec![SOUND; servers]));
        let mut rig = Self {
            cluster: TestCluster::new(wire),
            names: Arc::default(),
            servers: Vec::new(),
            work,
            clients: 0,
            credentials: None,
        };
        for server in 0..servers {
            let node = rig.cluster.node(&format!("s{server}"), rig.router(server), config.clone());
            rig.servers.push(Some(node));
        }
        rig.resolve(Duration::ZERO, 0..servers);
        rig
    }

    fn router(&self, server: usize) -> Router {
        let (usual, worker) = (Arc::clone(&self.work), Arc::new(Semaphore::new(1)));
        let answer = move |_, Query(own)| {
            let (work, worker) = (own.unwrap_or(usual.lock().unwrap()[server]), Arc::clone(&worker));
            async move {
                match work {
                    Work::Takes(time) => sleep(time).await,
                    Work::Queues(time) => {
                        let _turn = worker.acquire().await;
                        sleep(time).await;
                    }
                    Work::Fails => return Err(HandlerError::failed("disk full")),
                    Work::Rejects => return Err(HandlerError::rejected("not now")),
                }
                Ok(server)
            }
        };
        Router::builder().answer(answer).open_to_clients(Query::CHANNEL).build().unwrap()
    }

    pub(super) async fn client(&mut self, change: impl FnOnce(&mut ConnectionConfig)) -> ConnectionManager {
        let credentials = self.credentials.get_or_insert_with(|| self.cluster.client_credentials("app")).clone();
        let (transport, spawner) = self.cluster.transport(&credentials);
        self.clients += 1;
        let host = ClientHost { transport, spawner, resolver: Arc::clone(&self.names) as _, seed: self.clients };
        let mut config = ConnectionConfig::new(["db:7000"]);
        change(&mut config);
        ConnectionManager::start_on(host, &credentials, config).await.unwrap()
    }

    /// A client that has a link to each server.
    pub(super) async fn connected(&mut self, change: impl FnOnce(&mut ConnectionConfig)) -> ConnectionManager {
        let client = self.client(change).await;
        load(30, 10 * MS, async |_| ASK.call(&client, Query(Some(SOUND)), S).await.unwrap()).await;
        assert_eq!(client.stats().total.connected, self.servers.len());
        client
    }

    pub(super) async fn prefer(
        &self,
        client: &ConnectionManager,
        server: usize,
        query: Query,
        timeout: Duration,
    ) -> Option<usize> {
        request(&client.get_connection_preferring(self.server(server).name()).await.ok()?, query, timeout).await
    }

    pub(super) fn server(&self, server: usize) -> &TestNode {
        self.servers[server].as_ref().unwrap()
    }

    pub(super) fn total(&self, count: impl Fn(&TestNode) -> u64) -> u64 {
        self.servers.iter().flatten().map(count).sum()
    }

    pub(super) fn set(&self, servers: impl IntoIterator<Item = usize>, work: Work) {
        servers.into_iter().for_each(|server| self.work.lock().unwrap()[server] = work);
    }

    pub(super) fn resolve(&self, delay: Duration, servers: impl IntoIterator<Item = usize>) {
        *self.names.answer.lock().unwrap() = (delay, servers.into_iter().map(|n| self.server(n).addr).collect());
    }

    pub(super) async fn stop(&mut self, server: usize) -> Killed {
        let node = self.servers[server].take().unwrap();
        node.stop(S).await;
        node.kill(&self.cluster)
    }

    pub(super) fn restart(&mut self, server: usize, stopped: Killed) {
        self.servers[server] = Some(self.cluster.restart(stopped, self.router(server)));
    }
}
