//! Collected headers may be too long to send. Every way of sending then rejects that call, and no other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::client::ClientHost;
use cluster_pool::peer::{OrderKey, PeerError, StreamOptions};
use cluster_pool::resolver::SystemResolver;
use cluster_pool::{
    Channel, ConnectionConfig, ConnectionManager, Context, Fate, Headers, Message, Outcome, Own, PeerConfig,
    PoolConfig, Request, Router, message_fn, request_fn, stream_fn,
};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_types::{Blame, Blamed, Life};

const CHANNEL: Channel = Channel(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Counts the calls of its handlers, and replies with the headers that it got.
fn router(handled: &Arc<AtomicUsize>) -> Router {
    let counter = || {
        let handled = Arc::clone(handled);
        move || handled.fetch_add(1, Ordering::Relaxed)
    };
    let (message, request, stream) = (counter(), counter(), counter());
    let router = Router::builder()
        .on_message(CHANNEL, message_fn(move |_, _| std::future::ready((message(), Ok(())).1)))
        .on_request(
            CHANNEL,
            request_fn(move |context: Context, _| {
                request();
                async move { Ok(Bytes::copy_from_slice(context.headers().as_bytes())) }
            }),
        )
        .on_stream(CHANNEL, stream_fn(move |_, _| std::future::ready(_ = stream())));
    router.open_to_clients(CHANNEL).build().unwrap()
}

fn collected(name: &str, value_len: usize, count: usize) -> Headers {
    std::iter::repeat_n((name, &vec![b'x'; value_len][..]), count).collect()
}

/// Headers with what the error must say. A header takes three bytes besides its name and value.
fn too_long() -> [(Headers, &'static str); 6] {
    let many = collected("a", 96, 1_000);
    [
        (collected("token", 70_000, 1), "70008 bytes, at most 8192"),
        (collected("token", 65_536, 1), "65544 bytes, at most 8192"),
        (collected("token", 8_185, 1), "8193 bytes, at most 8192"),
        (collected(&"n".repeat(256), 1, 1), "256 bytes, at most 255"),
        (Headers::from_bytes(Bytes::copy_from_slice(many.as_bytes())).unwrap(), "100000 bytes, at most 8192"),
        (many, "100000 bytes, at most 8192"),
    ]
}

fn longest_allowed() -> [Headers; 2] {
    [collected("Token", 8_184, 1), collected(&"N".repeat(255), 1, 1)]
}

/// Without an order key, and with one.
fn messages(headers: &Headers) -> [Message; 2] {
    let message = || Message::new(CHANNEL, "hello").with_headers(headers.clone());
    [message(), message().with_order_key(OrderKey::of("key"))]
}

fn requests(headers: &Headers) -> [Request; 2] {
    let request = || Request::new(CHANNEL, "hello", TIMEOUT).with_headers(headers.clone());
    [request(), request().with_order_key(OrderKey::of("key"))]
}

#[track_caller]
fn assert_not_sent<T: std::fmt::Debug>(result: Result<T, PeerError>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.to_string().contains(words), "{error}");
    assert_eq!((error.fate(), error.blame()), (Fate::NotSent, Blame::CallerMisused));
}

#[tokio::test(start_paused = true)]
async fn a_member_rejects_only_the_call_whose_headers_are_too_long() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let handled = Arc::default();
    let server = cluster.node("server", router(&handled), PoolConfig::default());
    let caller = cluster.node("caller", Router::new(), PoolConfig::default());
    let peer = caller.peer(&server, PeerConfig::default());
    for (headers, words) in too_long() {
        for message in messages(&headers) {
            let rejected = peer.send(message).await.unwrap_err();
            assert!(rejected.to_string().contains(words), "{rejected}");
            assert_eq!(rejected.message.headers, headers);
            assert!(peer.try_send(rejected.message).is_err());
        }
        for request in requests(&headers) {
            assert_not_sent(peer.call(request).await, words);
        }
        assert_not_sent(peer.open_stream(CHANNEL, StreamOptions::new(TIMEOUT).with_headers(headers)).await, words);
    }
    for headers in longest_allowed() {
        for message in messages(&headers) {
            assert!(matches!(peer.send(message).await.unwrap().await, Outcome::Delivered { .. }));
        }
        for request in requests(&headers) {
            assert_eq!(peer.call(request).await.unwrap().body, headers.as_bytes());
        }
    }
    assert_eq!(handled.load(Ordering::Relaxed), 8);
}

#[tokio::test(start_paused = true)]
async fn a_client_rejects_only_the_call_whose_headers_are_too_long() {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let handled = Arc::default();
    let server = cluster.node("server", router(&handled), PoolConfig::default());
    let credentials = cluster.client_credentials("app");
    let (transport, spawner) = cluster.transport(&credentials);
    let host = ClientHost { transport, spawner, resolver: Arc::new(SystemResolver), seed: 1 };
    let config = ConnectionConfig::new([server.addr.to_string()]);
    let client = ConnectionManager::start_on(host, &credentials, config).await.unwrap();
    let connection = client.get_connection().await.unwrap();
    for (headers, words) in too_long() {
        let [request, _keyed] = requests(&headers);
        assert_not_sent(connection.call(request).await, words);
        assert_not_sent(connection.open_stream(CHANNEL, headers, None, TIMEOUT).await, words);
    }
    for headers in longest_allowed() {
        let [request, _keyed] = requests(&headers);
        assert_eq!(connection.call(request).await.unwrap().body, headers.as_bytes());
    }
    assert_eq!(handled.load(Ordering::Relaxed), 2);
}

/// Otherwise a program would work or fail depending on which node owns a key.
#[tokio::test(start_paused = true)]
async fn a_node_that_calls_itself_has_the_same_limits_on_headers() {
    let handled = Arc::default();
    let (own, _handling) = Own::new(&router(&handled), "a".parse().unwrap(), Life::new(0, 1));
    for (headers, words) in too_long() {
        for message in messages(&headers) {
            let rejected = own.send(message).await.unwrap_err();
            assert!(rejected.to_string().contains(words), "{rejected}");
        }
        for request in requests(&headers) {
            assert_not_sent(own.call(request).await, words);
        }
        assert_not_sent(own.open_stream(CHANNEL, headers, None, TIMEOUT).await, words);
    }
    assert_eq!(handled.load(Ordering::Relaxed), 0);
}
