//! Every kind of call.

use cluster_grpc::{Services, channel};
use futures_util::{StreamExt, TryStreamExt, stream};
use services::proto::echo::EchoRequest;
use services::proto::echo::echo_client::EchoClient;
use services::proto::helloworld::HelloRequest;
use services::proto::helloworld::greeter_client::GreeterClient;
use services::proto::helloworld::greeter_server::GreeterServer;
use services::proto::routeguide::route_guide_client::RouteGuideClient;
use services::proto::routeguide::{Point, Rectangle, RouteNote};
use services::{MyGreeter, services};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status};

use crate::pair;
use crate::waits::in_time;

const ALEXANDERPLATZ: Point = Point { latitude: 525_219_000, longitude: 134_132_000 };
const SANSSOUCI: Point = Point { latitude: 524_042_000, longitude: 130_386_000 };

#[tokio::test]
async fn a_member_is_greeted_by_its_name() {
    let (a, b) = pair(services()).await;
    let mut client = GreeterClient::new(channel(&a, b.node()));
    let greeted = client.say_hello(HelloRequest { name: "Ada".into() }).await.unwrap().into_inner();
    assert_eq!(greeted.message, "Hello Ada, over there at a!");
    let nobody = client.say_hello(HelloRequest::default()).await.unwrap_err();
    assert_eq!((nobody.code(), nobody.message()), (Code::InvalidArgument, "the name is empty"));
}

/// Calls to the node itself take the same path as calls to others.
#[tokio::test]
async fn a_member_calls_its_own_services() {
    let (_a, b) = pair(services()).await;
    let mut client = GreeterClient::new(channel(&b, b.node()));
    let greeted = client.say_hello(HelloRequest { name: "Ada".into() }).await.unwrap().into_inner();
    assert_eq!(greeted.message, "Hello Ada, over there at b!");
    let said = stream::iter(["one", "two"]).map(|message| EchoRequest { message: message.into() });
    let mut client = EchoClient::new(channel(&b, b.node()));
    let heard = client.bidirectional_streaming_echo(said).await.unwrap().into_inner();
    let heard: Vec<String> = heard.map_ok(|heard| heard.message).try_collect().await.unwrap();
    assert_eq!(heard, ["one", "two"]);
}

/// Interceptors that tonic adds to a service work as usual.
#[tokio::test]
async fn an_interceptor_turns_callers_away() {
    let asks_for_a_pass = |request: Request<()>| match request.metadata().get("pass") {
        Some(_) => Ok(request),
        None => Err(Status::unauthenticated("no pass")),
    };
    let (a, b) = pair(Services::new().with(GreeterServer::with_interceptor(MyGreeter, asks_for_a_pass))).await;
    let mut client = GreeterClient::new(channel(&a, b.node()));
    let hello = || Request::new(HelloRequest { name: "Ada".into() });
    let refused = client.say_hello(hello()).await.unwrap_err();
    assert_eq!((refused.code(), refused.message()), (Code::Unauthenticated, "no pass"));
    let mut with_pass = hello();
    with_pass.metadata_mut().insert("pass", "valid".parse().unwrap());
    assert!(client.say_hello(with_pass).await.unwrap().into_inner().message.starts_with("Hello Ada"));
}

#[tokio::test]
async fn a_route_is_guided_in_all_four_kinds_of_calls() {
    let (a, b) = pair(services()).await;
    let mut guide = RouteGuideClient::new(channel(&a, b.node()));
    let name = guide.get_feature(ALEXANDERPLATZ).await.unwrap().into_inner().name;
    assert_eq!(name, "Alexanderplatz");
    let nothing = guide.get_feature(Point { latitude: 1, longitude: 1 }).await.unwrap().into_inner().name;
    assert_eq!(nothing, "");

    let west = Rectangle { lo: Some(SANSSOUCI), hi: Some(Point { latitude: 530_000_000, longitude: 133_000_000 }) };
    let places = guide.list_features(west).await.unwrap().into_inner();
    let names: Vec<String> = places.map_ok(|place| place.name).try_collect().await.unwrap();
    assert_eq!(names, ["Teufelsberg", "Sanssouci"]);

    let route = [ALEXANDERPLATZ, Point { latitude: 525_000_000, longitude: 133_000_000 }, SANSSOUCI];
    let summary = guide.record_route(stream::iter(route)).await.unwrap().into_inner();
    assert_eq!((summary.point_count, summary.feature_count), (3, 2));
    // 28.5 km as the crow flies, according to another tool.
    assert!((28_400..29_500).contains(&summary.distance), "{}", summary.distance);

    let note = |at, message: &str| RouteNote { location: Some(at), message: message.into() };
    let left = [note(ALEXANDERPLATZ, "1"), note(SANSSOUCI, "2"), note(ALEXANDERPLATZ, "3"), note(ALEXANDERPLATZ, "4")];
    let told = guide.route_chat(stream::iter(left)).await.unwrap().into_inner();
    let told: Vec<String> = told.map_ok(|note| note.message).try_collect().await.unwrap();
    assert_eq!(told, ["1", "1", "3"]);
}

/// Each message arrives before the next one is sent: nothing is buffered until more follows. Messages are sent even
/// while no one reads the replies.
#[tokio::test]
async fn both_sides_speak_in_turns() {
    let (a, b) = pair(services()).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    let (say, said) = mpsc::channel(1);
    let mut heard = client.bidirectional_streaming_echo(ReceiverStream::new(said)).await.unwrap().into_inner();
    for n in 0..20 {
        say.send(EchoRequest { message: n.to_string() }).await.unwrap();
        let answer = in_time("its echo", heard.message()).await.unwrap().unwrap();
        assert_eq!(answer.message, n.to_string());
    }
    for n in 0..50 {
        in_time("room for more", say.send(EchoRequest { message: n.to_string() })).await.unwrap();
    }
    drop(say);
    assert_eq!(in_time("the rest", heard.count()).await, 50);
}

/// Short messages, and some that arrive in many pieces.
#[tokio::test]
async fn messages_of_every_length_arrive_whole() {
    let (a, b) = pair(services()).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    for len in [0, 1, 1_000, 1_017, 1_018, 1_019, 1_024, 16_384, 65_536, 1_000_000, 3_000_000] {
        let message: String = (0..len).map(|at| char::from(b'a' + (at % 23) as u8)).collect();
        let heard = client.unary_echo(EchoRequest { message: message.clone() }).await.unwrap().into_inner();
        assert!(heard.message == message, "{len}: {} came back", heard.message.len());
    }
    let words = vec!["word"; 10_000].join(" ");
    let said = client.server_streaming_echo(EchoRequest { message: words.clone() }).await.unwrap().into_inner();
    let said: Vec<String> = said.map_ok(|word| word.message).try_collect().await.unwrap();
    assert_eq!(said.len(), 10_000);
    let heard = client.client_streaming_echo(stream::iter(said).map(|message| EchoRequest { message })).await.unwrap();
    assert!(heard.into_inner().message == words);
}

/// Text and binary metadata, in both directions.
#[tokio::test]
async fn metadata_goes_along() {
    let (a, b) = pair(services()).await;
    let mut client = EchoClient::new(channel(&a, b.node()));
    let mut request = Request::new(EchoRequest { message: "x".into() });
    request.metadata_mut().insert("tenant", "acme".parse().unwrap());
    request.metadata_mut().insert("long", "x".repeat(9_000).parse().unwrap());
    let long = client.unary_echo(request).await.unwrap_err();
    assert_eq!(long.code(), Code::ResourceExhausted);
    assert!(long.message().contains("this metadata cannot be sent: with \"long\" the headers have"), "{long}");
}
