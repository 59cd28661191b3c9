//! What clients may call on a node, and how many of them it takes to trouble its members.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_manager::pool::RetryBudget;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::pool::internal::ADMIN_HEADER;
use cluster_manager::{
    Channel, Cluster, ConnectionConfig, ConnectionManager, Context, Fate, Headers, Request, Retry, Router,
    StreamingCall, TypedRequest, request_fn, stream_fn,
};
use cluster_pool::internal::RouterInternals;
use cluster_testkit::TestNet;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

const S: Duration = Duration::from_secs(1);

/// Its handler writes one byte, and then keeps the stream.
const RAW: Channel = Channel(3);

#[derive(Serialize, Deserialize)]
struct Wipe(Vec<u8>);

impl TypedRequest for Wipe {
    const CHANNEL: Channel = Channel(1);
    type Reply = ();
}

struct Dump;

impl StreamingCall for Dump {
    const CHANNEL: Channel = Channel(2);
    type Request = u8;
    type Reply = u8;
}

/// The node `b`, with the number of its handlers that have begun.
fn server(net: &TestNet, max_total: usize) -> (Cluster, Arc<AtomicUsize>) {
    let begun = Arc::new(AtomicUsize::new(0));
    let count = || {
        let begun = Arc::clone(&begun);
        move || _ = begun.fetch_add(1, Ordering::Relaxed)
    };
    let (router, wipe, dump, raw) = (Router::new(), count(), count(), count());
    router.answer(move |_, _: Wipe| std::future::ready((wipe(), Ok(())).1)).unwrap();
    let dump = move |_, _, mut items: cluster_manager::ItemSender<u8>| {
        dump();
        async move { Ok(items.send(&7).await?) }
    };
    router.on_call::<Dump, _, _>(dump).unwrap();
    let raw = stream_fn(move |_: Context, mut stream| {
        raw();
        async move {
            stream.write_u8(7).await.unwrap();
            let _ended = stream.read_u8().await;
        }
    });
    router.on_stream(RAW, raw).unwrap();
    let node = net.start("b", |node| node.router(router).configure(|config| config.pool.max_total = max_total));
    (node.unwrap(), begun)
}

async fn client(net: &TestNet, name: &str) -> ConnectionManager {
    let config = ConnectionConfig::new(["b:7946"]).with_retry_budget(RetryBudget::new(0, 0, 1));
    net.client(name, config).await.unwrap()
}

async fn refusals(node: &Cluster) -> Vec<String> {
    let problems = node.health().await.diagnose().into_iter();
    problems.filter(|problem| problem.kind.as_str() == "client_refused").map(|problem| problem.text).collect()
}

#[tokio::test(start_paused = true)]
async fn a_client_reaches_no_handler_by_default() {
    let net = TestNet::new();
    let (_b, begun) = server(&net, 8);
    let client = client(&net, "app").await;
    // The long request has a stream of its own.
    for len in [0, 500_000] {
        let error = client.ask(&Wipe(vec![0; len]), Retry::WhenUnsent, S).await.unwrap_err();
        assert!(display_chain(&error).contains("`Router::open_to_clients(Channel(1))`"), "{}", display_chain(&error));
        assert_eq!((error.fate(), error.is_unsupported()), (Fate::NotSent, true));
    }
    let connection = client.get_connection().await.unwrap();
    let (mut asked, mut items) = connection.open_call::<Dump>(None, S).await.unwrap();
    asked.send(&1).await.unwrap();
    let error = items.next().await.unwrap_err();
    assert!(error.to_string().contains("`Router::open_to_clients(Channel(2))`"), "{error}");
    sleep(S).await;
    for error in [error, asked.send(&2).await.unwrap_err()] {
        assert!(error.to_string().contains("open_to_clients"), "{error}");
        assert_eq!((error.fate(), error.is_unsupported()), (Fate::NotSent, true));
    }
    // The words of a refusal must not pass for the handler's bytes.
    let mut stream = connection.open_stream(RAW, Headers::new(), None, S).await.unwrap();
    let error = stream.read_u8().await.unwrap_err();
    assert!(error.to_string().contains("`Router::open_to_clients`"), "{error}");
    assert_eq!(begun.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_no_fault_of_the_server_and_shows_in_its_health() {
    let net = TestNet::new();
    let (b, _) = server(&net, 8);
    let client = client(&net, "app").await;
    for _ in 0..10 {
        client.ask(&Wipe(Vec::new()), Retry::Always, S).await.unwrap_err();
    }
    let host = client.hosts().remove(0);
    assert_eq!((host.avoided_because, host.failures, client.metrics().retries_denied), (None, 0, 0));
    // Each call has made four attempts.
    let stats = b.router().stats();
    assert_eq!((stats.refused, stats.failures), (40, 0));
    let said = refusals(&b).await;
    let [said] = &said[..] else { panic!("{said:?}") };
    for words in ["the client app", "the handler of requests on channel 1", "`Router::open_to_clients(Channel(1))`"] {
        assert!(said.contains(words), "{said}");
    }
    assert!(b.health().await.is_ready());
    sleep(120 * S).await;
    assert_eq!(refusals(&b).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn opening_a_channel_opens_no_other_and_ends_its_problem() {
    let net = TestNet::new();
    let (b, _) = server(&net, 8);
    let client = client(&net, "app").await;
    let dump = async || {
        let connection = client.get_connection().await.unwrap();
        let (_asked, mut items) = connection.open_call::<Dump>(None, S).await?;
        items.next().await
    };
    dump().await.unwrap_err();
    assert!(refusals(&b).await[0].contains("the handler of streams on channel 2"));
    b.router().open_to_clients(Dump::CHANNEL);
    assert_eq!((dump().await.unwrap(), refusals(&b).await.len()), (Some(7), 0));
    client.ask(&Wipe(Vec::new()), Retry::Always, S).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_header_of_operators_tools_opens_no_handler() {
    let net = TestNet::new();
    let (b, _) = server(&net, 8);
    let admin = Router::builder().on_request(Wipe::CHANNEL, request_fn(|_, body| async { Ok(body) }));
    b.router().set_admin_handlers(&admin.build().unwrap());
    b.router().open_to_clients(Wipe::CHANNEL);
    let request = Request::new(Wipe::CHANNEL, "", S).with_headers(Headers::from_iter([(ADMIN_HEADER, &[][..])]));
    let error = client(&net, "app").await.get_connection().await.unwrap().call(request).await.unwrap_err();
    assert!(error.to_string().contains("only members may call"), "{error}");
    assert_eq!(refusals(&b).await, [""; 0], "the application cannot open it");
}

/// The clients hold their streams until the result is dropped.
async fn crowd(net: &TestNet, count: usize) -> Vec<impl Sized + use<>> {
    let mut held = Vec::new();
    for number in 0..count {
        let client = client(net, &format!("app{number}")).await;
        let connection = client.get_connection().await.unwrap();
        let mut stream = connection.open_stream(RAW, Headers::new(), None, S).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        held.push((client, connection, stream));
    }
    held
}

async fn members_keep_their_links(max_total: usize) {
    for member_is_first in [false, true] {
        let net = TestNet::new();
        let (b, _) = server(&net, max_total);
        b.router().open_to_clients(RAW);
        let a = net.start("a", |node| node.seeds(["b"])).unwrap();
        a.router().answer(async |_, _: Wipe| Ok(())).unwrap();
        assert!(a.wait_for(2).await && b.wait_for(2).await);
        if member_is_first {
            a.ask(b.node(), &Wipe(Vec::new()), S).await.unwrap();
        }
        let _held = crowd(&net, max_total).await;
        let error = client(&net, "late").await.get_connection().await.unwrap_err();
        assert!(error.to_string().contains("`[pool] max_total`"), "{error}");
        // In the first round, this is the dial of `b`.
        b.ask(a.node(), &Wipe(Vec::new()), S).await.unwrap();
        let c = net.start("c", |node| node.seeds(["b"])).unwrap();
        assert!(c.wait_for(3).await);
        c.ask(b.node(), &Wipe(Vec::new()), S).await.unwrap();
        assert_eq!(b.router().handlers_running(), max_total, "no client has lost its stream");
    }
}

#[tokio::test(start_paused = true)]
async fn members_keep_their_links_while_clients_hold_all_their_connections() {
    for max_total in [2, 5] {
        members_keep_their_links(max_total).await;
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn members_keep_their_links_while_1024_clients_hold_streams() {
    members_keep_their_links(1_024).await;
}
