//! One request to many members, and seeds and metadata as borrowed texts.

use std::collections::BTreeMap;
use std::future::pending;

use cluster_manager::{Channel, Cluster, Context, Encoding, HandlerError, TypedRequest};
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::handle::TIMEOUT;
use crate::keys::member;

#[derive(Serialize, Deserialize)]
struct Who;

impl TypedRequest for Who {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = serde_json::Value;
}

async fn four() -> Vec<Cluster> {
    let authority = Cluster::local_authority("test").expect("an authority");
    let mut nodes = Vec::new();
    for name in ["a", "b", "c", "d"] {
        nodes.push(member(name, &authority, nodes.first()).await);
    }
    assert!(nodes[0].wait_for(4).await);
    nodes
}

#[tokio::test]
async fn each_member_that_matches_yields_its_reply_or_its_error() {
    let nodes = four().await;
    for node in &nodes {
        let name = node.node().to_string();
        let answer = move |_: Context, _: Who| {
            std::future::ready(if name == "c" { Err(HandlerError::rejected("busy")) } else { Ok(name.clone().into()) })
        };
        node.router().answer(answer).expect("a free channel");
    }
    let replies: BTreeMap<_, _> =
        nodes[0].ask_where(|member| member.node.as_str() != "d", &Who, TIMEOUT).collect().await;
    assert_eq!(Vec::from_iter(replies.keys().map(|node| node.as_str())), ["a", "b", "c"]);
    assert!(["a", "b"].iter().all(|name| replies[*name].as_ref().is_ok_and(|reply| reply == name)));
    assert!(replies["c"].as_ref().is_err_and(|error| error.to_string().contains("busy")));
    assert!(nodes[0].ask_where(|_| false, &Who, TIMEOUT).next().await.is_none());
}

#[tokio::test]
async fn only_so_many_are_asked_at_once_and_dropping_the_stream_cancels_them() {
    let nodes = four().await;
    let (began, mut handlers) = mpsc::channel(4);
    for node in &nodes {
        let (began, name) = (began.clone(), node.node().to_string());
        let answer = move |context: Context, _: Who| {
            let is_quick = name == "b";
            began.try_send((name.clone(), context.cancellation())).expect("room");
            async move { if is_quick { Ok(0.into()) } else { pending().await } }
        };
        node.router().answer(answer).expect("a free channel");
    }
    // Longer than the test waits: a timeout must not pass for a cancellation.
    let mut replies = nodes[0].ask_where_limited(2, |_| true, &Who, 10 * TIMEOUT);
    assert_eq!(replies.next().await.map(|(node, _)| node.to_string()).as_deref(), Some("b"), "it does not wait for a");
    let mut asked = BTreeMap::new();
    while asked.len() < 3 {
        tokio::select! {
            _ = replies.next() => panic!("the others never answer"),
            handler = tokio::time::timeout(TIMEOUT, handlers.recv()) => asked.extend(handler.expect("it is asked")),
        }
    }
    drop(replies);
    tokio::time::timeout(TIMEOUT, asked["c"].cancelled()).await.expect("cancelled");
    assert_eq!(Vec::from_iter(asked.keys()), ["a", "b", "c"]);
    assert_eq!(
        Vec::from_iter(nodes[0].links().peers().iter().map(|peer| peer.node.to_string())),
        ["b", "c"],
        "d is not dialled"
    );
}

#[tokio::test]
async fn seeds_and_metadata_may_be_borrowed_texts() {
    let authority = Cluster::local_authority("test").expect("an authority");
    let a = member("a", &authority, None).await;
    let b = member("b", &authority, Some(&a)).await;
    let error = b.join(["127.0.0.1"]).await.expect_err("it has no port").to_string();
    assert!(error.contains("\"127.0.0.1\" is not a valid seed: give an address with its port"), "{error}");

    b.edit_metadata(&[("role", Some("db")), ("rack", Some("7"))]).await.expect("short");
    b.edit_metadata(&[("rack", None)]).await.expect("short");
    assert_eq!(Vec::from_iter(b.member("b").expect("itself").metadata.iter()), [("role", "db")]);
}
