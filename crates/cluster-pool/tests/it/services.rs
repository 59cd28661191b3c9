//! Peers and handlers as services, with tower's own layers around them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::PeerError;
use cluster_pool::service::{Inbound, load_shedding_handler, service_handler};
use cluster_pool::{Fate, HandlerError, PeerConfig, Reply, Request, Router, request_fn};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower::retry::budget::{Budget, TpsBudget};
use tower::retry::{Policy, RetryLayer};
use tower::{Service, ServiceBuilder, ServiceExt, service_fn};

use crate::node::TIMEOUT;
use crate::speakers::{ECHO, echo_router, in_time, pair};

fn asked(body: &'static str) -> Request {
    Request::new(ECHO, body, TIMEOUT)
}

/// Retries requests that were certainly not handled, within a budget.
#[derive(Clone)]
struct Unsent(Arc<TpsBudget>);

impl Policy<Request, Reply, PeerError> for Unsent {
    type Future = std::future::Ready<()>;

    fn retry(&mut self, _: &mut Request, ended: &mut Result<Reply, PeerError>) -> Option<Self::Future> {
        let again = matches!(ended, Err(error) if error.fate() == Fate::NotSent);
        (again && self.0.withdraw()).then(|| std::future::ready(()))
    }

    fn clone_request(&mut self, request: &Request) -> Option<Request> {
        Some(request.clone())
    }
}

#[tokio::test]
async fn rejected_requests_are_retried_within_a_budget() {
    let (first, tries) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
    let busy = {
        let (first, tries) = (Arc::clone(&first), Arc::clone(&tries));
        request_fn(move |_, body: Bytes| {
            tries.fetch_add(1, Ordering::Relaxed);
            let busy = body != "for good" && first.fetch_add(1, Ordering::Relaxed) < 3;
            async move { if busy || body == "for good" { Err(HandlerError::rejected("busy")) } else { Ok(body) } }
        })
    };
    let (mut a, b) = pair(Router::builder().on_request(ECHO, busy).build().unwrap());
    // Ten retries in reserve, and none are earned by successes.
    let budget = Arc::new(TpsBudget::new(Duration::from_secs(10), 1, 0.0));
    let mut service = ServiceBuilder::new().layer(RetryLayer::new(Unsent(budget))).service(a.peer(&b).service());
    let reply = in_time("a reply", service.ready().await.unwrap().call(asked("again"))).await.unwrap();
    assert_eq!((reply.body, tries.swap(0, Ordering::Relaxed)), ("again".into(), 4));
    let error = in_time("an end", service.ready().await.unwrap().call(asked("for good"))).await.unwrap_err();
    assert_eq!(error.fate(), Fate::NotSent, "{error}");
    assert_eq!(tries.load(Ordering::Relaxed), 1 + 7, "three of ten were used before");
}

/// There is room for two requests at once. A layer that sheds load sees this, and a timeout also ends a slow request at
/// the other side.
#[tokio::test]
async fn a_peer_is_ready_when_there_is_room_in_flight() {
    let go_on = Arc::new(Semaphore::new(0));
    let waits = {
        let go_on = Arc::clone(&go_on);
        request_fn(move |_, body: Bytes| {
            let go_on = Arc::clone(&go_on);
            async move {
                go_on.acquire().await.map_err(|e| HandlerError::failed(e.to_string()))?.forget();
                Ok(body)
            }
        })
    };
    let (mut a, b) = pair(Router::builder().on_request(ECHO, waits).cancel_on_drop(ECHO).build().unwrap());
    let mut config = PeerConfig::default();
    config.requests_max = 2;
    let peer = a.peer_with(&b, config);
    let mut service = ServiceBuilder::new().load_shed().service(peer.service());
    let mut in_flight = JoinSet::new();
    for _ in 0..2 {
        in_flight.spawn(service.ready().await.unwrap().call(asked("1")));
    }
    let shed = service.ready().await.unwrap().call(asked("2")).await.unwrap_err();
    assert!(shed.is::<tower::load_shed::error::Overloaded>(), "{shed}");
    go_on.add_permits(2);
    while let Some(ended) = in_time("the first two", in_flight.join_next()).await {
        assert_eq!(ended.unwrap().unwrap().body, "1");
    }

    let mut service = ServiceBuilder::new().timeout(Duration::from_millis(200)).service(peer.service());
    let late = service.ready().await.unwrap().call(asked("3")).await.unwrap_err();
    assert!(late.is::<tower::timeout::error::Elapsed>(), "{late}");
    crate::node::until("it is given up over there", || b.router.stats().cancelled == 1).await;
    go_on.add_permits(1);
    assert!(service.ready().await.unwrap().call(asked("4")).await.is_ok(), "the place is free again");
}

/// A service with layers serves a channel, one request at a time. Further requests are rejected meanwhile, and may go
/// elsewhere.
#[tokio::test]
async fn a_router_serves_by_a_service_with_its_layers() {
    let (entered, go_on) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let service = {
        let (entered, go_on) = (Arc::clone(&entered), Arc::clone(&go_on));
        service_fn(move |Inbound { context, body, .. }: Inbound| {
            let (entered, go_on) = (Arc::clone(&entered), Arc::clone(&go_on));
            async move {
                entered.add_permits(1);
                go_on.acquire().await.map_err(|e| HandlerError::failed(e.to_string()))?.forget();
                match &body[..] {
                    b"no" => Err(HandlerError::rejected("not today")),
                    _ => Ok::<_, HandlerError>(Bytes::from(format!("{}: {body:?}", context.node()))),
                }
            }
        })
    };
    let layered = ServiceBuilder::new().concurrency_limit(1).service(service);
    let (mut a, b) = pair(Router::builder().on_request(ECHO, load_shedding_handler(layered)).build().unwrap());
    let peer = a.peer(&b);
    let mut first = JoinSet::new();
    first.spawn({
        let peer = peer.clone();
        async move { peer.call(asked("yes")).await }
    });
    in_time("the first one", entered.acquire()).await.unwrap().forget();
    let shed = peer.call(asked("yes")).await.unwrap_err();
    assert_eq!((shed.fate(), shed.to_string().contains("overloaded")), (Fate::NotSent, true), "{shed}");
    go_on.add_permits(2);
    assert_eq!(first.join_next().await.unwrap().unwrap().unwrap().body, r#"a: b"yes""#);
    let no = peer.call(asked("no")).await.unwrap_err();
    assert_eq!(no.to_string(), "b refused it (refused): not today");
}

/// A layer that is never ready holds a request for as long as its caller waits, and no longer.
#[tokio::test]
async fn a_service_that_is_never_ready_is_given_up_at_the_deadline() {
    let never = ServiceBuilder::new()
        .concurrency_limit(0)
        .service(service_fn(|Inbound { body, .. }: Inbound| async { Ok::<_, HandlerError>(body) }));
    let (mut a, b) = pair(Router::builder().on_request(ECHO, service_handler(never)).build().unwrap());
    let late = a.peer(&b).request(ECHO, "x", Duration::from_millis(100)).await.unwrap_err();
    assert!(matches!(late, PeerError::Timeout { .. }), "{late}");
    let (mut c, d) = pair(echo_router());
    assert!(c.peer(&d).service().oneshot(asked("ready")).await.is_ok());
}

/// The service may have done something before a call of its own was shed, so a retry is not safe.
#[tokio::test]
async fn an_overload_behind_a_service_is_not_a_rejection() {
    let forwards = service_fn(|Inbound { body, .. }: Inbound| async move {
        let backend = service_fn(|body: Bytes| async { Ok::<_, HandlerError>(body) });
        let mut backend = ServiceBuilder::new().load_shed().concurrency_limit(0).service(backend);
        backend.ready().await?.call(body).await
    });
    let (mut a, b) = pair(Router::builder().on_request(ECHO, load_shedding_handler(forwards)).build().unwrap());
    let error = a.peer(&b).call(asked("x")).await.unwrap_err();
    assert_eq!((error.fate(), error.to_string().contains("overloaded")), (Fate::MaybeDelivered, true), "{error}");
}
