//! What was sent is not lost around the start and the end of a node, or of the runtime that it was started in.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use cluster_manager::pool::peer::{NotSent, PeerError};
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{
    Authority, Channel, Cluster, HandlerError, Message, MessageError, Outcome, Router, TypedMessage, TypedRequest,
    message_fn, request_fn,
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use crate::handle::{TIMEOUT, about, until};

const ECHO: Channel = Channel(1);

fn authority() -> Authority {
    Cluster::local_authority("test").expect("an authority")
}

fn echo() -> Router {
    let router = Router::builder().on_request(ECHO, request_fn(|_, body| async move { Ok(body) }));
    router.on_message(ECHO, message_fn(|_, _| async { Ok(()) })).build().expect("one handler each")
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
}

/// Starts `b`, and waits until `a` knows it.
async fn beside(a: &Cluster, authority: &Authority, router: Router) -> Cluster {
    let mut events = a.subscribe();
    let b = Cluster::local("b", authority).router(router).start().await.expect("it starts");
    b.join([a.local_addr()]).await.expect("joined");
    until(&mut events, "b", |kind| about("joined", "b")(kind) || about("alive", "b")(kind)).await;
    b
}

async fn pair(authority: &Authority, router: Router) -> (Cluster, Cluster) {
    let a = Cluster::local("a", authority).router(echo()).start().await.expect("it starts");
    let b = beside(&a, authority, router).await;
    (a, b)
}

/// An executor that is not tokio's.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (waker, mut future) = (Waker::from(Arc::new(Unpark(std::thread::current()))), std::pin::pin!(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(done) => return done,
            Poll::Pending => std::thread::park(),
        }
    }
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn handlers_get_the_time_of_a_shutdown_and_their_senders_the_outcome() {
    let (began, mut begun) = mpsc::channel(3);
    let work = move || {
        let began = began.clone();
        async move {
            began.send(()).await.expect("the test waits");
            tokio::time::sleep(Duration::from_secs(3)).await;
            Ok(())
        }
    };
    let for_messages = work.clone();
    let router = Router::builder().on_message(ECHO, message_fn(move |_, _| for_messages())).on_request(
        ECHO,
        request_fn(move |_, body| {
            let work = work();
            async move { work.await.map(|()| body) }
        }),
    );
    let (a, b) = pair(&authority(), router.build().expect("one handler each")).await;
    let of_a = a.send(b.node(), Message::new(ECHO, "x")).await.expect("queued");
    let of_itself = b.send(b.node(), Message::new(ECHO, "x")).await.expect("queued");
    let end = async {
        for _ in 0..3 {
            begun.recv().await;
        }
        b.shutdown(Duration::from_secs(30)).await
    };
    let (reply, report) = tokio::join!(a.request(b.node(), ECHO, "x", TIMEOUT), end);
    assert_eq!([of_a.await, of_itself.await], [Outcome::Delivered { life: b.life() }; 2]);
    assert_eq!(reply.expect("answered").body, "x");
    assert!(report.is_clean(), "{report}");
}

#[tokio::test]
async fn a_first_message_goes_out_before_a_shutdown() {
    let (a, b) = pair(&authority(), echo()).await;
    let ticket = b.send(a.node(), Message::new(ECHO, "goodbye")).await.expect("queued");
    b.shutdown(TIMEOUT).await;
    assert_eq!(ticket.await, Outcome::Delivered { life: a.life() });
}

/// A runtime that is dropped is what `#[tokio::main]` leaves behind. The process would end right afterwards.
#[test]
fn a_node_has_left_when_its_runtime_has_ended() {
    let (authority, others) = (authority(), runtime());
    let a = others.block_on(Cluster::local("a", &authority).start()).expect("it starts");
    let of_one_thread = || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    for (main, is_in_a_task) in
        [(runtime(), false), (runtime(), true), (of_one_thread(), false), (of_one_thread(), true)]
    {
        let mut events = a.subscribe();
        let addr = main.block_on(async {
            let b = beside(&a, &authority, echo()).await;
            let addr = b.local_addr();
            if is_in_a_task {
                drop(main.spawn(async move { b.name_lost().await }));
            }
            addr
        });
        drop(main);
        assert!(std::net::UdpSocket::bind(addr).is_ok(), "the node is still running");
        others.block_on(until(&mut events, "left", about("left", "b")));
    }
}

#[tokio::test]
async fn a_node_starts_on_the_port_of_one_that_was_just_dropped() {
    let authority = authority();
    let (a, mut b) = pair(&authority, echo()).await;
    for _ in 0..3 {
        let addr = b.local_addr();
        drop(b);
        b = Cluster::local("b", &authority).bind(addr).start().await.expect("it starts");
        b.join([a.local_addr()]).await.expect("joined");
    }
}

#[tokio::test]
async fn a_message_to_all_waits_for_a_member_that_is_away() {
    let authority = authority();
    let (a, b) = pair(&authority, echo()).await;
    let mut events = a.subscribe();
    b.shutdown_to_restart(TIMEOUT, TIMEOUT).await;
    until(&mut events, "away", about("away", "b")).await;
    let mut outcomes = a.send_to(|_| true, Message::new(ECHO, "x"));
    let b = beside(&a, &authority, echo()).await;
    let (node, outcome) = futures_util::StreamExt::next(&mut outcomes).await.expect("an outcome for b");
    assert_eq!((&node, outcome.expect("queued")), (b.node(), Outcome::Delivered { life: b.life() }));
}

#[test]
fn a_node_is_used_outside_tokio() {
    let runtime = runtime();
    let (a, b) = runtime.block_on(pair(&authority(), echo()));
    for to in [a.node(), b.node()] {
        assert_eq!(block_on(a.request(to, ECHO, "x", TIMEOUT)).expect("answered").body, "x");
        block_on(a.open_stream(to, ECHO, TIMEOUT)).expect("opened");
    }
    block_on(a.open_bulk(b.node(), ECHO, TIMEOUT)).expect("opened");
    block_on(a.link(b.node())).map(drop).expect("a link");
    assert!(block_on(a.health()).is_ready());
    assert_eq!(block_on(a.view_changes().next()).expect("a change").joined.len(), 2);
    let report = block_on(a.shutdown(TIMEOUT));
    assert!(report.is_clean(), "{report}");
    assert!(block_on(a.health()).leaving);
}

#[test]
fn a_node_is_started_outside_tokio() {
    let (a, b) = block_on(pair_without_timers(&authority()));
    assert_eq!(block_on(b.request(a.node(), ECHO, "x", TIMEOUT)).expect("answered").body, "x");
}

async fn pair_without_timers(authority: &Authority) -> (Cluster, Cluster) {
    let a = Cluster::local("a", authority).router(echo()).start().await.expect("it starts");
    let b = Cluster::local("b", authority).start().await.expect("it starts");
    b.join([a.local_addr()]).await.expect("joined");
    (a, b)
}

#[test]
fn a_node_hears_itself_after_the_runtime_that_started_it_has_ended() {
    let first = runtime();
    let a = first.block_on(Cluster::local("a", &authority()).router(echo()).start()).expect("it starts");
    let to_itself = async || a.send(a.node(), Message::new(ECHO, "x")).await.expect("queued").await;
    let delivered = Outcome::Delivered { life: a.life() };
    assert_eq!(first.block_on(to_itself()), delivered);
    drop(first);
    assert_eq!(runtime().block_on(to_itself()), delivered);
}

/// Counts how often it is encoded.
#[derive(Default, Deserialize)]
struct Counted {
    #[serde(skip)]
    times: AtomicUsize,
}

impl Serialize for Counted {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.times.fetch_add(1, Ordering::SeqCst);
        to.serialize_unit()
    }
}

impl TypedRequest for Counted {
    const CHANNEL: Channel = Channel(2);
    type Reply = ();
}

impl TypedMessage for Counted {
    const CHANNEL: Channel = Channel(2);
}

/// No handler returns before every caller has been polled.
#[tokio::test]
async fn callers_that_wait_hold_no_copy_of_their_value() {
    let gate = Arc::new(Semaphore::new(0));
    let wait = {
        let gate = Arc::clone(&gate);
        move |_, _: Counted| {
            let gate = Arc::clone(&gate);
            async move { gate.acquire().await.map_or(Ok(()), |_open| Ok(())) }
        }
    };
    let router = Router::builder().answer(wait.clone()).on(wait).build().expect("one handler each");
    let authority = authority();
    let a = Cluster::local("a", &authority).configure(|config| {
        config.peers.requests_max = 64;
        config.peers.queue_len_max = 100;
    });
    let a = a.start().await.expect("it starts");
    let b = beside(&a, &authority, router).await;
    let (asked, told) = (Arc::new(Counted::default()), Arc::new(Counted::default()));
    let (mut callers, begun) = (JoinSet::new(), Arc::new(Semaphore::new(0)));
    for _ in 0..1_000 {
        let (a, to, begun) = (a.clone(), b.node().clone(), Arc::clone(&begun));
        let (asked, told) = (Arc::clone(&asked), Arc::clone(&told));
        callers.spawn(async move {
            begun.add_permits(1);
            let (reply, ticket) = tokio::join!(a.ask(&to, &*asked, TIMEOUT), a.tell(&to, &*told));
            reply.is_ok() && matches!(ticket.expect("queued").await, Outcome::Delivered { .. })
        });
    }
    begun.acquire_many(1_000).await.expect("open").forget();
    assert_eq!(asked.times.load(Ordering::SeqCst), a.config().peers.requests_max);
    let peers = &a.config().peers;
    assert!(told.times.load(Ordering::SeqCst) <= peers.queue_len_max + peers.in_flight_len_max + 1);
    gate.close();
    assert!(callers.join_all().await.into_iter().all(|ended_well| ended_well));
}

#[derive(Serialize, Deserialize)]
struct Other(u8);

impl TypedRequest for Other {
    const CHANNEL: Channel = Channel(2);
    type Reply = ();
}

impl TypedMessage for Other {
    const CHANNEL: Channel = Channel(2);
}

#[tokio::test]
async fn a_type_mismatch_is_told_from_a_handlers_try_later() {
    let later = |_, _: Counted| async { Err(HandlerError::rejected("try later")) };
    let (a, b) = pair(&authority(), Router::builder().answer(later).on(later).build().expect("one each")).await;
    let of_request = |asked: Result<(), MessageError>| match asked {
        Err(MessageError::Peer(PeerError::Refused { code, .. })) => code,
        other => panic!("{other:?}"),
    };
    let of_message = |outcome| match outcome {
        Outcome::NotSent(NotSent::Refused(code)) => code,
        other => panic!("{other}"),
    };
    for from in [&a, &b] {
        let codes = [
            of_request(from.ask(b.node(), &Counted::default(), TIMEOUT).await),
            of_message(from.tell(b.node(), &Counted::default()).await.expect("queued").await),
            of_request(from.ask(b.node(), &Other(1), TIMEOUT).await),
            of_message(from.tell(b.node(), &Other(1)).await.expect("queued").await),
        ];
        // The number on the wire.
        let mismatch = CloseCode(18);
        assert_eq!(codes, [CloseCode::REFUSED, CloseCode::REFUSED, mismatch, mismatch]);
    }
}
