//! One server on a simulated network, whose slow handlers wait until the test releases them, and its callers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_identity::{ReloadError, Revocations};
use cluster_pool::client::ClientHost;
use cluster_pool::link::LinkStream;
use cluster_pool::peer::{OwnedPeer, PeerError};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Credentials, Headers, ManagedConnection, Peer, PeerConfig,
    PoolConfig, Request, Router, Transport, message_fn, request_fn, stream_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::{CloseCode, ConnectError, Connection, Incoming, LinkClass};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const S: Duration = Duration::from_secs(1);
/// Outlasts every test.
pub(super) const LONG: Duration = Duration::from_secs(3_600);
pub(super) const MIB: usize = 1 << 20;

/// Echoes a request or a stream, and takes a message.
pub(super) const QUICK: Channel = Channel(1);
/// The handlers of these wait for the release. A request then gets an empty reply, and a stream its length.
pub(super) const SLOW: Channel = Channel(2);
pub(super) const ALL_SLOW: [Channel; 4] = [SLOW, Channel(11), Channel(12), Channel(13)];
/// Sends 4 MiB, as a reply or on a stream.
pub(super) const DOWNLOAD: Channel = Channel(4);
/// Like a slow handler of streams, but reads a byte every 4 s until the release.
pub(super) const TRICKLE: Channel = Channel(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Member,
    Client,
    /// It does not offer `+credit`, which any version may stop doing, and so has only quinn's credit.
    ClientWithoutCredit,
}

pub(crate) struct World {
    cluster: TestCluster,
    server: TestNode,
    members: Vec<(TestNode, OwnedPeer)>,
    pub(super) clients: Vec<ConnectionManager>,
    pub(super) released: CancellationToken,
    /// The requests that have reached a slow handler.
    begun: Arc<AtomicUsize>,
    /// For the clients that are made from now on.
    pub(super) connections_per_host: usize,
}

/// Reads the rest of a stream, of which `read` bytes have been read, and answers with its whole length.
async fn report_len(mut stream: LinkStream, read: u64) {
    if let Ok(rest) = tokio::io::copy(&mut stream.recv, &mut tokio::io::sink()).await
        && stream.write_u64(read + rest).await.is_ok()
    {
        stream.send.finish();
    }
}

impl World {
    pub(crate) fn new(seed: u64, paths: LinkModel) -> Self {
        let (released, begun) = (CancellationToken::new(), Arc::<AtomicUsize>::default());
        let echo = stream_fn(|_, mut stream: LinkStream| async move {
            if tokio::io::copy(&mut stream.recv, &mut stream.send).await.is_ok() {
                stream.send.finish();
            }
        });
        let download = stream_fn(|_, mut stream: LinkStream| async move {
            if stream.write_all(&vec![7; 4 * MIB]).await.is_ok() {
                stream.send.finish();
            }
        });
        let of_trickle = released.clone();
        let trickle = stream_fn(move |_, mut stream: LinkStream| {
            let released = of_trickle.clone();
            async move {
                let mut len = 0;
                while tokio::time::timeout(4 * S, released.cancelled()).await.is_err() {
                    // The first read takes all that the router has read along with the stream's head.
                    len += stream.read(&mut vec![0; if len == 0 { 8 << 10 } else { 1 }]).await.unwrap_or(0) as u64;
                }
                report_len(stream, len).await;
            }
        });
        let mut router = Router::builder()
            .on_stream(TRICKLE, trickle)
            .open_to_clients(TRICKLE)
            .on_request(QUICK, request_fn(|_, body| async { Ok(body) }))
            .on_message(QUICK, message_fn(|_, _| async { Ok(()) }))
            .on_stream(QUICK, echo)
            .on_request(DOWNLOAD, request_fn(|_, _| async { Ok(vec![7; 4 * MIB].into()) }))
            .on_stream(DOWNLOAD, download)
            .open_to_clients(QUICK)
            .open_to_clients(DOWNLOAD);
        for channel in ALL_SLOW {
            let [of_request, of_message, of_stream] = [(); 3].map(|()| released.clone());
            let begun = Arc::clone(&begun);
            let request = request_fn(move |_, _| {
                begun.fetch_add(1, Ordering::Relaxed);
                of_request.clone().cancelled_owned().map(|()| Ok(Bytes::new()))
            });
            let stream =
                stream_fn(move |_, stream| of_stream.clone().cancelled_owned().then(move |()| report_len(stream, 0)));
            let message = message_fn(move |_, _| of_message.clone().cancelled_owned().map(Ok));
            router = router.on_request(channel, request).on_stream(channel, stream).on_message(channel, message);
            router = router.open_to_clients(channel);
        }
        let mut cluster = TestCluster::new(Wire::simulated(seed, paths));
        let server = cluster.node("server", router.build().unwrap(), PoolConfig::default());
        Self { cluster, server, members: Vec::new(), clients: Vec::new(), released, begun, connections_per_host: 1 }
    }

    pub(super) fn set_paths(&self, paths: LinkModel) {
        let Wire::Simulated(net, _) = self.cluster.wire() else { unreachable!("the world is simulated") };
        net.set_model(paths);
    }

    /// The unread streams that the server has aborted.
    pub(super) fn stopped_streams(&self) -> u64 {
        self.server.pool.stats().limits.unread_streams
    }

    pub(super) fn begun(&self) -> usize {
        self.begun.load(Ordering::Relaxed)
    }

    /// A further process, which is connected. Clients may share a name.
    pub(crate) async fn caller(&mut self, role: Role, name: &str) -> Caller {
        let caller = if role == Role::Member {
            let node = self.cluster.node(name, Router::new(), PoolConfig::default());
            let peer = node.peer(&self.server, PeerConfig::default());
            let caller = Caller::Member(Peer::clone(&peer));
            self.members.push((node, peer));
            caller
        } else {
            let credentials = self.cluster.client_credentials(name);
            let (mut transport, spawner) = self.cluster.transport(&credentials);
            if role == Role::ClientWithoutCredit {
                transport = Arc::new(WithoutCredit(transport));
            }
            let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
            let config = ConnectionConfig::new([self.server.addr.to_string()])
                .with_connections_per_host(self.connections_per_host);
            let client = ConnectionManager::start_on(host, &credentials, config).await.unwrap();
            let connection = Arc::new(client.get_connection().await.unwrap());
            self.clients.push(client);
            Caller::Client(connection)
        };
        // The second request opens the lane.
        for _ in 0..3 {
            caller.request(QUICK, 0, 30 * S).await.unwrap();
        }
        caller
    }
}

#[derive(Clone)]
pub(crate) enum Caller {
    Member(Peer),
    Client(Arc<ManagedConnection>),
}

impl Caller {
    /// Returns the length of the reply.
    pub(super) async fn request(&self, channel: Channel, len: usize, timeout: Duration) -> Result<usize, PeerError> {
        self.call(Request::new(channel, vec![7; len], timeout)).await
    }

    pub(super) async fn call(&self, request: Request) -> Result<usize, PeerError> {
        let reply = match self {
            Self::Member(peer) => peer.call(request).await,
            Self::Client(connection) => connection.call(request).await,
        };
        reply.map(|reply| reply.body.len())
    }

    pub(super) async fn open(&self, channel: Channel) -> LinkStream {
        match self {
            Self::Member(peer) => peer.open_stream(channel, LONG).await.unwrap(),
            Self::Client(connection) => connection.open_stream(channel, Headers::new(), None, LONG).await.unwrap(),
        }
    }

    /// Sends `len` bytes to a slow handler, which must get them all.
    pub(super) async fn upload(&self, channel: Channel, len: usize) {
        let mut stream = self.open(channel).await;
        stream.send.write_shared(vec![7; len].into()).await.unwrap();
        stream.send.finish();
        assert_eq!(stream.read_u64().await.unwrap(), len as u64);
    }

    /// Writes these lengths in turn to a slow handler, each in a packet of its own, until that fails.
    pub(crate) async fn write_events(&self, lens: &[usize]) -> std::io::Error {
        let (mut stream, mut pace) = (self.open(SLOW).await, tokio::time::interval(2 * MS));
        loop {
            for len in lens {
                pace.tick().await;
                if let Err(error) = stream.write_all(&vec![7; *len]).await {
                    return error;
                }
            }
        }
    }
}

/// Dials as for a control link, which offers no credit of our own, and then applies the limits of the real class.
#[derive(Debug)]
pub(crate) struct WithoutCredit(pub(crate) Arc<dyn Transport>);

#[async_trait]
impl Transport for WithoutCredit {
    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    async fn connect(&self, addr: SocketAddr, class: LinkClass) -> Result<Arc<dyn Connection>, ConnectError> {
        let connection = self.0.connect(addr, LinkClass::Control).await?;
        connection.set_class(class);
        connection.set_stream_limit(64);
        Ok(connection)
    }

    async fn accept(&self) -> Option<Incoming> {
        self.0.accept().await
    }

    fn close(&self, code: CloseCode) {
        self.0.close(code);
    }

    async fn wait_idle(&self) {
        self.0.wait_idle().await;
    }

    async fn send_refused(&self) -> SocketAddr {
        self.0.send_refused().await
    }

    fn reload(&self, credentials: &Credentials) -> Result<(), ReloadError> {
        self.0.reload(credentials)
    }

    fn revoke(&self, revoked: Arc<Revocations>) {
        self.0.revoke(revoked);
    }

    fn release(&self) {
        self.0.release();
    }
}
