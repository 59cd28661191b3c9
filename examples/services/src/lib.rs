//! Three services that the members of a cluster offer each other, written as for any tonic server.

mod echo;
mod greeter;
mod guide;

use cluster_grpc::Services;

/// Generated from `proto`.
#[allow(missing_docs, clippy::all, unreachable_pub, unused_qualifications, missing_debug_implementations)]
pub mod proto {
    /// The greeter service.
    pub mod helloworld {
        tonic::include_proto!("helloworld");
    }
    /// The route guide service.
    pub mod routeguide {
        tonic::include_proto!("routeguide");
    }
    /// The echo service.
    pub mod echo {
        tonic::include_proto!("grpc.examples.echo");
    }
    /// The service with which the tests of `cluster-grpc` compare transports.
    pub mod interop {
        tonic::include_proto!("interop");
    }

    /// What a reflection service tells its clients.
    pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("descriptors");
}

pub use echo::Parrot;
pub use greeter::MyGreeter;
pub use guide::Guide;

use proto::echo::echo_server::EchoServer;
use proto::helloworld::greeter_server::GreeterServer;
use proto::routeguide::route_guide_server::RouteGuideServer;

/// All three, for `cluster_grpc::serve`.
#[must_use]
pub fn services() -> Services {
    Services::new()
        .with(GreeterServer::new(MyGreeter))
        .with(RouteGuideServer::new(Guide::default()))
        .with(EchoServer::new(Parrot))
}
