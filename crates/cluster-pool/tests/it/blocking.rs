//! A handler that blocks for something that other handlers hold does not stop them.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cluster_pool::peer::OrderKey;
use cluster_pool::{HandlerError, Message, Outcome, Own, Received, Request, Router, message_fn, request_fn};
use cluster_types::Life;
use futures_util::future::join_all;
use tokio::task::{JoinSet, block_in_place};

use crate::node::TIMEOUT;
use crate::speakers::{ECHO, WORDS, outcome, pair};

/// Ten connections, for which a caller blocks, as with r2d2.
#[derive(Debug)]
struct Connections {
    free: Mutex<usize>,
    returned: Condvar,
}

impl Connections {
    /// An empty query needs no connection.
    async fn query(self: Arc<Self>, query: Bytes) -> Result<(), HandlerError> {
        if query.is_empty() {
            return Ok(());
        }
        block_in_place(|| {
            let free = self.free.lock().unwrap();
            let (mut free, wait) = self.returned.wait_timeout_while(free, TIMEOUT / 3, |free| *free == 0).unwrap();
            if wait.timed_out() {
                return Err(HandlerError::failed("no connection came free"));
            }
            *free -= 1;
            Ok(())
        })?;
        // The database's time.
        tokio::time::sleep(Duration::from_millis(2)).await;
        *self.free.lock().unwrap() += 1;
        self.returned.notify_one();
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum Call {
    Request,
    KeyedRequest,
    KeyedMessage,
    OwnRequest,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_after_a_calm_does_not_stall_on_a_blocking_pool() {
    for kind in [Call::Request, Call::KeyedRequest, Call::KeyedMessage, Call::OwnRequest] {
        let connections = Arc::new(Connections { free: Mutex::new(10), returned: Condvar::new() });
        let of_messages = Arc::clone(&connections);
        let take = message_fn(move |_, message: Received| Arc::clone(&of_messages).query(message.body));
        let answer = request_fn(move |_, body| {
            let query = Arc::clone(&connections).query(body);
            async move { query.await.map(|()| Bytes::new()) }
        });
        let router = Router::builder().on_request(ECHO, answer).on_message(WORDS, take).build().unwrap();
        let (own, handling) = Own::new(&router, "b".parse().unwrap(), Life::new(0, 1));
        let _handling = JoinSet::from_iter([handling]);
        let (mut a, b) = pair(router);
        let peer = a.peer(&b);
        let call = async |key: u32, query: &'static str| {
            let request = Request::new(ECHO, query, TIMEOUT);
            let key = OrderKey::of(key);
            match kind {
                Call::Request => peer.call(request).await.is_ok(),
                Call::KeyedRequest => peer.call(request.with_order_key(key)).await.is_ok(),
                Call::OwnRequest => own.call(request).await.is_ok(),
                Call::KeyedMessage => {
                    let ticket = peer.send(Message::new(WORDS, query).with_order_key(key)).await.unwrap();
                    matches!(outcome(ticket).await, Outcome::Delivered { .. })
                }
            }
        };
        for burst in 0..3 {
            // Quick handlers lose their tasks.
            for _ in 0..25 {
                assert!(join_all((0..40).map(|key| call(key, ""))).await.into_iter().all(|is_ok| is_ok));
            }
            let results = join_all((0..99).map(|key| call(key, "select"))).await;
            assert_eq!(results.into_iter().filter(|is_ok| !is_ok).count(), 0, "{kind:?}, burst {burst}");
        }
    }
}
