//! Handlers that compute or block use the threads of their runtime.

use std::sync::{Arc, Condvar, Mutex};

use bytes::Bytes;
use cluster_manager::{Cluster, HandlerError, Message, OrderKey, Outcome, Request, message_fn, request_fn};
use futures_util::future::join_all;

use super::rig::{Count, ECHO, MS, S, WORK};

const HANDLERS: usize = 4;

/// A barrier with a timeout.
#[derive(Debug, Default)]
struct Meeting {
    arrived: Mutex<usize>,
    changed: Condvar,
}

impl Meeting {
    /// Blocks the thread until all handlers do.
    fn attend(&self) -> Result<(), HandlerError> {
        let mut arrived = self.arrived.lock().unwrap();
        *arrived += 1;
        self.changed.notify_all();
        let (_arrived, wait) = self.changed.wait_timeout_while(arrived, 5 * S, |it| *it < HANDLERS).unwrap();
        if wait.timed_out() { Err(HandlerError::failed("the others have not begun")) } else { Ok(()) }
    }
}

async fn pair() -> [Cluster; 2] {
    let authority = Cluster::local_authority("test").unwrap();
    let a = Cluster::local("a", &authority).start().await.unwrap();
    let b = Cluster::local("b", &authority).start().await.unwrap();
    a.join([b.local_addr()]).await.unwrap();
    [a, b]
}

async fn meet(call: impl AsyncFn(&Cluster, &Cluster, OrderKey)) {
    let [a, b] = pair().await;
    for to in [&b, &a] {
        let of_requests = Arc::new(Meeting::default());
        let of_messages = Arc::clone(&of_requests);
        let answer = request_fn(move |_, _| std::future::ready(of_requests.attend().map(|()| Bytes::new())));
        to.router().on_request(WORK, answer).unwrap();
        to.router().on_message(WORK, message_fn(move |_, _| std::future::ready(of_messages.attend()))).unwrap();
        to.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
        // From the third on, requests share a stream.
        for _ in 0..3 {
            a.request(to.node(), ECHO, "", 30 * S).await.unwrap();
        }
        join_all((0..HANDLERS).map(|key| call(&a, to, OrderKey::of(key)))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn one_senders_requests_are_handled_on_several_threads() {
    meet(async |from, to, _| drop(from.request(to.node(), WORK, "", 30 * S).await.unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn one_senders_keys_are_handled_on_several_threads() {
    meet(async |from, to, key| {
        from.call(to.node(), Request::new(WORK, "", 30 * S).with_order_key(key)).await.unwrap();
    })
    .await;
    meet(async |from, to, key| {
        let ticket = from.send(to.node(), Message::new(WORK, "").with_order_key(key)).await.unwrap();
        assert_eq!(tokio::time::timeout(30 * S, ticket).await, Ok(Outcome::Delivered { life: to.life() }));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_overtakes_a_burst_that_computes_on_another_channel() {
    let [a, b] = pair().await;
    let begun = Count::default();
    let counted = begun.clone();
    let compute = request_fn(move |_, body| {
        counted.add();
        let began = tokio::time::Instant::now();
        while began.elapsed() < 10 * MS {}
        async { Ok(body) }
    });
    b.router().on_request(WORK, compute).unwrap();
    b.router().on_request(ECHO, request_fn(|_, body| async { Ok(body) })).unwrap();
    a.request(b.node(), ECHO, "", 60 * S).await.unwrap();
    let mut burst = Vec::from_iter((0..1_000).map(|_| Box::pin(a.request(b.node(), WORK, "", 60 * S))));
    assert!(burst.iter_mut().all(|request| futures_util::FutureExt::now_or_never(request).is_none()));
    a.request(b.node(), ECHO, "", 60 * S).await.unwrap();
    assert!(begun.get() < 900, "it waited for {} handlers", begun.get());
}
