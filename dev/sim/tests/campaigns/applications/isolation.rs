//! A light flow with a key and a channel of its own, beside an application and drawn heavy flows.
//!
//! Its handlers must end within [`BOUND`] of each call. All keys between two nodes share a stream, so the bound grows by
//! the time that the path needs for the keyed bytes ahead, and for nothing else.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use cluster_manager::{Channel, Message, OrderKey, Priority, Request, message_fn, request_fn};
use cluster_testkit::SimNode;
use cluster_testkit::net::{Bandwidth, LinkModel};
use futures_util::future::join_all;
use tokio::time::{sleep, sleep_until, timeout};

use super::ledger::Ledger;
use super::model::{Crowd, Heavy, KEYED_BURST, SECOND, SMALL_LEN, UPLOADS};

pub(super) const ISOLATION: &str = "a light flow keeps its latency";

const BOUND: Duration = Duration::from_millis(200);
const BYTES_PER_SECOND: u64 = 10_000_000;

/// When the flows run.
const SPAN: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(6);
pub(super) const END: Duration = Duration::from_secs(8);

const LIGHT: Channel = Channel(200);
const SLOW: Channel = Channel(201);
const FETCH: Channel = Channel(202);

/// It loses only what overflows a buffer of 10 ms.
pub(super) const fn path() -> LinkModel {
    let bandwidth = Bandwidth { bytes_per_s: BYTES_PER_SECOND, queue_bytes: BYTES_PER_SECOND / 100 };
    LinkModel { bandwidth: Some(bandwidth), ..LinkModel::lan() }
}

pub(super) fn start(node: &SimNode, crowd: &Crowd) {
    serve(node);
    for &(from, heavy) in &crowd.heavy {
        if from == node.index() {
            node.spawn(press(node.clone(), crowd.target, heavy));
        }
    }
    if node.index() == 0 {
        for at in (0..).map(|n| SPAN.start + n * SECOND / 10).take_while(|at| SPAN.contains(at)) {
            node.spawn(probe(node.clone(), crowd.clone(), at));
        }
    }
}

fn serve(node: &SimNode) {
    let router = node.cluster().router();
    let ledger = node.shared::<Ledger>();
    let tell_the_time = request_fn(move |_, body| {
        let ledger = Arc::clone(&ledger);
        async move {
            sleep(SECOND / 100).await;
            Ok([&ledger.now().as_secs_f64().to_be_bytes(), &body[..]].concat().into())
        }
    });
    let take = message_fn(|_, _| async {
        sleep(SECOND / 200).await;
        Ok(())
    });
    let store = request_fn(|_, _| async {
        sleep(SECOND / 2).await;
        Ok(Bytes::new())
    });
    let fetch = request_fn(|_, mut len| async move { Ok(vec![0; len.get_u32() as usize].into()) });
    router.on_request(LIGHT, tell_the_time).unwrap();
    router.on_message(SLOW, take).unwrap();
    router.on_request_limited(SLOW, store, 2).unwrap();
    router.on_request(FETCH, fetch).unwrap();
}

async fn press(node: SimNode, target: usize, heavy: Heavy) {
    let ledger = node.shared::<Ledger>();
    sleep_until(ledger.instant(SPAN.start + SECOND / 2)).await;
    let cluster = node.cluster();
    let to = &node.names()[target];
    let body = Bytes::from(vec![0; SMALL_LEN]);
    let small = || Message::new(SLOW, body.clone());
    match heavy {
        Heavy::Backlog { is_urgent } => {
            let priority = if is_urgent { Priority::High } else { Priority::Low };
            while ledger.now() < SPAN.end {
                drop(cluster.send(to, small().with_priority(priority).with_time_to_live(2 * SECOND)).await.unwrap());
            }
        }
        Heavy::Keys { count } => {
            for key in (0..count).cycle().take(KEYED_BURST) {
                drop(cluster.send(to, small().with_order_key(OrderKey::of(key))).await.unwrap());
            }
        }
        Heavy::Uploads { len } => {
            for reply in join_all((0..UPLOADS).map(|_| cluster.request(to, SLOW, vec![0; len], 60 * SECOND))).await {
                reply.unwrap();
            }
        }
        Heavy::KeyedReplies { len } => {
            let request = Request::new(FETCH, len.to_be_bytes().to_vec(), 60 * SECOND);
            let fetch = |key| cluster.call(to, request.clone().with_order_key(OrderKey::of(("fetch", key))));
            for reply in join_all((0..5_000_000 / len).map(fetch)).await {
                reply.unwrap();
            }
        }
    }
}

async fn probe(node: SimNode, crowd: Crowd, at: Duration) {
    let ledger = node.shared::<Ledger>();
    sleep_until(ledger.instant(at)).await;
    let on_the_path = |bytes: u32| SECOND * bytes / BYTES_PER_SECOND as u32;
    let bound = BOUND + on_the_path(crowd.bytes_ahead());
    let reply_bound = bound + on_the_path(2 * crowd.keyed_reply_len());
    let request = Request::new(LIGHT, vec![0; crowd.light_len], 60 * SECOND).with_order_key(OrderKey::of("light"));
    let problem = match timeout(reply_bound, node.cluster().call(&node.names()[crowd.target], request)).await {
        Ok(Ok(mut reply)) => match Duration::from_secs_f64(reply.body.get_f64()) - at {
            took if took <= bound => return,
            took => format!("its handler ended after {took:?}"),
        },
        Ok(Err(error)) => error.to_string(),
        Err(_elapsed) => format!("no reply within {reply_bound:?}"),
    };
    ledger.violate(ISOLATION, &format!("{problem}, in {crowd:?}"));
}
