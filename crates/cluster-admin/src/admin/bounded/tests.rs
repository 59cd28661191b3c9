//! Which requests and connections are admitted, and for how long.

use cluster_testkit::{StackConfig, StackWorld};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::{broadcast, watch};
use tokio::time::timeout;

use super::*;
use crate::admin::{Parts, Readers, Visitor, routes};
use crate::cli::{AgentArgs, Role};
use crate::settings::Settings;

#[test]
fn only_this_machines_own_names_are_answered() {
    for good in ["127.0.0.1:8001", "127.9.9.9", "localhost:1", "LOCALHOST", "[::1]:8001", "[::1]"] {
        assert!(is_loopback(good), "{good}");
    }
    for bad in ["", "evil.example", "evil.example:8001", "127.0.0.1.evil.example", "10.0.0.1:1", "localhost.evil:1"] {
        assert!(!is_loopback(bad), "{bad}");
    }
}

#[test]
fn cross_site_browser_requests_are_rejected() {
    let headers = |pairs: &[(&'static str, &'static str)]| {
        pairs
            .iter()
            .map(|(name, value)| (header::HeaderName::from_static(name), header::HeaderValue::from_static(value)))
            .collect()
    };
    let host = ("host", "127.0.0.1:8001");
    let get = |pairs: &[(&'static str, &'static str)]| judge(&Method::GET, &headers(pairs));
    assert!(get(&[host]).is_ok());
    assert!(get(&[host, ("sec-fetch-site", "none")]).is_ok(), "typed by a person");
    let own = [host, ("sec-fetch-site", "same-origin")];
    assert!(get(&own).is_ok(), "the agent's own page");
    assert!(judge(&Method::POST, &headers(&own)).is_err(), "which changes nothing");
    for bad in [
        &[][..],
        &[("host", "rebound.example:8001")],
        &[host, ("origin", "https://evil.example")],
        &[host, ("origin", "null")],
        &[host, ("sec-fetch-site", "cross-site")],
        &[host, ("sec-fetch-site", "same-site")],
    ] {
        assert!(get(bad).is_err(), "{bad:?}");
    }
}

async fn listening() -> Listening {
    Listening::at("admin", ([127, 0, 0, 1], 0).into()).await.unwrap()
}

type Served = futures_util::future::BoxFuture<'static, ()>;

/// Both ends of a connection, after the server has read `sent`. It never finishes a response.
async fn connect(listener: &mut BoundedListener, sent: &str) -> (DuplexStream, Served) {
    let _caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut connection = listener.accept().await;
    // In memory, what is written can be read at once.
    let (mut client, server) = tokio::io::duplex(1_024);
    connection.stream.stream = Box::new(server);
    client.write_all(sent.as_bytes()).await.unwrap();
    let mut server = connection.serve(Router::new().fallback(std::future::pending::<()>)).boxed();
    assert!(!is_timed_out(&mut server), "{sent:?}");
    (client, server)
}

fn is_timed_out(server: &mut Served) -> bool {
    tokio::task::unconstrained(server).now_or_never().is_some()
}

/// Lets virtual time pass, a little more than `span`.
async fn pass(span: Duration) {
    tokio::time::pause();
    tokio::time::sleep(span + Duration::from_millis(10)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn only_a_complete_head_keeps_a_connection_open() {
    let mut listener = BoundedListener::new(listening().await);
    for (sent, is_complete) in [
        ("", false),
        ("\r\n\r\n", false),
        ("GET / HTTP/1.1\r\nHost: localhost\r\n", false),
        ("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", true),
        ("\r\nGET / HTTP/1.1\r\n\r\n", true),
    ] {
        let (_client, mut server) = connect(&mut listener, sent).await;
        pass(QUESTION).await;
        assert_eq!(is_timed_out(&mut server), !is_complete, "{sent:?}");
    }
}

#[tokio::test]
async fn a_connection_to_the_server_for_all_ends_even_after_its_request() {
    let mut listener = BoundedListener::for_all(listening().await);
    let (_client, mut server) = connect(&mut listener, "GET / HTTP/1.1\r\n\r\n").await;
    pass(ANSWER).await;
    assert!(is_timed_out(&mut server));
}

#[tokio::test]
async fn when_all_places_are_taken_the_oldest_silent_connection_makes_room() {
    let mut listener = BoundedListener::new(listening().await);
    let mut open = vec![connect(&mut listener, "GET / HTTP/1.1\r\n\r\n").await];
    while open.len() < PLACES {
        open.push(connect(&mut listener, "").await);
    }
    let mut place = std::pin::pin!(tokio::task::unconstrained(listener.place()));
    assert!(place.as_mut().now_or_never().is_none(), "the place is not free yet");
    let ended: Vec<usize> = (0..PLACES).filter(|&at| is_timed_out(&mut open[at].1)).collect();
    assert_eq!(ended, [1]);
    drop(open.remove(1));
    assert!(place.now_or_never().flatten().is_some());
}

#[tokio::test]
async fn a_body_that_is_too_long_is_rejected_with_the_limit() {
    let request = |len| Request::new(Body::from(vec![0; len]));
    assert!(whole(request(BODY_LEN_MAX)).await.is_ok());
    let Err(refused) = whole(request(BODY_LEN_MAX + 1)).await else { panic!("it was accepted") };
    let response = refused.into_response();
    assert_eq!(response.status(), StatusCode::PAYLOAD_TOO_LARGE);
    let text = String::from_utf8(to_bytes(response.into_body(), 1_000).await.unwrap().to_vec()).unwrap();
    assert!(text.contains(&format!("longer than {} MiB", BODY_LEN_MAX >> 20)), "{text}");
}

/// A node that is its own majority, and its routes.
fn voter() -> (StackWorld, Router) {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    world.start_cluster(1);
    let cluster = world.cluster(0).clone();
    cluster.set_roster(cluster.node().as_str().parse().unwrap()).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "name = 'a'\nbind = '127.0.0.1'\npki = 'keys'").unwrap();
    let settings = Settings::load(AgentArgs { config: Some(file.path().to_owned()), ..AgentArgs::default() }).unwrap();
    let parts = Parts::new(watch::Sender::new(None), broadcast::Sender::new(1), Arc::new(settings));
    let routes = routes::router().layer(axum::Extension(Visitor::SocketUser(Role::Service)));
    (world, routes.with_state(parts.of(cluster, Readers::new())))
}

/// Both ends of a request for a lock, with a buffer that the head of the response fills.
async fn lock(router: Router, body: &str) -> (DuplexStream, Served) {
    let (mut client, server) = tokio::io::duplex(128);
    let head = format!("POST /lock HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    client.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    let stream = BoundedStream { stream: Box::new(server), unread: None, backlog: Arc::default(), _place: None };
    let server = async {
        let (_evict, evicted) = oneshot::channel();
        Connection { stream, evicted, lasts: Duration::MAX }.serve(router).await;
    };
    (client, server.boxed())
}

#[test]
fn a_lock_lasts_although_its_client_does_not_read() {
    let (mut world, router) = voter();
    let cluster = world.cluster(0).clone();
    world.block_on(async move {
        let (mut client, mut server) = lock(router, r#"{"name":"job"}"#).await;
        assert!(timeout(20 * UNREAD, &mut server).await.is_err(), "the connection was dropped");
        assert!(cluster.term_of("job").is_some());

        let mut read = Vec::new();
        let reading = async { tokio::join!(&mut server, client.read_to_end(&mut read)) };
        assert!(timeout(Duration::from_secs(60), reading).await.is_err());
        let keep_alives = String::from_utf8(read).unwrap().matches(":\n\n").count();
        assert_eq!(keep_alives, 60 / 15, "none has piled up, and a client that reads gets them");

        assert!(timeout(20 * UNREAD, &mut server).await.is_err());
        drop(client);
        assert!(timeout(Duration::from_secs(1), server).await.is_ok());
        assert!(cluster.term_of("job").is_none());
    });
}

#[test]
fn a_client_that_does_not_read_is_dropped_after_its_term() {
    let (mut world, router) = voter();
    world.block_on(async move {
        let (_client, server) = lock(router, r#"{"name":"job","confirm":true}"#).await;
        assert!(timeout(2 * UNREAD, server).await.is_ok());
    });
}
