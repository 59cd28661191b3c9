//! Every way in which a call can end: status codes, deadlines, cancellation, and members that are not there.

use std::sync::Arc;
use std::time::Duration;

use cluster_grpc::{Services, channel, channel_to_any};
use cluster_manager::{Cluster, Context, NodeId};
use futures_util::stream::{BoxStream, pending};
use futures_util::{StreamExt, stream};
use services::proto::echo::echo_client::EchoClient;
use services::proto::echo::echo_server::{Echo, EchoServer};
use services::proto::echo::{EchoRequest, EchoResponse};
use services::services;
use tokio::sync::Notify;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::ServiceBuilder;

use crate::waits::{TIMEOUT, in_time, meet};
use crate::{node, pair};

/// Does what the message names.
#[derive(Default)]
struct Actor {
    /// Notified when a call is dropped before its end.
    given_up: Arc<Notify>,
}

struct Noted(Arc<Notify>);

impl Drop for Noted {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[tonic::async_trait]
impl Echo for Actor {
    type ServerStreamingEchoStream = BoxStream<'static, Result<EchoResponse, Status>>;
    type BidirectionalStreamingEchoStream = BoxStream<'static, Result<EchoResponse, Status>>;

    async fn unary_echo(&self, request: Request<EchoRequest>) -> Result<Response<EchoResponse>, Status> {
        let context = request.extensions().get::<Context>().cloned().expect("each call has one");
        let message = &request.get_ref().message;
        match message.as_str() {
            "panic" => panic!("as it was told"),
            "never" => {
                let _noted = Noted(Arc::clone(&self.given_up));
                std::future::pending().await
            }
            "who" => {
                let cluster = Cluster::of(&context).ok_or_else(|| Status::unavailable("it has ended"))?;
                Ok(Response::new(EchoResponse { message: cluster.node().to_string() }))
            }
            "long metadata" => {
                let mut response = Response::new(EchoResponse::default());
                response.metadata_mut().insert("long", "x".repeat(9_000).parse().expect("text"));
                Ok(response)
            }
            "metadata" => {
                let mut response = Response::new(EchoResponse::default());
                *response.metadata_mut() = request.metadata().clone();
                Ok(response)
            }
            code => {
                let code = Code::from_i32(code.parse().expect("a number"));
                let mut status = Status::with_details(code, "as it was told: 100 %\n", vec![0, 255].into());
                status.metadata_mut().insert_bin("more-bin", MetadataValue::from_bytes(&[1, 2]));
                Err(status)
            }
        }
    }

    /// Sends one word, and then does what the message names.
    async fn server_streaming_echo(
        &self,
        request: Request<EchoRequest>,
    ) -> Result<Response<Self::ServerStreamingEchoStream>, Status> {
        let word = stream::iter([Ok(EchoResponse { message: "word".into() })]);
        Ok(Response::new(match request.into_inner().message.as_str() {
            "never" => {
                let noted = Noted(Arc::clone(&self.given_up));
                word.chain(pending())
                    .map(move |said| {
                        let _ = &noted;
                        said
                    })
                    .boxed()
            }
            _ => word.chain(stream::iter([Err(Status::data_loss("half way"))])).boxed(),
        }))
    }

    /// Replies without reading the request.
    async fn client_streaming_echo(
        &self,
        _request: Request<Streaming<EchoRequest>>,
    ) -> Result<Response<EchoResponse>, Status> {
        Ok(Response::new(EchoResponse { message: "enough".into() }))
    }

    async fn bidirectional_streaming_echo(
        &self,
        _request: Request<Streaming<EchoRequest>>,
    ) -> Result<Response<Self::BidirectionalStreamingEchoStream>, Status> {
        Err(Status::permission_denied("not like this"))
    }
}

fn said(message: impl ToString) -> EchoRequest {
    EchoRequest { message: message.to_string() }
}

fn acting() -> (Services, Arc<Notify>) {
    let actor = Actor::default();
    let given_up = Arc::clone(&actor.given_up);
    (Services::new().with(EchoServer::new(actor)), given_up)
}

#[tokio::test]
async fn every_code_arrives_with_its_words_and_details() {
    let (a, b) = pair(acting().0).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    for code in 1..=16 {
        let status = client.unary_echo(said(code)).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::from_i32(code), "as it was told: 100 %\n"));
        assert_eq!(status.details(), [0, 255]);
        let more = status.metadata().get_bin("more-bin").unwrap().to_bytes().unwrap();
        assert_eq!(more, [1, 2][..]);
    }
    let mut half = client.server_streaming_echo(said("half")).await.unwrap().into_inner();
    assert_eq!(half.message().await.unwrap().unwrap().message, "word");
    let status = half.message().await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::DataLoss, "half way"));
    let status = client.bidirectional_streaming_echo(stream::iter([said(1)])).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::PermissionDenied, "not like this"));

    let panicked = client.unary_echo(said("panic")).await.unwrap_err();
    assert_eq!((panicked.code(), panicked.message()), (Code::Internal, "the service panicked"));
    assert_eq!(client.unary_echo(said("who")).await.unwrap().into_inner().message, "b");
    in_time("it is counted", async {
        while b.router().stats().panics != 1 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn metadata_goes_there_and_back() {
    let (a, b) = pair(acting().0).await;
    let mut request = Request::new(said("metadata"));
    request.metadata_mut().insert("tenant", "acme".parse().unwrap());
    request.metadata_mut().append("tenant", "and others".parse().unwrap());
    request.metadata_mut().insert_bin("raw-bin", MetadataValue::from_bytes(&[0, 200]));
    let response = EchoClient::new(channel(&a, b.node())).unary_echo(request).await.unwrap();
    let tenants: Vec<_> = response.metadata().get_all("tenant").iter().collect();
    assert_eq!(tenants, ["acme", "and others"]);
    assert_eq!(response.metadata().get_bin("raw-bin").unwrap().to_bytes().unwrap(), [0, 200][..]);
}

/// A service may reply before it has read the whole request; the rest is then not sent.
#[tokio::test]
async fn an_early_answer_ends_the_requests_of_its_call() {
    let (a, b) = pair(acting().0).await;
    let noted = Arc::new(Notify::new());
    let endless = {
        let held = Noted(Arc::clone(&noted));
        stream::repeat_with(move || {
            let _ = &held;
            said("x".repeat(10_000))
        })
    };
    let answer = in_time("an answer", EchoClient::new(channel(&a, b.node())).client_streaming_echo(endless)).await;
    assert_eq!(answer.unwrap().into_inner().message, "enough");
    in_time("the end of what was said", noted.notified()).await;
}

#[tokio::test]
async fn a_deadline_ends_a_call_on_both_sides() {
    let (services, given_up) = acting();
    let (a, b) = pair(services).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    let late = |message| {
        let mut request = Request::new(said(message));
        request.set_timeout(Duration::from_millis(300));
        request
    };
    let status = in_time("an end", client.unary_echo(late("never"))).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    in_time("its end over there", given_up.notified()).await;
    let mut words = client.server_streaming_echo(late("never")).await.unwrap().into_inner();
    assert_eq!(words.message().await.unwrap().unwrap().message, "word");
    let status = in_time("an end", words.message()).await.unwrap_err();
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    in_time("its end over there", given_up.notified()).await;
}

#[tokio::test]
async fn a_caller_that_gives_up_cancels_the_call_on_the_server() {
    let (services, given_up) = acting();
    let (a, b) = pair(services).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    let waits = tokio::time::timeout(Duration::from_millis(300), client.unary_echo(said("never")));
    assert!(waits.await.is_err());
    in_time("the end of a call", given_up.notified()).await;
    let mut words = client.server_streaming_echo(said("never")).await.unwrap().into_inner();
    assert!(words.message().await.unwrap().is_some());
    drop(words);
    in_time("the end of a stream", given_up.notified()).await;
}

/// An unknown name, a member without gRPC, a member without the service, and this node itself.
#[tokio::test]
async fn a_call_that_no_node_serves_gets_a_status_that_says_why() {
    let (a, b) = pair(Services::new()).await;
    let authority = Cluster::local_authority("test").unwrap();
    let call = |from: &Cluster, node: &str| {
        let node: NodeId = node.parse().unwrap();
        let mut client = EchoClient::new(channel(from, &node));
        async move { in_time("an end", client.unary_echo(said("x"))).await.unwrap_err() }
    };
    let status = call(&a, "nobody").await;
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "nobody is not a live member of the cluster"));
    let status = call(&a, "b").await;
    let words = "unknown service \"grpc.examples.echo.Echo\"";
    assert_eq!((status.code(), status.message()), (Code::Unimplemented, words));
    assert_eq!(call(&a, "a").await.code(), Code::Unimplemented, "itself it asks as it does others");
    b.router().remove(cluster_grpc::CHANNEL);
    let status = call(&a, "b").await;
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "the peer does not serve gRPC"));
    // A node that knows no other members.
    let alone = node(&authority, "alone", Services::new()).await;
    let status = EchoClient::new(channel_to_any(&alone, |_| true)).unary_echo(said("x")).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "no live member serves this"));
}

/// Calls go to the members in turn. One that has left is no longer asked, and no call is lost because of it.
#[tokio::test]
async fn any_of_several_members_answers() {
    let authority = Cluster::local_authority("test").unwrap();
    let a = node(&authority, "a", services()).await;
    let mut others = Vec::new();
    for name in ["b", "c", "d"] {
        let other = node(&authority, name, acting().0).await;
        other.join([a.local_addr()]).await.unwrap();
        meet(&a, name).await;
        others.push(other);
    }
    let mut client = EchoClient::new(channel_to_any(&a, |member| member.node.as_str() != "d"));
    let mut who = async || client.unary_echo(said("who")).await.unwrap().into_inner().message;
    let answered = [who().await, who().await, who().await, who().await];
    assert_eq!(answered, ["b", "c", "b", "c"]);
    let b = others.remove(0);
    let leaving = b.shutdown(TIMEOUT);
    let calling = async {
        for _ in 0..200 {
            assert!(["b", "c"].contains(&who().await.as_str()));
        }
    };
    tokio::join!(leaving, calling);
    assert_eq!([who().await, who().await], ["c", "c"]);
}

/// As in a rolling restart: "b" has joined, but has not called `serve` yet. The next member gets the whole request.
#[tokio::test]
async fn a_member_that_does_not_serve_yet_is_passed_over() {
    let authority = Cluster::local_authority("test").unwrap();
    let a = node(&authority, "a", Services::new()).await;
    let (b, c) = (Cluster::local("b", &authority).start().await.unwrap(), node(&authority, "c", services()).await);
    for other in [&b, &c] {
        other.join([a.local_addr()]).await.unwrap();
        meet(&a, other.node().as_str()).await;
    }
    let mut client = EchoClient::new(channel_to_any(&a, |_| true));
    // Each twice, so that one call begins with "b".
    for (messages, len) in [(1, 1), (1, 1), (1, 2_000_000), (1, 2_000_000), (2_000, 1_000), (2_000, 1_000)] {
        let words: Vec<String> = (0..messages).map(|number| format!("{number}{}", "x".repeat(len))).collect();
        let heard = in_time("an answer", client.client_streaming_echo(stream::iter(words.clone()).map(said))).await;
        assert!(heard.unwrap().into_inner().message == words.join(" "), "{messages} of {len} bytes");
    }
    c.router().remove(cluster_grpc::CHANNEL);
    assert_eq!(client.unary_echo(said("x")).await.unwrap_err().code(), Code::Unavailable);
}

/// gRPC reserves `INVALID_ARGUMENT` for services, and `UNAVAILABLE` would be tried again in vain.
#[tokio::test]
async fn what_is_too_long_to_be_sent_is_an_exhausted_resource() {
    let (a, b) = pair(acting().0).await;
    let mut grpc = tonic::client::Grpc::new(channel(&a, b.node()));
    grpc.ready().await.unwrap();
    let path = format!("/grpc.examples.echo.Echo/{}", "x".repeat(9_000)).parse().unwrap();
    let codec = tonic_prost::ProstCodec::<EchoRequest, EchoResponse>::default();
    let status = grpc.unary(Request::new(said("who")), path, codec).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("the name of the method cannot be sent"), "{status}");

    let status = EchoClient::new(channel(&a, b.node())).unary_echo(said("long metadata")).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("this metadata cannot be sent"), "{status}");
}

#[tokio::test]
async fn the_errors_of_layers_are_statuses() {
    let hurried = ServiceBuilder::new().timeout(Duration::from_millis(50));
    let full = ServiceBuilder::new().load_shed().concurrency_limit(0);
    let echo = || EchoServer::new(Actor::default());
    for (services, message, code) in [
        (Services::new().with_layer(hurried, echo()), "never", Code::DeadlineExceeded),
        (Services::new().with_layer(full, echo()), "who", Code::ResourceExhausted),
        (Services::new().with_layer(ServiceBuilder::new().timeout(TIMEOUT), echo()), "5", Code::NotFound),
    ] {
        let (a, b) = pair(services).await;
        let ended = in_time("a status", EchoClient::new(channel(&a, b.node())).unary_echo(said(message))).await;
        assert_eq!(ended.unwrap_err().code(), code);
    }
}
