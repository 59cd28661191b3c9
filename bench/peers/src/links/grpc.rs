//! The same echo over gRPC, and a stream of 1 MiB messages: plain bodies without protobuf. Runs over tonic with TLS, or
//! over any other channel.

use std::convert::Infallible;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use futures_util::StreamExt;
use http::uri::PathAndQuery;
use tokio::runtime::Handle;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, NamedService, ServerStreamingService, UnaryService};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};
use tower_service::Service;

use super::Ask;
use super::echo::Echo;
use super::transfer::{Counted, Ends, Going};

pub(crate) const ECHO: &str = "/bench.Echo/Echo";
pub(crate) const COMPUTE: &str = "/bench.Echo/Compute";
const STREAM: &str = "/bench.Echo/Stream";

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AsItIs;

impl Codec for AsItIs {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for AsItIs {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for AsItIs {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct EchoService;

impl NamedService for EchoService {
    const NAME: &'static str = "bench.Echo";
}

#[derive(Debug, Clone, Copy)]
struct Unary(fn(Bytes) -> Bytes);

impl UnaryService<Bytes> for Unary {
    type Response = Bytes;
    type Future = std::future::Ready<Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        std::future::ready(Ok(Response::new(self.0(request.into_inner()))))
    }
}

/// An echo that takes a millisecond of CPU time.
pub(crate) fn compute(body: Bytes) -> Bytes {
    let began = cpu_time::ThreadTime::now();
    while began.elapsed().as_millis() < 1 {}
    body
}

/// Sends as many 1 MiB messages as the request has bytes.
#[derive(Debug, Clone, Copy)]
struct Stream;

impl ServerStreamingService<Bytes> for Stream {
    type Response = Bytes;
    type ResponseStream = futures_util::stream::Take<futures_util::stream::Repeat<Result<Bytes, Status>>>;
    type Future = std::future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let mebibyte = Bytes::from(vec![7; 1 << 20]);
        std::future::ready(Ok(Response::new(futures_util::stream::repeat(Ok(mebibyte)).take(request.get_ref().len()))))
    }
}

impl Service<http::Request<Body>> for EchoService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let mut grpc = Grpc::new(AsItIs);
        Box::pin(async move {
            Ok(match request.uri().path() {
                STREAM => grpc.server_streaming(Stream, request).await,
                COMPUTE => grpc.unary(Unary(compute), request).await,
                _ => grpc.unary(Unary(std::convert::identity), request).await,
            })
        })
    }
}

/// Requests this many 1 MiB messages, and reads them.
pub(crate) type Pull = Arc<dyn Fn(usize) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A unary method and the stream, over any kind of channel.
pub(crate) fn by<T>(channel: T, method: &'static str) -> (Ask, Pull)
where
    T: GrpcService<Body> + Clone + Send + Sync + 'static,
    T::Future: Send,
    T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    let pulled = channel.clone();
    let ask: Ask = Arc::new(move |body| {
        let mut client = tonic::client::Grpc::new(channel.clone());
        Box::pin(async move {
            client.ready().await.map_err(Into::into).expect("it is open");
            client
                .unary(Request::new(body), PathAndQuery::from_static(method), AsItIs)
                .await
                .expect("answered")
                .into_inner()
        })
    });
    let pull: Pull = Arc::new(move |count| {
        let mut client = tonic::client::Grpc::new(pulled.clone());
        Box::pin(async move {
            client.ready().await.map_err(Into::into).expect("it is open");
            let request = Request::new(Bytes::from(vec![0; count]));
            let answer = client.server_streaming(request, PathAndQuery::from_static(STREAM), AsItIs).await;
            let mut messages = answer.expect("answered").into_inner();
            let mut read = 0;
            while let Some(message) = messages.message().await.expect("all of them") {
                read += message.len();
            }
            assert_eq!(read, count << 20);
        })
    });
    (ask, pull)
}

/// tonic with TLS over TCP.
pub(crate) async fn grpc() -> Echo {
    let (channel, tasks) = over_tls().await;
    Echo::new(by(channel, ECHO).0, tasks)
}

/// Streams 1 MiB messages from a server at an address, for as long as the client reads them.
pub(super) fn over_path(counted: Counted, far_at: SocketAddr) -> Ends {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(&certificate, key));
    let far = move || -> Going {
        Box::pin(async move {
            let incoming = TcpIncoming::bind(far_at).expect("a port").with_nodelay(Some(true));
            let server = Server::builder().tls_config(tls).expect("a config").add_service(EchoService);
            server.serve_with_incoming(incoming).await.expect("it serves");
        })
    };
    let near = move || -> Going {
        Box::pin(async move {
            let tls =
                ClientTlsConfig::new().ca_certificate(Certificate::from_pem(certificate)).domain_name("localhost");
            let endpoint = Channel::from_shared(format!("https://{far_at}")).expect("an address").tcp_nodelay(true);
            let channel = endpoint.tls_config(tls).expect("a config").connect().await.expect("it is there");
            let mut client = tonic::client::Grpc::new(channel);
            client.ready().await.expect("it is open");
            let request = Request::new(Bytes::from(vec![0; 100_000]));
            let answer = client.server_streaming(request, PathAndQuery::from_static(STREAM), AsItIs).await;
            let mut messages = answer.expect("answered").into_inner();
            while let Ok(Some(message)) = messages.message().await {
                counted.fetch_add(message.len() as u64, Ordering::Relaxed);
            }
        })
    };
    [Box::new(far), Box::new(near)]
}

/// A channel to a server that runs as long as the returned tasks.
pub(crate) async fn over_tls() -> (Channel, tokio::task::JoinSet<()>) {
    between(Ipv4Addr::LOCALHOST, Ipv4Addr::LOCALHOST, &Handle::current()).await
}

/// The same from one address to another, with the server on that runtime.
pub(crate) async fn between(from: Ipv4Addr, to: Ipv4Addr, far: &Handle) -> (Channel, tokio::task::JoinSet<()>) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let (certificate, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(&certificate, key));
    let incoming = TcpIncoming::bind((to, 0).into()).expect("a port").with_nodelay(Some(true));
    let addr = incoming.local_addr().expect("it is bound");
    let server = Server::builder().tls_config(tls).expect("a config").add_service(EchoService);
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn_on(async move { server.serve_with_incoming(incoming).await.expect("it serves") }, far);
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(certificate)).domain_name("localhost");
    let endpoint = Channel::from_shared(format!("https://{addr}")).expect("an address").tcp_nodelay(true);
    (
        endpoint
            .local_address(Some(from.into()))
            .tls_config(tls)
            .expect("a config")
            .connect()
            .await
            .expect("it is there"),
        tasks,
    )
}
