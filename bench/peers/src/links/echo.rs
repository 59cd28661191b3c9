//! The same echo over bare quinn and over a peer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::identity::Validity;
use cluster_pool::peer::OwnedPeer;
use cluster_pool::router::RequestHandler;
use cluster_pool::{
    Authority, Channel, ConnectionPool, Credentials, Hello, Peer, PeerConfig, PoolConfig, QuicConfig, QuicTransport,
    Router, Serving, Transport, request_fn,
};
use cluster_testkit::internal::{Listening, transport_over_tcp};
use cluster_types::{Incarnation, Life, NodeId};
use quinn::{ClientConfig, Endpoint, ServerConfig, TransportConfig};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::Ask;
use super::transfer::{Counted, Going};

/// An echo, and everything that keeps it running.
pub(crate) struct Echo {
    pub(crate) ask: Ask,
    _keep: Box<dyn Send>,
}

impl Echo {
    pub(crate) fn new(ask: Ask, keep: impl Send + 'static) -> Self {
        Self { ask, _keep: Box::new(keep) }
    }
}

fn transport() -> Arc<TransportConfig> {
    // The same settings as ours, so that only the layers above differ.
    let mut config = TransportConfig::default();
    config.max_concurrent_bidi_streams(64u32.into());
    config.stream_receive_window((1u32 << 20).into());
    config.receive_window((16u32 << 20).into());
    config.send_window(100 << 20);
    config.keep_alive_interval(Some(std::time::Duration::from_millis(2_300)));
    config.datagram_send_buffer_size(64 * 1_100);
    Arc::new(config)
}

/// Server and client of bare quinn, not yet connected.
struct Ends {
    server: Endpoint,
    client: Endpoint,
    addr: SocketAddr,
}

/// The same cryptography for all contenders.
#[expect(deprecated, reason = "it has no key exchange that stands quantum computers")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// TLS with a self-signed certificate, for contenders that use TCP.
pub(crate) fn tls() -> (Arc<rustls::ServerConfig>, Arc<rustls::ClientConfig>) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (issued.cert.der().clone(), issued.signing_key.serialize_der());
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).expect("a root");
    let server = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key);
    let client = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    (Arc::new(server.expect("a config")), Arc::new(client))
}

/// One stream of bare quinn between two addresses, with the same flow-control credit as our large transfers.
pub(super) fn over_path(counted: Counted, near_at: SocketAddr, far_at: SocketAddr) -> super::transfer::Ends {
    let (mut server, mut client) = ends();
    let mut config = TransportConfig::default();
    config.stream_receive_window((32u32 << 20).into()).receive_window((32u32 << 20).into()).send_window(100 << 20);
    let config = Arc::new(config);
    server.transport_config(Arc::clone(&config));
    client.transport_config(config);
    let far = move || -> Going {
        Box::pin(async move {
            let endpoint = Endpoint::server(server, far_at).expect("a port");
            let connection = endpoint.accept().await.expect("one comes").await.expect("it is good");
            let (_, mut recv) = connection.accept_bi().await.expect("one comes");
            let mut buffer = vec![0; 256 * 1024];
            while let Ok(Some(len)) = recv.read(&mut buffer).await {
                counted.fetch_add(len as u64, Ordering::Relaxed);
            }
        })
    };
    let near = move || -> Going {
        Box::pin(async move {
            let mut endpoint = Endpoint::client(near_at).expect("a port");
            endpoint.set_default_client_config(client);
            let connection = endpoint.connect(far_at, "localhost").expect("an address").await.expect("it is there");
            let (mut send, _recv) = connection.open_bi().await.expect("it is open");
            while send.write_all(&[7; 256 * 1024]).await.is_ok() {}
        })
    };
    [Box::new(far), Box::new(near)]
}

fn ends() -> (ServerConfig, ClientConfig) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (issued.cert.der().clone(), issued.signing_key.serialize_der());
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key));
    let mut server = ServerConfig::with_single_cert(vec![certificate.clone()], key).expect("a config");
    server.transport_config(transport());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).expect("a root");
    let mut client = ClientConfig::with_root_certificates(Arc::new(roots)).expect("a config");
    client.transport_config(transport());
    (server, client)
}

fn any() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

impl Ends {
    fn bind() -> Self {
        let (server, config) = ends();
        let server = Endpoint::server(server, any()).expect("a port");
        let addr = server.local_addr().expect("it is bound");
        let mut client = Endpoint::client(any()).expect("a port");
        client.set_default_client_config(config);
        Self { server, client, addr }
    }
}

async fn serve(server: Endpoint) {
    let connection = server.accept().await.expect("one comes").await.expect("it is good");
    let mut streams = tokio::task::JoinSet::new();
    while let Ok((mut send, mut recv)) = connection.accept_bi().await {
        while streams.try_join_next().is_some() {}
        streams.spawn(async move {
            let asked = recv.read_to_end(1 << 20).await.expect("it is whole");
            send.write_all(&asked).await.expect("it is open");
            send.finish().expect("it is open");
        });
    }
}

fn asking(connection: quinn::Connection) -> Ask {
    Arc::new(move |body| {
        let connection = connection.clone();
        Box::pin(async move {
            let (mut send, mut recv) = connection.open_bi().await.expect("it is open");
            send.write_all(&body).await.expect("it is open");
            send.finish().expect("it is open");
            recv.read_to_end(1 << 20).await.expect("it is whole").into()
        })
    })
}

/// quinn as in its documentation: one stream per request, one task per stream.
pub(crate) async fn bare() -> Echo {
    let Ends { server, client, addr } = Ends::bind();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(serve(server));
    let connection = client.connect(addr, "localhost").expect("an address").await.expect("it is there");
    Echo::new(asking(connection), (tasks, client))
}

/// A connection of bare quinn to a server that reads each stream to its end and then confirms it.
pub(crate) async fn bare_sink() -> (quinn::Connection, Box<dyn Send>) {
    let Ends { server, client, addr } = Ends::bind();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(async move {
        let connection = server.accept().await.expect("one comes").await.expect("it is good");
        let mut buffer = vec![0; 256 * 1024];
        while let Ok((mut send, mut recv)) = connection.accept_bi().await {
            while let Ok(Some(_)) = recv.read(&mut buffer).await {}
            send.write_all(b"done").await.expect("the peer is waiting");
            send.finish().expect("it is open");
        }
    });
    let connection = client.connect(addr, "localhost").expect("an address").await.expect("it is there");
    (connection, Box::new((tasks, client)))
}

/// The same with each end on its own thread; the callers run elsewhere. Runs until the returned senders are dropped.
pub(crate) fn bare_on_threads() -> (Echo, [std::sync::mpsc::SyncSender<()>; 2]) {
    let (server_config, client_config) = ends();
    let (server_stop, stopped) = std::sync::mpsc::sync_channel::<()>(1);
    let (bound, addr) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        super::Flavour::CurrentThread.runtime().block_on(async {
            let server = Endpoint::server(server_config, any()).expect("a port");
            bound.send(server.local_addr().expect("it is bound")).expect("wanted");
            let mut tasks = tokio::task::JoinSet::new();
            tasks.spawn(serve(server));
            // Runs until the sender is dropped.
            let _ = tokio::task::spawn_blocking(move || stopped.recv()).await;
        });
    });
    let addr = addr.recv().expect("bound");
    let (client_stop, stopped) = std::sync::mpsc::sync_channel::<()>(1);
    let (made, echo) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || {
        super::Flavour::CurrentThread.runtime().block_on(async {
            let mut client = Endpoint::client(any()).expect("a port");
            client.set_default_client_config(client_config);
            let connection = client.connect(addr, "localhost").expect("an address").await.expect("it is there");
            made.send(Echo::new(asking(connection), client)).ok();
            // Runs until the sender is dropped.
            let _ = tokio::task::spawn_blocking(move || stopped.recv()).await;
        });
    });
    (echo.recv().expect("made"), [server_stop, client_stop])
}

pub(crate) const ECHO: Channel = Channel(1);

pub(crate) fn echo() -> Arc<dyn RequestHandler> {
    request_fn(|_, body: Bytes| async move { Ok(body) })
}

pub(crate) fn router() -> Router {
    Router::builder().on_request(ECHO, echo()).build().expect("one handler")
}

/// A node with production settings, on loopback.
pub(crate) struct Node {
    pub(crate) pool: ConnectionPool,
    pub(crate) name: NodeId,
    pub(crate) addr: SocketAddr,
    pub(super) router: Router,
    _listening: Option<Listening>,
}

/// What carries the packets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Over {
    Udp,
    Tcp,
}

impl Node {
    fn start(authority: &Authority, name: &str, router: Router, (config, over): (PoolConfig, Over)) -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        let credentials = authority.issue(&name.parse().expect("a name"), Validity::days(now, 1)).expect("issued");
        let (transport, listening) = match over {
            Over::Udp => {
                (Arc::new(QuicTransport::bind(any(), QuicConfig::default(), &credentials).expect("a port")), None)
            }
            Over::Tcp => {
                let (transport, listening) = transport_over_tcp(QuicConfig::default(), &credentials);
                (transport, Some(listening))
            }
        };
        Self::on(&credentials, transport, router, config, listening)
    }

    /// At this address.
    pub(super) fn at(credentials: &Credentials, addr: SocketAddr, router: Router, quic: QuicConfig) -> Self {
        let transport = Arc::new(QuicTransport::bind(addr, quic, credentials).expect("a port"));
        Self::on(credentials, transport, router, PoolConfig::default(), None)
    }

    fn on(
        credentials: &Credentials,
        transport: Arc<QuicTransport>,
        router: Router,
        config: PoolConfig,
        listening: Option<Listening>,
    ) -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        let addr = transport.local_addr();
        let hello = Hello::of(credentials.identity(), Life::new(now, 1), Incarnation::from_unix_ms(now), addr);
        let serving = Serving { streams: Arc::new(router.clone()), ..Serving::default() };
        let (pool, _events) = ConnectionPool::start(transport, hello, config, serving);
        Self { pool, name: credentials.name().clone(), addr, router, _listening: listening }
    }
}

/// Two connected nodes.
pub(crate) struct Pair {
    pub(crate) a: Node,
    pub(crate) b: Node,
    pub(crate) peer: OwnedPeer,
    _driver: tokio::task::JoinSet<()>,
}

pub(crate) async fn nodes(config: PoolConfig) -> Pair {
    nodes_serving(config, router()).await
}

pub(crate) async fn nodes_serving(config: PoolConfig, router: Router) -> Pair {
    nodes_over(Over::Udp, config, router).await
}

pub(crate) async fn nodes_over(over: Over, config: PoolConfig, router: Router) -> Pair {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let authority = Authority::generate("bench".parse().expect("a name"), now).expect("keys");
    let a = Node::start(&authority, "a", Router::new(), (config.clone(), over));
    let b = Node::start(&authority, "b", router, (config, over));
    let (peer, driver) =
        Peer::new(&a.pool, &a.router, b.name.clone(), b.addr, PeerConfig::default()).expect("an address");
    let mut drivers = tokio::task::JoinSet::new();
    drivers.spawn(driver.drive());
    peer.request(ECHO, "up?", Duration::from_secs(10)).await.expect("connected");
    Pair { a, b, peer, _driver: drivers }
}

pub(crate) async fn peer_over_tcp() -> Echo {
    let pair = nodes_over(Over::Tcp, PoolConfig::default(), router()).await;
    Echo::new(ask_of(Peer::clone(&pair.peer)), pair)
}

pub(crate) async fn peer() -> Echo {
    let pair = nodes(PoolConfig::default()).await;
    Echo::new(ask_of(Peer::clone(&pair.peer)), pair)
}

fn ask_of(peer: Peer) -> Ask {
    Arc::new(move |body| {
        let peer = peer.clone();
        Box::pin(async move { peer.request(ECHO, body, Duration::from_secs(10)).await.expect("answered").body })
    })
}

/// Both nodes on one thread that does nothing else; the callers run elsewhere.
pub(crate) fn own_thread() -> (Echo, std::sync::mpsc::SyncSender<()>) {
    let (made, echo) = std::sync::mpsc::sync_channel(1);
    let (stop, stopped) = std::sync::mpsc::sync_channel::<()>(1);
    std::thread::spawn(move || {
        let runtime = super::Flavour::CurrentThread.runtime();
        runtime.block_on(async {
            made.send(peer().await).ok();
            // Runs until the sender is dropped.
            let _ = tokio::task::spawn_blocking(move || stopped.recv()).await;
        });
    });
    (echo.recv().expect("made"), stop)
}
