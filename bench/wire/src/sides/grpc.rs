//! One gRPC service and its client, over tonic's transport or over links. Each message has one field of bytes.

use std::convert::Infallible;
use std::path::Path;
use std::task::{Context, Poll};

use anyhow::{Result, anyhow, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::server::{Grpc, NamedService};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::links::Member;
use super::{CHUNK, CHUNK_LEN, Caller, tls};
use crate::ends::Role;

const ECHO: &str = "/bench.Wire/Echo";
const UPLOAD: &str = "/bench.Wire/Upload";
const DOWNLOAD: &str = "/bench.Wire/Download";

/// Neither window limits a transfer on this path.
const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 32 << 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct Bench;

impl NamedService for Bench {
    const NAME: &'static str = "bench.Wire";
}

/// Reads a stream to its end, and counts its bytes.
async fn drain(mut messages: Streaming<Bytes>) -> Result<u64, Status> {
    let mut len = 0;
    while let Some(message) = messages.message().await? {
        len += message.len() as u64;
    }
    Ok(len)
}

impl Service<http::Request<Body>> for Bench {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let echo = service_fn(|request: Request<Bytes>| async { Ok(Response::new(request.into_inner())) });
        let upload = service_fn(|request: Request<_>| async { drain(request.into_inner()).await.map(Response::new) });
        let download = service_fn(|request: Request<u64>| async {
            Ok(Response::new(stream::repeat(Ok(Bytes::from_static(&CHUNK))).take(request.into_inner() as usize)))
        });
        Box::pin(async move {
            Ok(match request.uri().path() {
                UPLOAD => Grpc::new(ProstCodec::default()).client_streaming(upload, request).await,
                DOWNLOAD => Grpc::new(ProstCodec::default()).server_streaming(download, request).await,
                _ => Grpc::new(ProstCodec::default()).unary(echo, request).await,
            })
        })
    }
}

fn identity(dir: &Path) -> Result<(Identity, Certificate)> {
    let (certificate, key) = tls::read(dir)?;
    Ok((Identity::from_pem(&certificate, key), Certificate::from_pem(certificate)))
}

pub(super) fn serve(port: u16, dir: &Path, frame_len: Option<u32>) -> Result<JoinSet<()>> {
    let (identity, trusted) = identity(dir)?;
    let server = Server::builder()
        .max_frame_size(frame_len)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .tls_config(ServerTlsConfig::new().identity(identity).client_ca_root(trusted))?
        .add_service(Bench);
    let incoming = TcpIncoming::bind(Role::Server.at(port))?.with_nodelay(Some(true));
    Ok(JoinSet::from_iter([async { server.serve_with_incoming(incoming).await.expect("it serves") }]))
}

pub(super) struct Client<T> {
    calls: T,
    /// Over tonic's transport, transfers have a second connection.
    transfers: T,
    _member: Option<Member>,
}

pub(super) async fn connect(port: u16, dir: &Path, frame_len: Option<u32>) -> Result<Client<Channel>> {
    let (identity, trusted) = identity(dir)?;
    let endpoint = Channel::from_shared(format!("https://{}", Role::Server.at(port)))?
        .tcp_nodelay(true)
        .max_frame_size(frame_len)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .tls_config(ClientTlsConfig::new().identity(identity).ca_certificate(trusted).domain_name(tls::NAME))?;
    Ok(Client { calls: endpoint.connect().await?, transfers: endpoint.connect().await?, _member: None })
}

pub(super) fn over_links(member: Member) -> impl Caller {
    let channel = cluster_grpc::channel(&member.cluster, &member.server);
    Client { calls: channel.clone(), transfers: channel, _member: Some(member) }
}

async fn ready<T: GrpcService<Body> + Clone>(channel: &T) -> Result<tonic::client::Grpc<T>> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.map_err(|error| anyhow!(error.into()))?;
    Ok(client)
}

#[async_trait]
impl<T> Caller for Client<T>
where
    T: GrpcService<Body, Future: Send> + Clone + Send + Sync,
    T::ResponseBody: http_body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>> + Send>,
    T::ResponseBody: Send + 'static,
{
    async fn echo(&self, body: Bytes) -> Result<Bytes> {
        let (mut client, path) = (ready(&self.calls).await?, PathAndQuery::from_static(ECHO));
        Ok(client.unary(Request::new(body), path, ProstCodec::default()).await?.into_inner())
    }

    async fn send(&self, body: Bytes, count: usize) -> Result<()> {
        let (mut client, path) = (ready(&self.transfers).await?, PathAndQuery::from_static(UPLOAD));
        let (len, messages) = ((body.len() * count) as u64, stream::repeat(body).take(count));
        let read = client.client_streaming(Request::new(messages), path, ProstCodec::<Bytes, u64>::default()).await?;
        ensure!(read.into_inner() == len, "the server has not read all");
        Ok(())
    }

    async fn transfer(&self, sender: Role, chunks: usize) -> Result<()> {
        if sender == Role::Caller {
            return self.send(Bytes::from_static(&CHUNK), chunks).await;
        }
        let (mut client, path) = (ready(&self.transfers).await?, PathAndQuery::from_static(DOWNLOAD));
        let messages = client.server_streaming(Request::new(chunks as u64), path, ProstCodec::default()).await?;
        ensure!(drain(messages.into_inner()).await? == (chunks * CHUNK_LEN) as u64, "the server has not sent all");
        Ok(())
    }
}
