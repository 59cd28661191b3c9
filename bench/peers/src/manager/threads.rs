//! One sender on two threads: handlers that compute, beside tonic, and a burst of messages with a key each.

use std::sync::Arc;

use bytes::Bytes;
use cluster_manager::{Channel, Cluster, Message, OrderKey, Outcome, message_fn, request_fn};
use tokio::task::JoinSet;

use super::{TIMEOUT, authority, meet};
use crate::links::measure::alternate_for;
use crate::links::{Ask, Flavour, HEAD, block, grpc, row};

const WORK: Channel = Channel(2);

const ROUNDS: usize = 3;
const REQUESTS: usize = 1_280;
const MESSAGES: usize = 100_000;

pub(super) fn compare() {
    println!("| ours / other | {HEAD}");
    let flavour = Flavour::MultiThread;
    let runtime = flavour.runtime();
    let authority = authority();
    let [a, b] = ["a", "b"].map(|name| runtime.block_on(Cluster::local(name, &authority).start()).expect("it starts"));
    runtime.block_on(meet(&a, &b));
    b.router().on_request(WORK, request_fn(|_, body| async { Ok(grpc::compute(body)) })).expect("one handler");
    b.router().on_message(WORK, message_fn(|_, _| async { Ok(()) })).expect("one handler");
    cluster_grpc::serve(&b, cluster_grpc::Services::new().with(grpc::EchoService)).expect("nobody does yet");

    let (channel, _server) = runtime.block_on(grpc::over_tls());
    let tonic = grpc::by(channel, grpc::COMPUTE).0;
    let over_links = grpc::by(cluster_grpc::channel(&a, b.node()), grpc::COMPUTE).0;
    let run = |ask: &Ask| runtime.block_on(block(ask, REQUESTS, 64));
    for (what, ours) in [("requests", ask(&a, &b)), ("gRPC calls", over_links)] {
        let pair = alternate_for(ROUNDS, REQUESTS, || run(&ours), || run(&tonic));
        row(&format!("{what} that compute for 1 ms / tonic over TLS"), flavour.name(), 64, &pair);
    }

    let run = |has_keys| runtime.block_on(burst(&a, &b, has_keys));
    let pair = alternate_for(ROUNDS, MESSAGES, || run(true), || run(false));
    row("messages of 1,000 B with a key each / without", flavour.name(), MESSAGES, &pair);
}

fn ask(from: &Cluster, to: &Cluster) -> Ask {
    let peer = from.peer(to.node()).expect("a member");
    Arc::new(move |body| {
        let peer = peer.clone();
        Box::pin(async move { peer.request(WORK, body, TIMEOUT).await.expect("answered").body })
    })
}

/// Each message has a task, as actors would.
async fn burst(from: &Cluster, to: &Cluster, has_keys: bool) {
    let mut senders = JoinSet::new();
    for number in 0..MESSAGES {
        let from = from.clone();
        let to = to.node().clone();
        let mut message = Message::new(WORK, Bytes::from_static(&[7; 1_000]));
        message.order_key = has_keys.then(|| OrderKey::of(number));
        senders.spawn(async move { from.send(&to, message).await.expect("queued").await });
    }
    assert!(senders.join_all().await.iter().all(|outcome| matches!(outcome, Outcome::Delivered { .. })));
}
