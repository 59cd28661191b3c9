//! The same services behind tonic's own transport and behind links, for clients that cannot tell which.

use std::any::Any;

use cluster_grpc::{Services, channel, client_channel};
use cluster_manager::ConnectionConfig;
use cluster_testkit::TestNet;
use services::proto::DESCRIPTORS;
use services::proto::interop::Nothing;
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::interop_server::InteropServer;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic_health::server::{HealthReporter, health_reporter};
use tower::layer::layer_fn;
use tower::util::BoxCloneService;
use tower::{BoxError, ServiceExt};

use super::service::{Gate, Obedient};
use crate::{pair, pair_without_link};

pub(super) type Channel = BoxCloneService<http::Request<Body>, http::Response<Body>, BoxError>;

#[derive(Debug, Clone, Copy)]
pub(super) enum Transport {
    Tonic,
    /// Between members, with a stream for the call.
    Links,
    /// Between members, with an open request lane.
    Lane,
    Client,
}

pub(super) struct Rig {
    pub(super) channel: Channel,
    pub(super) client: InteropClient<Channel>,
    pub(super) health: HealthReporter,
    seen: mpsc::Receiver<String>,
    /// Serves until it is dropped.
    _server: Box<dyn Any>,
}

impl Rig {
    pub(super) async fn over(transport: Transport) -> Self {
        let (notes, seen) = mpsc::channel(64);
        let interop = InteropServer::new(Obedient::new(notes));
        let (health, checks) = health_reporter();
        let reflection = tonic_reflection::server::Builder::configure();
        let reflection = reflection.register_encoded_file_descriptor_set(DESCRIPTORS).build_v1().expect("descriptors");
        let (channel, _server): (Channel, Box<dyn Any>) = match transport {
            Transport::Tonic => {
                let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port").with_nodelay(Some(true));
                let endpoint = Endpoint::from_shared(format!("http://{}", incoming.local_addr().expect("bound")));
                let mut builder = Server::builder().layer(layer_fn(Gate));
                let router = builder.add_service(interop).add_service(checks).add_service(reflection);
                let mut server = JoinSet::new();
                server.spawn(router.serve_with_incoming(incoming));
                let channel = endpoint.expect("an address").connect_lazy();
                (BoxCloneService::new(channel.map_err(BoxError::from)), Box::new(server))
            }
            Transport::Links | Transport::Lane => {
                let services = Services::new().with_layer(layer_fn(Gate), interop).with(checks).with(reflection);
                let (a, b) = match transport {
                    Transport::Lane => pair(services).await,
                    _ => pair_without_link(services).await,
                };
                (BoxCloneService::new(channel(&a, b.node()).map_err(BoxError::from)), Box::new((a, b)))
            }
            Transport::Client => {
                let services = Services::new().with_layer(layer_fn(Gate), interop).with(checks).with(reflection);
                // The last one is not served.
                let names = [
                    "interop.Interop",
                    "grpc.health.v1.Health",
                    "grpc.reflection.v1.ServerReflection",
                    "interop.Missing",
                ];
                let net = TestNet::new();
                let node = net.start("a", |node| node).expect("it starts");
                cluster_grpc::serve(&node, names.into_iter().fold(services, Services::open_to_clients)).expect("free");
                let client = net.client("app", ConnectionConfig::new(["a:7946"])).await.expect("it starts");
                (BoxCloneService::new(client_channel(&client).map_err(BoxError::from)), Box::new((net, node)))
            }
        };
        let mut client = InteropClient::new(channel.clone());
        // No case's deadline is spent on connecting.
        client.empty(Nothing {}).await.expect("it serves");
        Self { channel, client, health, seen, _server }
    }

    /// What the service reports next.
    pub(super) async fn next_seen(&mut self) -> String {
        self.seen.recv().await.expect("the service lives")
    }

    /// Waits until the service reports this.
    pub(super) async fn seen(&mut self, what: &str) {
        while self.next_seen().await != what {}
    }
}
