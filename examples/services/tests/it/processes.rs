//! Separate processes: one is killed in the middle of calls, and restarted.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use cluster_grpc::channel;
use cluster_manager::{Cluster, NodeId, Pki, Profile};
use futures_util::{TryStreamExt, stream};
use outside_tools::KilledOnDrop;
use services::proto::echo::EchoRequest;
use services::proto::echo::echo_client::EchoClient;
use services::proto::helloworld::HelloRequest;
use services::proto::helloworld::greeter_client::GreeterClient;
use services::proto::routeguide::route_guide_client::RouteGuideClient;
use services::proto::routeguide::{Point, Rectangle, RouteNote};
use tonic::{Code, Request};

use crate::waits::{in_time, meet};

fn start_server(directory: &std::path::Path, seed: &Cluster) -> KilledOnDrop {
    let mut command = Command::new(env!("CARGO_BIN_EXE_services"));
    command.arg(directory).arg("server").arg(seed.local_addr().to_string()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it is built");
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut line).expect("it says something");
    assert!(line.starts_with("127.0.0.1:"), "{line:?}");
    KilledOnDrop(child)
}

fn point() -> Point {
    Point { latitude: 524_750_000, longitude: 134_020_000 }
}

#[tokio::test]
async fn a_server_that_is_killed_is_called_again_when_it_is_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let (pki, now) = (Pki::new(directory.path()), UNIX_EPOCH.elapsed().expect("after 1970").as_secs());
    pki.init("test".parse().expect("a name"), now).expect("it is empty");
    let client: NodeId = "client".parse().expect("a name");
    let credentials = pki.load_or_issue(&client, now).expect("issued");
    let bind = ([127, 0, 0, 1], 0).into();
    let cluster = Cluster::builder(credentials, Profile::Local).bind(bind).start().await.expect("it starts");
    let server: NodeId = "server".parse().expect("a name");
    // The same clients are used throughout.
    let mut greeter = GreeterClient::new(channel(&cluster, &server));
    let mut guide = RouteGuideClient::new(channel(&cluster, &server));
    let mut echo = EchoClient::new(channel(&cluster, &server));

    for _life in 0..2 {
        let running = start_server(directory.path(), &cluster);
        meet(&cluster, "server").await;
        let ask = || {
            let mut request = Request::new(point());
            request.set_timeout(Duration::from_secs(5));
            request
        };
        // The previous process may not have been declared failed yet: then the call fails and says so.
        let place = loop {
            match in_time("an answer", guide.get_feature(ask())).await {
                Ok(place) => break place.into_inner(),
                Err(status) => assert!(matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded), "{status}"),
            }
        };
        assert_eq!(place.name, "Tempelhofer Feld");
        let greeted = greeter.say_hello(HelloRequest { name: "Ada".into() }).await.expect("it is there").into_inner();
        assert_eq!(greeted.message, "Hello Ada, over there at client!");
        let everywhere = Rectangle {
            lo: Some(Point { latitude: -900_000_000, longitude: -1_800_000_000 }),
            hi: Some(Point { latitude: 900_000_000, longitude: 1_800_000_000 }),
        };
        let places = guide.list_features(everywhere).await.expect("it is there").into_inner();
        let places: Vec<Point> =
            places.map_ok(|place| place.location.expect("each has one")).try_collect().await.expect("whole");
        let (visited, noted) = (places.len(), places.clone());
        let summary = guide.record_route(stream::iter(places)).await.expect("it is there").into_inner();
        assert_eq!(summary.feature_count as usize, visited);
        let notes =
            noted.into_iter().chain([point()]).map(|at| RouteNote { location: Some(at), message: "was here".into() });
        let told = guide.route_chat(stream::iter(notes.collect::<Vec<_>>())).await.expect("it is there").into_inner();
        let told: Vec<RouteNote> = told.try_collect().await.expect("whole");
        assert_eq!(told.len(), 1, "an earlier note exists at the last location");

        let (say, said) = tokio::sync::mpsc::channel(1);
        let said = tokio_stream::wrappers::ReceiverStream::new(said);
        let mut heard = echo.bidirectional_streaming_echo(said).await.expect("it is there").into_inner();
        say.send(EchoRequest { message: "still there?".into() }).await.expect("the call goes on");
        assert!(in_time("an echo", heard.message()).await.expect("it is there").is_some());
        drop(running);
        let cut = in_time("the end of the call", heard.message()).await.expect_err("nobody says that it is over");
        assert_eq!(cut.code(), Code::Unavailable, "{cut}");
    }
    cluster.shutdown(Duration::from_secs(1)).await;
}
