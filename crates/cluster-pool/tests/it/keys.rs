//! The slow or abandoned items of one order key delay no other key, and each key keeps its order.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::{OrderKey, OwnedPeer, PeerError};
use cluster_pool::{
    Channel, Message, Outcome, Own, Peer, PeerConfig, PoolConfig, Received, Reply, Request, Router, Ticket, message_fn,
    request_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use cluster_types::Life;
use futures_util::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

const ECHO: Channel = Channel(1);
/// Its handlers wait until the rig releases them.
const WAIT: Channel = Channel(2);

/// What the handlers of `WAIT` have begun: for each key, the numbers in the bodies.
type Begun = Arc<Mutex<BTreeMap<u8, Vec<u32>>>>;

#[derive(Clone)]
enum Sender {
    Member(Peer),
    Itself(Own),
}

impl Sender {
    async fn send(&self, message: Message) -> Ticket {
        match self {
            Self::Member(peer) => peer.send(message).await.unwrap(),
            Self::Itself(own) => own.send(message).await.unwrap(),
        }
    }

    async fn call(&self, request: Request) -> Result<Reply, PeerError> {
        match self {
            Self::Member(peer) => peer.call(request).await,
            Self::Itself(own) => own.call(request).await,
        }
    }
}

struct Rig {
    _cluster: TestCluster,
    nodes: [TestNode; 2],
    peer: OwnedPeer,
    sender: Sender,
    begun: Begun,
    released: CancellationToken,
    _tasks: JoinSet<()>,
}

fn body(key: u8, number: u32, len: usize) -> Vec<u8> {
    let mut body = [&[key][..], &number.to_le_bytes()].concat();
    body.resize(len.max(body.len()), 0);
    body
}

fn request(channel: Channel, key: u8, number: u32, timeout: Duration) -> Request {
    Request::new(channel, body(key, number, 0), timeout).with_order_key(OrderKey::of(key))
}

impl Rig {
    fn new(is_to_itself: bool, config: PeerConfig) -> Self {
        let (begun, released) = (Begun::default(), CancellationToken::new());
        let (log, release) = (Arc::clone(&begun), released.clone());
        let wait = move |body: Bytes| {
            let number = u32::from_le_bytes(body[1..5].try_into().unwrap());
            log.lock().unwrap().entry(body[0]).or_default().push(number);
            release.clone().cancelled_owned()
        };
        let of_requests = wait.clone();
        let router = Router::builder()
            .on_request(ECHO, request_fn(|_, body| async { Ok(body) }))
            .on_request(
                WAIT,
                request_fn(move |_, body| futures_util::FutureExt::map(of_requests(body), |()| Ok(Bytes::new()))),
            )
            .on_message(WAIT, message_fn(move |_, it: Received| futures_util::FutureExt::map(wait(it.body), Ok)))
            .build()
            .unwrap();
        let (own, handling) = Own::new(&router, "server".parse().unwrap(), Life::new(0, 1));
        let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
        let server = cluster.node("server", router, PoolConfig::default());
        let caller = cluster.node("caller", Router::new(), PoolConfig::default());
        let peer = caller.peer(&server, config);
        let sender = if is_to_itself { Sender::Itself(own) } else { Sender::Member(Peer::clone(&peer)) };
        let _tasks = JoinSet::from_iter([handling]);
        Self { _cluster: cluster, nodes: [caller, server], peer, sender, begun, released, _tasks }
    }

    /// Sends `count` messages with each of the first `keys` keys. Each task ends when its messages are delivered.
    fn backlog(&self, keys: u8, count: u32, len: usize) -> JoinSet<()> {
        let of_key = |key| {
            let sender = self.sender.clone();
            async move {
                let mut tickets = Vec::new();
                for number in 0..count {
                    let message = Message::new(WAIT, body(key, number, len)).with_order_key(OrderKey::of(key));
                    tickets.push(sender.send(message).await);
                }
                assert!(join_all(tickets).await.iter().all(|it| matches!(it, Outcome::Delivered { .. })));
            }
        };
        (0..keys).map(of_key).collect()
    }

    fn break_link(&self) {
        let [caller, server] = &self.nodes;
        caller.pool.lease(server.name()).expect("they have a link").close(CloseCode::RECONNECT);
    }

    fn begun(&self, key: u8) -> Vec<u32> {
        self.begun.lock().unwrap().get(&key).cloned().unwrap_or_default()
    }

    async fn assert_free(&self, key: u8) {
        let began = Instant::now();
        self.sender.call(request(ECHO, key, 0, S)).await.unwrap();
        assert!(began.elapsed() < 20 * MS, "{:?}", began.elapsed());
    }
}

/// Each backlog is above the 36 MiB of the window and the queue. Items just above 4 KiB take most of the receiver's
/// memory for their size.
async fn an_idle_key_passes(is_to_itself: bool, (keys, count, len): (u8, u32, usize), breaks_link: bool) {
    let rig = Rig::new(is_to_itself, PeerConfig::default());
    let backlog = rig.backlog(keys, count, len);
    sleep(3 * S).await;
    if breaks_link {
        rig.break_link();
        sleep(3 * S).await;
    }
    rig.assert_free(200).await;
    assert!(rig.peer.metrics().queue_bytes <= 4 << 20);
    // Each but the first finds its key busy when it is sent.
    let replies = join_all((0..5).map(|number| rig.sender.call(request(ECHO, 201, number, S)))).await;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    rig.released.cancel();
    timeout(30 * S, backlog.join_all()).await.unwrap();
    (0..keys).for_each(|key| assert_eq!(rig.begun(key), Vec::from_iter(0..count), "{key}"));
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_idle_key_passes_the_backlog_of_slow_keys() {
    for backlog in [(10, 70, 60_000), (18, 2_500, 1_000), (30, 300, 4_100), (10, 1, 3_900_000), (40, 1, 1 << 20)] {
        an_idle_key_passes(false, backlog, false).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_key_passes_the_backlog_of_a_node_to_itself() {
    an_idle_key_passes(true, (9, 70, 60_000), false).await;
}

/// An item that passes must not make the receiver take a repeated one for a duplicate.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn slow_keys_lose_nothing_when_others_pass_them_after_a_broken_link() {
    an_idle_key_passes(false, (18, 2_500, 1_000), true).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn an_item_above_the_whole_window_is_not_starved_by_idle_keys() {
    let rig = Rig::new(false, PeerConfig::default());
    let large = Request::new(ECHO, vec![0; 33 << 20], 30 * S).with_order_key(OrderKey::of("large"));
    let small = async |key| {
        loop {
            rig.sender.call(request(ECHO, key, 0, 30 * S)).await.unwrap();
        }
    };
    tokio::select! {
        biased;
        _ = join_all((0..8).map(small)) => unreachable!(),
        reply = rig.sender.call(large) => assert_eq!(reply.unwrap().body.len(), 33 << 20),
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_request_holds_its_key_unless_it_asks_to_be_cancelled() {
    for is_to_itself in [false, true] {
        let rig = Rig::new(is_to_itself, PeerConfig::default());
        timeout(S, rig.sender.call(request(WAIT, 1, 0, 60 * S))).await.unwrap_err();
        let behind = rig.sender.call(request(ECHO, 1, 0, S)).await;
        assert!(matches!(behind, Err(PeerError::Timeout { .. })), "{behind:?}");

        timeout(S, rig.sender.call(request(WAIT, 2, 0, 60 * S).with_cancel_on_drop())).await.unwrap_err();
        rig.assert_free(2).await;
        assert_eq!(rig.begun(2), [0]);
    }
}

/// The request in the middle is dropped before it is sent, while it waits at the receiver, or around a broken link.
#[tokio::test(start_paused = true)]
async fn a_withdrawn_request_that_waits_is_never_handled_and_the_others_keep_their_order() {
    for (is_to_itself, waits, breaks_link) in
        [(false, Duration::ZERO, false), (false, S, false), (false, S, true), (true, S, false)]
    {
        let rig = Rig::new(is_to_itself, PeerConfig::default());
        let call = |number| rig.sender.call(request(WAIT, 1, number, 60 * S).with_cancel_on_drop());
        let withdrawn = async {
            let mut waiting = std::pin::pin!(call(1));
            assert!(futures_util::poll!(&mut waiting).is_pending());
            if !waits.is_zero() {
                timeout(waits, waiting).await.unwrap_err();
            }
            if breaks_link {
                rig.break_link();
            }
        };
        let release = async {
            sleep(5 * S).await;
            rig.released.cancel();
        };
        let (first, (), last, ()) = tokio::join!(biased; call(0), withdrawn, call(2), release);
        assert!(first.is_ok() && last.is_ok(), "{first:?} {last:?}");
        assert_eq!(rig.begun(1), [0, 2], "{is_to_itself} {waits:?} {breaks_link}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_began_on_an_earlier_link_is_cancelled_too() {
    for dropped_after_break in [Duration::ZERO, S] {
        let rig = Rig::new(false, PeerConfig::default());
        let mut polling = Box::pin(rig.sender.call(request(WAIT, 1, 0, 60 * S).with_cancel_on_drop()));
        timeout(S, &mut polling).await.unwrap_err();
        rig.break_link();
        timeout(dropped_after_break, polling).await.unwrap_err();
        rig.sender.call(request(ECHO, 1, 0, S)).await.unwrap();
        assert_eq!(rig.begun(1), [0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_withdrawn_half_written_is_not_sent_on_the_next_link() {
    let rig = Rig::new(false, PeerConfig::default());
    rig.sender.call(request(ECHO, 1, 0, S)).await.unwrap();
    let long = Request::new(WAIT, body(1, 1, 20 << 20), 60 * S).with_order_key(OrderKey::of(1_u8));
    timeout(MS, rig.sender.call(long.with_cancel_on_drop())).await.unwrap_err();
    rig.break_link();
    rig.sender.call(request(ECHO, 1, 2, S)).await.unwrap();
    assert_eq!(rig.begun(1), [0_u32; 0]);
}

/// Aborting a task does not stop the poll that it is in.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_next_item_of_a_key_waits_until_a_cancelled_handler_has_ended() {
    let (began, mut has_begun) = tokio::sync::mpsc::channel(1);
    let (release, released) = std::sync::mpsc::sync_channel::<()>(1);
    let released = Arc::new(Mutex::new(released));
    let blocks = request_fn(move |_, body| {
        let (began, released) = (began.clone(), Arc::clone(&released));
        async move {
            began.send(()).await.unwrap();
            tokio::task::block_in_place(|| released.lock().unwrap().recv_timeout(crate::node::TIMEOUT)).unwrap();
            Ok(body)
        }
    });
    let echo = request_fn(|_, body| async { Ok(body) });
    let router = Router::builder().on_request(ECHO, echo).on_request(WAIT, blocks).build().unwrap();
    let (own, handling) = Own::new(&router, "a".parse().unwrap(), Life::new(0, 1));
    let _handling = JoinSet::from_iter([handling]);
    let (mut a, b) = crate::speakers::pair(router);
    let peer = a.peer(&b);
    for sender in [Sender::Member(Peer::clone(&peer)), Sender::Itself(own)] {
        tokio::select! {
            biased;
            ended = sender.call(request(WAIT, 1, 0, 60 * S).with_cancel_on_drop()) => panic!("{ended:?}"),
            _ = has_begun.recv() => {}
        }
        let next = |timeout| sender.call(request(ECHO, 1, 0, timeout));
        assert!(matches!(next(200 * MS).await, Err(PeerError::Timeout { .. })));
        release.send(()).unwrap();
        next(crate::node::TIMEOUT).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_one_key_does_not_wait_ahead_of_other_keys_in_a_tower_service() {
    let mut config = PeerConfig::default();
    config.requests_max = 8;
    let rig = Rig::new(false, config);
    let slow = request_fn(|_, body| async {
        sleep(S).await;
        Ok(body)
    });
    rig.nodes[1].router.on_request(Channel(3), slow).unwrap();
    let backlog =
        JoinSet::from_iter((0..40).map(|number| rig.peer.service().oneshot(request(Channel(3), 1, number, 60 * S))));
    sleep(S / 10).await;
    // It waits for the permits of two answers, as it would without tower.
    timeout(3 * S, rig.peer.service().oneshot(request(ECHO, 2, 0, 60 * S))).await.unwrap().unwrap();
    assert!(backlog.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn one_key_may_have_4_mib_unanswered() {
    let rig = Rig::new(false, PeerConfig::default());
    let message = |weight: usize| Message::new(WAIT, body(0, 0, weight - 1_024)).with_order_key(OrderKey::of(0_u8));
    let _first = rig.peer.try_send(message((4 << 20) - 2_000)).unwrap();
    sleep(S).await;
    assert_eq!([2_001, 2_000].map(|weight| rig.peer.try_send(message(weight)).is_ok()), [false, true]);
}

/// Every eighth is slow, so the key's 4 MiB fill up, and the later ones wait for room.
#[tokio::test(start_paused = true)]
async fn items_to_the_node_itself_that_wait_for_room_keep_their_order() {
    for (is_request, key) in [(true, Some(OrderKey::of("ann"))), (false, Some(OrderKey::of("ann"))), (false, None)] {
        let handled = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&handled);
        let note = move |body: Bytes| {
            let number = u32::from_le_bytes(body[1..5].try_into().unwrap());
            log.lock().unwrap().push(number);
            async move {
                if number % 8 == 0 {
                    sleep(16 * MS).await;
                }
                Ok(())
            }
        };
        let of_requests = note.clone();
        let answer =
            request_fn(move |_, body| futures_util::TryFutureExt::map_ok(of_requests(body), |()| Bytes::new()));
        let take = message_fn(move |_, it: Received| note(it.body));
        let router = Router::builder().on_request(WAIT, answer).on_message(WAIT, take).build().unwrap();
        let (own, handling) = Own::new(&router, "a".parse().unwrap(), Life::new(0, 1));
        let _handling = JoinSet::from_iter([handling]);
        let send = async |number| {
            let body = body(0, number, if number % 50 == 0 { 500_000 } else { 100 });
            if is_request {
                own.call(Request::new(WAIT, body, 600 * S).with_order_key(key.unwrap())).await.unwrap();
            } else {
                let mut message = Message::new(WAIT, body);
                message.order_key = key;
                own.send(message).await.unwrap().await;
            }
        };
        join_all((0..5_000).map(send)).await;
        let handled = handled.lock().unwrap();
        let swapped = handled.array_windows().find(|[earlier, later]| earlier > later);
        assert_eq!((handled.len(), swapped), (5_000, None), "{is_request} {key:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_that_wait_for_room_in_a_stuck_key_of_the_node_itself_are_refused_together() {
    let rig = Rig::new(true, PeerConfig::default());
    let Sender::Itself(own) = &rig.sender else { unreachable!() };
    let send = |number| own.send(Message::new(WAIT, body(0, number, 3 << 20)).with_order_key(OrderKey::of(0_u8)));
    let results = timeout(12 * S, join_all((0..5).map(send))).await.unwrap();
    assert_eq!(Vec::from_iter(results.iter().map(Result::is_ok)), [true, false, false, false, false]);
    rig.released.cancel();
    assert!(matches!(send(5).await.unwrap().await, Outcome::Delivered { .. }));
}
