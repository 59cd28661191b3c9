//! A peer that connects, flaps, is told to reconnect and is closed, while others send through it.

use std::sync::{Arc, Mutex};

use cluster_pool::peer::{PeerEvent, PeerEvents};
use cluster_pool::{Channel, Message, Outcome, Peer, PeerConfig, Router, Serving, message_fn};
use cluster_sites::internal::Bug;
use cluster_transport::LinkClass;
use outside_tools::sized;
use shuttle::future::spawn;

use super::{Node, Stage, dawdle, fails_in_some_order, in_any_order};

const WORDS: Channel = Channel(1);

/// The number of messages of each sender.
const WORDS_EACH: u8 = 3;

/// The messages in order of arrival: the sender and the number of each.
type Heard = Arc<Mutex<Vec<(u8, u8)>>>;

/// A message and its outcome.
type Scrape = ((u8, u8), Outcome);

fn listener() -> (Router, Heard) {
    let heard = Heard::default();
    let notes = Arc::clone(&heard);
    let take = message_fn(move |_, message| {
        let notes = Arc::clone(&notes);
        async move {
            // Each handler ends before the next one begins, so this is also the order in which they begin.
            dawdle(1).await;
            notes.lock().unwrap().push((message.body[0], message.body[1]));
            Ok(())
        }
    });
    (Router::builder().on_message(WORDS, take).build().unwrap(), heard)
}

/// Sends its messages without waiting for their outcomes, and then collects these.
async fn speak(peer: Peer, who: u8) -> Vec<Scrape> {
    let mut tickets = Vec::new();
    for number in 0..WORDS_EACH {
        match peer.send(Message::new(WORDS, vec![who, number])).await {
            Ok(ticket) => tickets.push(((who, number), ticket)),
            // The peer was closed in the meantime.
            Err(_rejected) => break,
        }
        dawdle(1).await;
    }
    let mut told = Vec::new();
    for (word, ticket) in tickets {
        told.push((word, ticket.await));
    }
    told
}

/// Checks that each connection is reported as ended before the next one is reported, and that no event follows the
/// close.
async fn follow(mut events: PeerEvents) {
    let (mut up, mut closed) = (false, false);
    while let Some(event) = events.next().await {
        assert!(!closed, "{event:?} after the end");
        match event {
            PeerEvent::Connected { .. } => {
                assert!(!up, "connected twice");
                up = true;
            }
            PeerEvent::Disconnected { .. } => {
                assert!(up, "disconnected twice");
                up = false;
            }
            PeerEvent::ConnectFailed { .. } => up = false,
            PeerEvent::Closed => closed = true,
            _ => {}
        }
    }
    assert!(closed, "the end is told");
}

/// Checks that no message arrived twice, that the messages of each sender arrived in order, and that each outcome of
/// "delivered" or "not sent" is true.
fn judge(heard: &[(u8, u8)], told: &[Scrape]) {
    for who in [1, 2] {
        let numbers: Vec<u8> = heard.iter().filter(|word| word.0 == who).map(|word| word.1).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b), "of sender {who} came {numbers:?}");
    }
    for (word, outcome) in told {
        match outcome {
            Outcome::Delivered { .. } => assert!(heard.contains(word), "{word:?} was not delivered"),
            Outcome::NotSent(_) => assert!(!heard.contains(word), "{word:?} was sent"),
            _ => {}
        }
    }
}

/// Two senders, links that are closed by the other side, a dial from there, an owner that reconnects and, if `closes`,
/// one that closes the peer.
async fn a_peer_in_trouble(stage: Stage, closes: bool) {
    let (router, heard) = listener();
    let serving = Serving { streams: Arc::new(router), ..Serving::default() };
    let a = Arc::new(stage.node(0, Stage::config(), Serving::default()));
    let b: Arc<Node> = Arc::new(stage.node(1, Stage::config(), serving));
    let own = Router::new();
    let (peer, driver) = Peer::new(&a.pool, &own, b.name.clone(), b.addr, PeerConfig::default()).unwrap();
    let following = spawn(follow(peer.events()));
    let driving = spawn(driver.drive());
    let speaking = [1, 2].map(|who| spawn(speak(Peer::clone(&peer), who)));
    let (cutter, other) = (Arc::clone(&b), a.name.clone());
    let cutting = spawn(async move {
        for _ in 0..2 {
            dawdle(4).await;
            cutter.cut(&other);
        }
    });
    let owner = peer.clone();
    let connecting = spawn(async move {
        dawdle(3).await;
        owner.reconnect();
        dawdle(3).await;
        if closes {
            owner.close();
        }
    });
    let (dialler, name, addr) = (Arc::clone(&b), a.name.clone(), a.addr);
    let dialling = spawn(async move { drop(dialler.pool.get_or_create(&name, addr).await) });

    let mut told = Vec::new();
    for task in speaking {
        told.extend(task.await.unwrap());
    }
    for task in [cutting, connecting, dialling] {
        task.await.unwrap();
    }
    assert!(closes || told.len() == 2 * usize::from(WORDS_EACH), "all are taken: {told:?}");
    peer.close();
    driving.await.unwrap();
    following.await.unwrap();
    // Everything that may still be handled is handled before the check.
    a.end().await;
    b.end().await;
    judge(&heard.lock().unwrap(), &told);
    assert_eq!(a.pool.len(LinkClass::Data), 0);
}

#[test]
fn a_peer_loses_doubles_and_reorders_nothing_in_any_order() {
    in_any_order(sized(100, 400), |stage| a_peer_in_trouble(stage, false));
}

#[test]
fn a_peer_that_is_closed_while_it_connects_ends_everything_in_any_order() {
    in_any_order(sized(100, 400), |stage| a_peer_in_trouble(stage, true));
}

#[test]
fn a_message_that_is_put_back_in_the_wrong_place_shows_in_some_order() {
    let _planted = Bug::ReorderAfterReconnect.plant();
    assert!(fails_in_some_order(800, |stage| a_peer_in_trouble(stage, false)));
}
