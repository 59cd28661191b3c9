//! The same store over gRPC: a minimal openraft network over tonic with TLS, and a service for clients. Bodies are
//! encoded as on links: postcard, without protobuf. Appends are unary calls, which openraft makes one at a time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use cluster_manager::pool::transport::RuntimeSpawner;
use cluster_raft::RaftId;
use cluster_raft::openraft::alias::{LogIdOf, SnapshotOf, VoteOf};
use cluster_raft::openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use cluster_raft::openraft::network::{RPCOption, RaftNetworkV2};
use cluster_raft::openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, StreamAppendError, VoteRequest, VoteResponse,
};
use cluster_raft::openraft::{OptionalSend, Raft, RaftNetworkFactory};
use http::uri::PathAndQuery;
use raft_kv::change::{LogTypes, Nothing, Outcome, Write};
use raft_kv::consensus;
use raft_kv::leading::{Elsewhere, Writes};
use raft_kv::store::{Machine, Scratch, Store};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};
use tower_service::Service;

use crate::links::grpc::AsItIs;

const APPEND: &str = "/raft.Store/Append";
const VOTE: &str = "/raft.Store/Vote";
const WRITE: &str = "/raft.Store/Write";

/// One certificate for all nodes.
pub(super) fn write_certificate(dir: &Path) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    std::fs::write(dir.join("tonic.pem"), issued.cert.pem()).expect("written");
    std::fs::write(dir.join("tonic.key"), issued.signing_key.serialize_pem()).expect("written");
}

/// A channel that connects when it is first used.
pub(super) fn channel(dir: &Path, from: IpAddr, addr: SocketAddr) -> Channel {
    endpoint(dir, addr).local_address(Some(from)).connect_lazy()
}

pub(crate) fn endpoint(dir: &Path, addr: SocketAddr) -> Endpoint {
    let certificate = Certificate::from_pem(std::fs::read(dir.join("tonic.pem")).expect("a certificate"));
    let tls = ClientTlsConfig::new().ca_certificate(certificate).domain_name("localhost");
    let endpoint = Channel::from_shared(format!("https://{addr}")).expect("an address").tcp_nodelay(true);
    endpoint.tls_config(tls).expect("a config")
}

pub(crate) fn server(dir: &Path) -> Server {
    let [certificate, key] = ["tonic.pem", "tonic.key"].map(|file| std::fs::read(dir.join(file)).expect("it is there"));
    let tls = ServerTlsConfig::new().identity(Identity::from_pem(certificate, key));
    Server::builder().tcp_nodelay(true).tls_config(tls).expect("a config")
}

/// A node that does not lead returns the leader, if it knows it.
pub(super) type Written = Result<Outcome, Option<RaftId>>;

pub(super) async fn write(channel: &Channel, write: &Write) -> Result<Written, Status> {
    ask(channel, WRITE, write).await
}

async fn ask<T: DeserializeOwned>(channel: &Channel, path: &'static str, what: &impl Serialize) -> Result<T, Status> {
    let body = Bytes::from(postcard::to_vec(what).expect("written"));
    let mut client = tonic::client::Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let reply = client.unary(Request::new(body), PathAndQuery::from_static(path), AsItIs).await?;
    postcard::from_bytes(reply.get_ref()).map_err(|error| Status::data_loss(error.to_string()))
}

struct Network(BTreeMap<RaftId, Channel>);

struct Peer(Channel);

impl RaftNetworkFactory<LogTypes> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: RaftId, _node: &Nothing) -> Peer {
        Peer(self.0[&target].clone())
    }
}

/// Without openraft's hint of a conflict, as on links.
type Appended = Result<Option<LogIdOf<LogTypes>>, StreamAppendError<LogTypes>>;

type Rpc<T> = Result<T, RPCError<LogTypes>>;

impl Peer {
    #[expect(clippy::result_large_err, reason = "openraft's own error")]
    async fn ask<T: DeserializeOwned>(&self, path: &'static str, what: &impl Serialize) -> Rpc<T> {
        ask(&self.0, path, what).await.map_err(|status| match status.code() {
            tonic::Code::Unavailable => RPCError::Unreachable(Unreachable::new(&status)),
            _ => RPCError::Network(NetworkError::new(&status)),
        })
    }
}

impl RaftNetworkV2<LogTypes> for Peer {
    type SnapshotData = Scratch;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<LogTypes>,
        _option: RPCOption,
    ) -> Rpc<AppendResult<LogTypes>> {
        let appended: Appended = self.ask(APPEND, &request).await?;
        Ok(appended.map_err(AppendError::from))
    }

    async fn vote(&mut self, request: VoteRequest<LogTypes>, _option: RPCOption) -> Rpc<VoteResponse<LogTypes>> {
        self.ask(VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        _vote: VoteOf<LogTypes>,
        _snapshot: SnapshotOf<LogTypes, Scratch>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<LogTypes>, StreamingError<LogTypes>> {
        Err(Unreachable::from_string("nobody comes late here").into())
    }
}

#[derive(Clone)]
struct Serving {
    raft: Raft<LogTypes, Machine>,
    writes: Writes,
}

impl NamedService for Serving {
    const NAME: &'static str = "raft.Store";
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    postcard::from_bytes(body).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn written(reply: &impl Serialize) -> Result<Response<Bytes>, Status> {
    Ok(Response::new(postcard::to_vec(reply).expect("written").into()))
}

fn stopped(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

impl Serving {
    async fn answer(&self, path: &str, body: &[u8]) -> Result<Response<Bytes>, Status> {
        match path {
            APPEND => {
                let appended = self.raft.append_entries(read(body)?).await.map_err(stopped)?;
                written(&appended.map_err(StreamAppendError::from))
            }
            VOTE => written(&self.raft.vote(read(body)?).await.map_err(stopped)?),
            WRITE => written(&match self.writes.write(read(body)?).await {
                Ok(outcome) => Written::Ok(outcome),
                Err(Elsewhere::Leader(leader)) => Err(leader),
                Err(Elsewhere::Failed(why)) => return Err(Status::internal(why)),
            }),
            unknown => Err(Status::unimplemented(unknown)),
        }
    }
}

impl Service<http::Request<Body>> for Serving {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let serving = self.clone();
        Box::pin(async move {
            let path = request.uri().path().to_owned();
            let answer = tower::service_fn(move |request: Request<Bytes>| {
                let (serving, path) = (serving.clone(), path.clone());
                async move { serving.answer(&path, request.get_ref()).await }
            });
            Ok(Grpc::new(AsItIs).apply_max_message_size_config(Some(usize::MAX), None).unary(answer, request).await)
        })
    }
}

/// Serves until the process ends.
pub(super) async fn serve(dir: &Path, place: usize, ids: &[RaftId], addrs: &[SocketAddr], store: &Store) {
    let network =
        Network(ids.iter().copied().zip(addrs.iter().map(|addr| channel(dir, addrs[place].ip(), *addr))).collect());
    let (log, machine) = store.halves();
    let config = Arc::new(cluster_raft::config().validate().expect("settings"));
    let raft = Raft::new(ids[place], config, network, log, machine).await.expect("it starts");
    let (spawner, writing) = (Arc::new(RuntimeSpawner::current()) as _, raft.clone());
    let writes = Writes::written_by(&spawner, move |batch| consensus::write(writing.clone(), batch));
    let serving = server(dir).add_service(Serving { raft: raft.clone(), writes }).serve(addrs[place]);
    println!("ready");
    let found = async {
        // Fails if the group exists already, or another node has just formed it.
        let _ = raft.initialize(ids.iter().map(|id| (*id, Nothing::new())).collect::<BTreeMap<_, _>>()).await;
        std::future::pending::<()>().await
    };
    tokio::select! {
        ended = serving => ended.expect("it serves"),
        () = found => {}
    }
}
