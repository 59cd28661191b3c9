//! A client with more open calls than one connection allows: what waits, what passes, and where new calls go.

use std::time::Duration;

use bytes::Bytes;
use cluster_grpc::{ClientChannel, Services, client_channel, serve};
use cluster_manager::pool::{Channel, request_fn};
use cluster_manager::{Cluster, ConnectionConfig, ConnectionManager, Headers, Retry};
use cluster_testkit::TestNet;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use services::proto::interop::interop_client::InteropClient;
use services::proto::interop::interop_server::{InteropServer, SERVICE_NAME};
use services::proto::interop::{Nothing, Order, Payload, Then};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Status, Streaming};

use crate::conformance::service::Obedient;

const S: Duration = Duration::from_secs(1);
const ECHO: Channel = Channel(1);
const SLOW: Channel = Channel(2);
const LIMIT: &str = "100 streams are open to it, the limit for one connection of a client";

fn server(net: &TestNet, name: &str) -> Cluster {
    let node = net.start(name, |node| node).unwrap();
    let service = InteropServer::new(Obedient::new(mpsc::channel(1).0));
    serve(&node, Services::new().with(service).open_to_clients(SERVICE_NAME)).unwrap();
    let slow = request_fn(|_, body: Bytes| async move {
        sleep(S).await;
        Ok(body)
    });
    node.router().on_request(ECHO, request_fn(|_, body: Bytes| async move { Ok(body) })).unwrap();
    node.router().on_request(SLOW, slow).unwrap();
    node.router().open_to_clients(ECHO);
    node.router().open_to_clients(SLOW);
    node
}

async fn client(net: &TestNet, servers: &[&str], deadline: Option<Duration>) -> ConnectionManager {
    let mut config = ConnectionConfig::new(servers.iter().map(|name| format!("{name}:7946")));
    config.deadline = deadline;
    net.client("app", config).await.unwrap()
}

fn grpc(client: &ConnectionManager) -> InteropClient<ClientChannel> {
    InteropClient::new(client_channel(client))
}

fn endless() -> Order {
    Order { replies: vec![1], then: Then::Hang.into(), ..Order::default() }
}

/// Opens a call that sends one reply and then stays open.
async fn watch(client: &ConnectionManager) -> Result<Streaming<Payload>, Status> {
    let mut replies = grpc(client).download(endless()).await?.into_inner();
    replies.message().await?.expect("the first reply");
    Ok(replies)
}

async fn watches(client: &ConnectionManager, count: usize) -> Vec<Streaming<Payload>> {
    join_all((0..count).map(|_| watch(client))).await.into_iter().map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn a_clients_open_streams_hold_up_no_request() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client(&net, &["a"], Some(3 * S)).await;
    let ask = |channel, len| {
        client.execute_with_retry(Retry::WhenUnsent, move |node| async move {
            node.request(channel, vec![7; len], 2 * S).await
        })
    };
    let requests = async {
        // A hundred watches are open by then, and fifty wait.
        sleep(S).await;
        // Short requests share a stream. Each long one has its own, and eighty of them may run at once.
        for (count, channel, len) in [(20, ECHO, 10), (20, ECHO, 100_000), (80, SLOW, 5_000)] {
            let replies = join_all((0..count).map(|_| ask(channel, len))).await;
            assert_eq!(replies.iter().filter(|reply| reply.is_err()).count(), 0, "of {count} with {len} bytes");
        }
    };
    let (watches, ()) = tokio::join!(join_all((0..150).map(|_| watch(&client))), requests);
    assert_eq!(watches.iter().flatten().count(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_gets_no_stream_names_the_limit_whichever_time_runs_out() {
    fn request<T>(message: T, timeout: Option<Duration>) -> Request<T> {
        let mut request = Request::new(message);
        timeout.into_iter().for_each(|timeout| request.set_timeout(timeout));
        request
    }
    for (deadline, timeout) in [(Some(3 * S), None), (None, Some(S)), (None, None)] {
        let net = TestNet::new();
        let _server = server(&net, "a");
        let client = client(&net, &["a"], deadline).await;
        let _open = watches(&client, 100).await;
        let orders = stream::iter([endless()]).chain(stream::pending());
        let failures = [
            grpc(&client).download(request(endless(), timeout)).await.unwrap_err(),
            grpc(&client).empty(request(Nothing {}, timeout)).await.unwrap_err(),
            grpc(&client).converse(request(orders, timeout)).await.unwrap_err(),
        ];
        for status in failures {
            assert_eq!(status.message().matches(LIMIT).count(), 1, "{deadline:?} {timeout:?}: {status}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_one_stream_to_end_and_a_later_timeout_does_not_blame_the_limit() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client(&net, &["a"], Some(3 * S)).await;
    let mut open = watches(&client, 100).await;
    let mut channel = grpc(&client);
    let (unanswered, ()) = tokio::join!(channel.unary(Order { then: Then::Hang.into(), ..Order::default() }), async {
        sleep(S).await;
        open.pop();
    });
    let status = unanswered.unwrap_err();
    assert_eq!((status.code(), status.message().contains(LIMIT)), (Code::DeadlineExceeded, false), "{status}");
    open.push(watch(&client).await.unwrap());
    let began = Instant::now();
    let (waited, ()) = tokio::join!(watch(&client), async {
        sleep(S).await;
        open.pop();
    });
    waited.unwrap();
    assert!((S..S + S / 10).contains(&began.elapsed()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_stream_does_not_count_against_the_server() {
    let mut avoided = Vec::new();
    for case in ["deadline", "dropped upload", "failed operation", "silence after the wait"] {
        let net = TestNet::new();
        let _server = server(&net, "a");
        let client = client(&net, &["a"], Some(3 * S)).await;
        let mut open = watches(&client, 100).await;
        for _ in 0..5 {
            let mut channel = grpc(&client);
            match case {
                "deadline" => assert_eq!(channel.empty(Nothing {}).await.unwrap_err().code(), Code::DeadlineExceeded),
                "dropped upload" => {
                    let upload = channel.converse(stream::pending::<Order>());
                    assert!(tokio::time::timeout(S, upload).await.is_err());
                }
                "failed operation" => {
                    let opened = client.execute_with_retry(Retry::WhenUnsent, |node| async move {
                        node.open_stream(ECHO, Headers::new(), None, S).await
                    });
                    opened.await.unwrap_err();
                }
                _ => {
                    let unanswered = channel.unary(Order { then: Then::Hang.into(), ..Order::default() });
                    let (result, ()) = tokio::join!(unanswered, async {
                        sleep(S).await;
                        open.truncate(99);
                    });
                    result.unwrap_err();
                }
            }
        }
        avoided.extend(client.hosts()[0].avoided_because.map(|_| case));
    }
    assert_eq!(avoided, ["silence after the wait"]);
}

#[tokio::test(start_paused = true)]
async fn calls_that_their_server_has_ended_do_not_count_even_if_they_are_unread() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client(&net, &["a"], Some(3 * S)).await;
    let download = async |_| grpc(&client).download(Order { replies: vec![20_000], ..Order::default() }).await.unwrap();
    for response in join_all((0..250).map(download)).await {
        let mut replies = response.into_inner();
        assert_eq!(replies.message().await.unwrap().unwrap().payload.len(), 20_000);
        assert_eq!(replies.message().await.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_go_to_a_server_that_has_a_free_stream() {
    let net = TestNet::new();
    let _first = server(&net, "a");
    let _others = ["b", "c"].map(|name| server(&net, name));
    let client = client(&net, &["a", "b", "c"], Some(3 * S)).await;
    net.partition(&["app"], &["b", "c"]);
    let mut open = watches(&client, 90).await;
    net.heal();
    for _ in 0..60 {
        grpc(&client).empty(Nothing {}).await.unwrap();
        sleep(S / 4).await;
    }
    assert!(client.hosts().iter().all(|host| host.is_connected && host.avoided_because.is_none()));
    let mut failed = 0;
    for _ in 0..100 {
        failed += usize::from(watch(&client).await.map(|replies| open.push(replies)).is_err());
    }
    assert_eq!(failed, 0);
    for _ in 0..30 {
        grpc(&client).empty(Nothing {}).await.unwrap();
    }
    // A burst finds the last free streams too.
    open.extend(watches(&client, 110).await);
    assert_eq!(client.metrics().retries, 0);
}

async fn client_with_connections(net: &TestNet, connections: usize) -> ConnectionManager {
    let config = ConnectionConfig::new(["a:7946"]).with_connections_per_host(connections).with_deadline(3 * S);
    net.client("app", config).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn further_connections_carry_the_calls_beyond_a_hundred_and_close_when_idle() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client_with_connections(&net, 3).await;
    let connections = || client.stats().places;
    let first = watches(&client, 100).await;
    assert_eq!(connections(), 1);
    grpc(&client).empty(Nothing {}).await.unwrap();
    assert_eq!(connections(), 2);
    let further = watches(&client, 200).await;
    assert!(watch(&client).await.unwrap_err().message().contains(LIMIT));
    sleep(200 * S).await;
    assert_eq!(connections(), 3, "open calls keep them");
    drop(further);
    sleep(125 * S).await;
    assert_eq!(connections(), 1);
    grpc(&client).empty(Nothing {}).await.unwrap();
    drop(first);
    assert!(client.close(S).await);
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_and_its_server_is_not_avoided_if_a_further_connection_is_refused() {
    let net = TestNet::new();
    let server = net.start("a", |node| node.configure(|config| config.pool.max_total = 2)).unwrap();
    let service = InteropServer::new(Obedient::new(mpsc::channel(1).0));
    serve(&server, Services::new().with(service).open_to_clients(SERVICE_NAME)).unwrap();
    // A second client of the same name would replace the first on its machine.
    let other = net.client("other", ConnectionConfig::new(["a:7946"])).await.unwrap();
    let other_watch = watch(&other).await.unwrap();
    let client = client_with_connections(&net, 2).await;
    let mut open = watches(&client, 100).await;
    assert!(watch(&client).await.unwrap_err().message().contains(LIMIT));
    let (waited, ()) = tokio::join!(watch(&client), async {
        sleep(S).await;
        open.pop();
    });
    open.push(waited.unwrap());
    assert_eq!((client.hosts()[0].avoided_because, client.hosts()[0].failures), (None, 0));
    // Once the server has room again, the next dial succeeds.
    drop(other_watch);
    other.close(S).await;
    sleep(30 * S).await;
    watch(&client).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_gets_further_connections_of_its_own() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client_with_connections(&net, 2).await;
    let lost = watches(&client, 150).await;
    net.kill("a");
    let _restarted = server(&net, "a");
    for mut watch in lost {
        watch.message().await.unwrap_err();
    }
    watches(&client, 200).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_to_a_service_that_pauses_fails_no_other_call() {
    let net = TestNet::new();
    let _server = server(&net, "a");
    let client = client(&net, &["a"], Some(S)).await;
    let pause = Order { then: Then::Hang.into(), ..Order::default() };
    let parts = stream::repeat(Order { payload: vec![7; 64 << 10], ..Order::default() }).take(64);
    let mut uploader = grpc(&client.with_deadline(60 * S));
    let beside = async {
        for _ in 0..20 {
            sleep(S).await;
            grpc(&client).empty(Nothing {}).await.unwrap();
            client.get_connection().await.unwrap().request(ECHO, "ping", S).await.unwrap();
        }
    };
    tokio::select! {
        ended = uploader.upload(stream::iter([pause]).chain(parts)) => panic!("{ended:?}"),
        () = beside => assert_eq!(client.hosts()[0].avoided_because, None),
    }
}
