//! Peers without membership, in virtual time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_pool::peer::{OrderKey, PeerError};
use cluster_pool::{
    CallError, Channel, Fate, HandlerError, Message, Outcome, PeerConfig, PoolConfig, Reply, Router, TypedMessage,
    TypedRequest, message_fn, request_fn,
};
use cluster_testkit::links::TestNode;
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const S: Duration = Duration::from_secs(1);
const WORK: Channel = Channel(1);

fn pair(router: Router) -> (TestCluster, TestNode, TestNode) {
    let mut cluster = TestCluster::new(Wire::simulated(1, LinkModel::lan()));
    let a = cluster.node("a", Router::new(), PoolConfig::new());
    let b = cluster.node("b", router, PoolConfig::new());
    (cluster, a, b)
}

#[tokio::test(start_paused = true)]
async fn a_lone_peer_finds_its_node_within_one_cool_down_after_any_outage() {
    let router = || Router::builder().on_message(WORK, message_fn(|_, _| async { Ok(()) })).build().unwrap();
    for seconds_down in [300, 75, 320, 1_800] {
        let (cluster, a, b) = pair(router());
        let peer = a.peer(&b, PeerConfig::standalone());
        let send_and_wait = async || {
            drop(peer.send(Message::new(WORK, "")).await.unwrap());
            sleep(S).await;
        };
        send_and_wait().await;
        let killed = b.kill(&cluster);
        for _ in 0..seconds_down {
            send_and_wait().await;
        }
        let b = cluster.restart(killed, router());
        // The cool-down, and a dial that was about to fail.
        for _ in 0..30 + 5 {
            send_and_wait().await;
        }
        assert!(b.messages() >= 35, "{} messages arrived after an outage of {seconds_down} s", b.messages());
    }
}

#[tokio::test(start_paused = true)]
async fn callers_learn_at_once_of_a_pool_that_closes_with_no_time_left() {
    for timeout in [Duration::ZERO, Duration::from_nanos(1), 2 * S] {
        let never = request_fn(|_, _| std::future::pending());
        let (_cluster, a, b) = pair(Router::builder().on_request(WORK, never).build().unwrap());
        let peer = a.peer(&b, PeerConfig::new());
        let began = Instant::now();
        let (reply, is_clean) = tokio::join!(peer.request(WORK, "", 60 * S), async {
            sleep(S).await;
            b.pool.close(timeout).await
        });
        assert_eq!((reply.unwrap_err().fate(), is_clean), (Fate::MaybeDelivered, false));
        assert!(began.elapsed() <= S + timeout + S / 4, "{:?} with {timeout:?}", began.elapsed());
    }
}

/// Appends a letter to a text after some seconds. As a request, it returns the text.
#[derive(Serialize, Deserialize)]
struct Append {
    letter: char,
    seconds: u32,
    has_key: bool,
}

impl TypedMessage for Append {
    const CHANNEL: Channel = WORK;

    fn order_key(&self) -> Option<OrderKey> {
        self.has_key.then(|| OrderKey::of("text"))
    }
}

impl TypedRequest for Append {
    const CHANNEL: Channel = WORK;
    type Reply = String;

    fn order_key(&self) -> Option<OrderKey> {
        TypedMessage::order_key(self)
    }
}

fn appending() -> Router {
    let append = async |text: Arc<Mutex<String>>, Append { letter, seconds, .. }| {
        if !letter.is_alphabetic() {
            return Err(HandlerError::rejected("not a letter"));
        }
        sleep(seconds * S).await;
        let mut text = text.lock().unwrap();
        text.push(letter);
        Ok(text.clone())
    };
    let text = Arc::default();
    let same = Arc::clone(&text);
    Router::builder()
        .answer(move |_, request| append(Arc::clone(&text), request))
        .on(move |_, message| futures_util::TryFutureExt::map_ok(append(Arc::clone(&same), message), drop))
        .build()
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_typed_request_overtakes_a_typed_message_unless_they_share_a_key() {
    for (has_key, text) in [(false, "b"), (true, "ab")] {
        let (_cluster, a, b) = pair(appending());
        let peer = a.peer(&b, PeerConfig::new());
        let ticket = peer.tell(&Append { letter: 'a', seconds: 1, has_key }).await.unwrap();
        assert_eq!(peer.ask(&Append { letter: 'b', seconds: 0, has_key }, 5 * S).await.unwrap(), text);
        assert_eq!(ticket.await, Outcome::Delivered { life: b.pool.life() });
    }
}

#[tokio::test(start_paused = true)]
async fn a_typed_call_that_is_rejected_was_not_sent() {
    let (_cluster, a, b) = pair(appending());
    let peer = a.peer(&b, PeerConfig::new());
    let digit = Append { letter: '1', seconds: 0, has_key: false };
    let by_handler = peer.ask(&digit, S).await.unwrap_err();
    assert!(matches!(by_handler, CallError::Peer(PeerError::Refused { .. })), "{by_handler}");
    peer.close();
    let by_queue = peer.tell(&digit).await.unwrap_err();
    assert!(matches!(by_queue, CallError::NotQueued(_)), "{by_queue}");
    assert_eq!([by_handler.fate(), by_queue.fate()], [Fate::NotSent; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_constructed_reply_equals_the_real_one() {
    let (_cluster, a, b) = pair(appending());
    let request = cluster_pool::Request::of(&Append { letter: 'a', seconds: 0, has_key: false }, S).unwrap();
    let real = a.peer(&b, PeerConfig::new()).call(request).await.unwrap();
    assert_eq!(Reply::of::<Append>(b.pool.life(), &"a".to_owned()).unwrap(), real);
}
