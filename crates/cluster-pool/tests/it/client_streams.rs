//! The limit on the streams of a client's connection: what the server grants, and how a wait for a stream ends.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::{ClientHost, Policy, Retry};
use cluster_pool::link::LinkStream;
use cluster_pool::peer::PeerError;
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Headers, ManagedConnection, PoolConfig, Router, TypedRequest,
    request_fn, stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use cluster_types::internal::envelope;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

const ECHO: Channel = Channel(1);
const S: Duration = Duration::from_secs(1);

/// Asks for the server's name.
#[derive(Serialize, Deserialize)]
struct Who;

impl TypedRequest for Who {
    const CHANNEL: Channel = Channel(2);
    type Reply = String;
}

fn router(name: &'static str) -> Router {
    let echo = stream_fn(|_, mut stream: LinkStream| async move {
        if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
            stream.send.finish();
        }
    });
    let builder = Router::builder()
        .on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) }))
        .answer(move |_, _: Who| async move { Ok(name.to_owned()) })
        .on_stream(ECHO, echo);
    builder.open_to_clients(ECHO).open_to_clients(Who::CHANNEL).build().unwrap()
}

struct Rig {
    _cluster: TestCluster,
    _servers: Vec<TestNode>,
    client: ConnectionManager,
    /// Leads to the first server.
    connection: ManagedConnection,
}

impl Rig {
    async fn new(names: &[&'static str], config: &PoolConfig) -> Self {
        let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
        let servers = Vec::from_iter(names.iter().map(|name| cluster.node(name, router(name), config.clone())));
        let credentials = cluster.client_credentials("app");
        let (transport, spawner) = cluster.transport(&credentials);
        let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
        let config = ConnectionConfig::new(servers.iter().map(|server| server.addr.to_string()));
        let client =
            ConnectionManager::start_on(host, &credentials, config.with_policy(Policy::RoundRobin)).await.unwrap();
        // Each host is dialled in its turn, which tells the client its node.
        for _ in names {
            drop(client.get_connection().await.unwrap());
        }
        let connection = client.get_connection_preferring(servers[0].name()).await.unwrap();
        Self { _cluster: cluster, _servers: servers, client, connection }
    }

    async fn open(&self) -> Result<LinkStream, PeerError> {
        self.connection.open_stream(ECHO, Headers::new(), None, 10 * S).await
    }

    async fn fill(&self) -> Vec<LinkStream> {
        join_all((0..100).map(|_| self.open())).await.into_iter().map(Result::unwrap).collect()
    }

    /// Opens a stream as a client that keeps to no limit but the server's. It says that it has 10,000.
    async fn open_unlimited(&self) -> Option<LinkStream> {
        const STREAM: u16 = 73;
        let head = [&[12, 1, 0, 0, 0, 0, 0, 0, 0][..], &10_000_u32.to_le_bytes()].concat();
        let mut stream = timeout(S, self.connection.open_bi()).await.ok()?.unwrap();
        stream.write_all(&[&envelope::header(STREAM, head.len())[..], &head, b"x"].concat()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), b'x');
        Some(stream)
    }

    async fn assert_requests_pass(&self) {
        for len in [10, 10, 10, 100_000] {
            assert_eq!(self.connection.request(ECHO, vec![7; len], S).await.unwrap().body.len(), len);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_pass_a_full_connection_whatever_the_server_allows_members() {
    for open_streams_max in [1, 10_000] {
        let mut config = PoolConfig::new();
        config.open_streams_max = open_streams_max;
        let rig = Rig::new(&["a"], &config).await;
        let _open = rig.fill().await;
        let error = rig.open().await.unwrap_err().to_string();
        assert!(error.contains("100 streams are open to it, the limit for one connection of a client"), "{error}");
        rig.assert_requests_pass().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_without_limits_gets_room_for_requests_and_a_bounded_number_of_streams() {
    let rig = Rig::new(&["a"], &PoolConfig::new()).await;
    let mut open = Vec::new();
    while let Some(stream) = rig.open_unlimited().await {
        open.push(stream);
        if open.len() == 150 {
            rig.assert_requests_pass().await;
        }
        assert!(open.len() <= 225);
    }
    assert!(open.len() >= 150, "{} streams", open.len());
}

#[tokio::test(start_paused = true)]
async fn streams_that_have_ended_do_not_count_while_their_caller_holds_them() {
    for is_read in [true, false] {
        let rig = Rig::new(&["a"], &PoolConfig::new()).await;
        let mut held = Vec::new();
        for _ in 0..250 {
            let mut stream = rig.open().await.unwrap();
            stream.write_all(b"x").await.unwrap();
            stream.shutdown().await.unwrap();
            let mut read = Vec::new();
            if is_read {
                stream.read_to_end(&mut read).await.unwrap();
            }
            held.push((stream, read));
        }
        for (mut stream, mut read) in held {
            stream.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, b"x");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_stream_ends_with_its_link() {
    let rig = Rig::new(&["a"], &PoolConfig::new()).await;
    let _open = rig.fill().await;
    let began = Instant::now();
    let (waited, ()) = tokio::join!(rig.open(), async {
        sleep(S).await;
        rig.connection.close(CloseCode::DONE);
    });
    assert!(matches!(waited, Err(PeerError::Unwritten { .. })), "{waited:?}");
    assert_eq!(began.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_closes_still_opens_the_streams_that_were_waiting() {
    let rig = Rig::new(&["a"], &PoolConfig::new()).await;
    let open = rig.fill().await;
    let others_end = async {
        sleep(S).await;
        drop(open);
    };
    let waiting = async { rig.open().await.map(drop) };
    let (waited, is_clean, ()) = tokio::join!(biased; waiting, rig.client.close(5 * S), others_end);
    waited.unwrap();
    assert!(is_clean);
}

#[tokio::test(start_paused = true)]
async fn only_a_call_that_may_need_a_stream_and_prefers_no_node_leaves_a_full_host() {
    let rig = Rig::new(&["a", "b"], &PoolConfig::new()).await;
    let mut open = rig.fill().await;
    let connected = async || rig.client.get_connection().await.unwrap().node().to_string();
    let asked = async || rig.client.ask(&Who, Retry::WhenUnsent, S).await.unwrap();
    let sorted = |mut names: [String; 2]| {
        names.sort();
        names
    };
    assert_eq!([connected().await, connected().await], ["b", "b"]);
    assert_eq!(sorted([asked().await, asked().await]), ["a", "b"]);
    let full = rig.connection.node();
    assert_eq!(rig.client.get_connection_preferring(full).await.unwrap().node(), full);
    open.pop();
    assert_eq!(sorted([connected().await, connected().await]), ["a", "b"]);
}
