//! When senders learn the outcome of their messages: with several peers for one node, and with a handler that waits.

use std::sync::Arc;

use cluster_pool::peer::NotSent;
use cluster_pool::{Outcome, Received, Router, message_fn};
use cluster_transport::CloseCode;
use tokio::sync::Notify;

use crate::speakers::{WORDS, outcome, pair, received, words};

/// The sender learns the outcome of the first message while the second is still being handled. The second handler waits
/// for just that.
#[tokio::test]
async fn the_outcome_of_one_message_does_not_wait_for_the_next() {
    let known = Arc::new(Notify::new());
    let handler = {
        let known = Arc::clone(&known);
        message_fn(move |_, message: Received| {
            let known = Arc::clone(&known);
            async move {
                if message.body == "second" {
                    known.notified().await;
                }
                Ok(())
            }
        })
    };
    let (mut a, b) = pair(Router::builder().on_message(WORDS, handler).build().unwrap());
    let peer = a.peer(&b);
    // Both are written together.
    let tickets = [peer.try_send(words("first")).unwrap(), peer.try_send(words("second")).unwrap()];
    let [first, second] = tickets;
    assert!(matches!(outcome(first).await, Outcome::Delivered { .. }));
    known.notify_one();
    assert!(matches!(outcome(second).await, Outcome::Delivered { .. }));
}

/// Each message goes to one of the two peers. When one is closed, the other receives everything.
#[tokio::test]
async fn two_peers_for_one_node_share_what_it_sends() {
    let (mut a, mut b) = pair(Router::new());
    let (to_b, first, second) = (a.peer(&b), b.peer(&a), b.peer(&a));
    let mut seen = Vec::new();
    for (round, peers) in [[&first, &second], [&second, &first]].into_iter().enumerate() {
        for (n, peer) in peers.into_iter().enumerate() {
            let ticket = to_b.send(words(&format!("{round}{n}"))).await.unwrap();
            seen.push(received(peer).await.body);
            assert!(matches!(outcome(ticket).await, Outcome::Delivered { .. }));
        }
    }
    assert_eq!(seen, ["00", "01", "10", "11"]);
    // A task that waits on the closed peer is told.
    let (ended, ()) = tokio::join!(second.receive(), async { second.close() });
    assert_eq!(ended, None);
    let ticket = to_b.send(words("still?")).await.unwrap();
    assert_eq!(received(&first).await.body, "still?");
    assert!(matches!(outcome(ticket).await, Outcome::Delivered { .. }));
    first.close();
    let refused = outcome(to_b.send(words("anybody?")).await.unwrap()).await;
    assert_eq!(refused, Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED)));
}
