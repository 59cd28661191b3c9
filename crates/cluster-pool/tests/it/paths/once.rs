//! A message is handled exactly once, whatever happens to its links, as long as both processes live.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_pool::peer::Priority;
use cluster_pool::{Channel, Message, Outcome, PeerConfig, PoolConfig, Received, Router, message_fn};
use cluster_testkit::net::LinkModel;
use cluster_testkit::{TestCluster, Wire};
use cluster_transport::CloseCode;
use tokio::task::JoinSet;

const COUNTED: Channel = Channel(1);
const TAKEN: Channel = Channel(2);

const MESSAGES: u32 = 2_000;

fn number_of(message: &Received) -> (usize, u32) {
    let place = Priority::ALL.iter().position(|priority| *priority == message.priority).unwrap();
    (place, u32::from_le_bytes(message.body[..].try_into().unwrap()))
}

/// Links break all the time, from either side, with messages in flight, handlers at work, and a full inbox.
#[tokio::test(start_paused = true)]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn messages_in_flight_when_a_link_breaks_are_handled_once_and_in_order() {
    for seed in 0..5 {
        let mut cluster = TestCluster::new(Wire::simulated(seed, LinkModel::lan().with_loss(0.01)));
        let handled: Arc<Mutex<[Vec<u32>; 3]>> = Arc::default();
        let count = {
            let handled = Arc::clone(&handled);
            message_fn(move |_, message: Received| {
                let handled = Arc::clone(&handled);
                async move {
                    let (place, number) = number_of(&message);
                    handled.lock().unwrap()[place].push(number);
                    if number % 100 == 0 {
                        // The link breaks while the handler is at work.
                        tokio::time::sleep(Duration::from_millis(70)).await;
                    }
                    Ok(())
                }
            })
        };
        let serving = Router::builder().on_message(COUNTED, count).build().unwrap();
        let mut node = |name, router| cluster.node(name, router, PoolConfig::default());
        let (a, b) = (node("a", Router::new()), node("b", serving));
        let (to_b, from_a) = (a.peer(&b, PeerConfig::default()), b.peer(&a, PeerConfig::default()));

        let mut running = JoinSet::new();
        for priority in Priority::ALL {
            let peer = to_b.clone();
            running.spawn(async move {
                let mut tickets = Vec::new();
                for number in 0..MESSAGES {
                    let channel = if number % 2 == 0 { COUNTED } else { TAKEN };
                    let message = Message::new(channel, number.to_le_bytes().to_vec()).with_priority(priority);
                    tickets.push(peer.send(message).await.unwrap());
                }
                for (number, ticket) in tickets.into_iter().enumerate() {
                    let outcome = ticket.await;
                    assert!(matches!(outcome, Outcome::Delivered { .. }), "{number}: {outcome}");
                }
            });
        }
        let breaking = async {
            let mut broken = 0_u32;
            loop {
                tokio::time::sleep(Duration::from_millis(50)).await;
                let side = if broken.is_multiple_of(2) { &a } else { &b };
                let other = if broken.is_multiple_of(2) { &b } else { &a };
                if let Some(link) = side.pool.lease(other.name()) {
                    link.close(CloseCode::SILENT);
                    broken += 1;
                }
                if broken >= 20 {
                    return std::future::pending::<()>().await;
                }
            }
        };
        let taking = async {
            let mut taken = <[Vec<u32>; 3]>::default();
            while taken.iter().map(Vec::len).sum::<usize>() < 3 * MESSAGES as usize / 2 {
                let message = from_a.receive().await.unwrap();
                let (place, number) = number_of(&message);
                taken[place].push(number);
                if number % 50 == 1 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            while let Some(ended) = running.join_next().await {
                ended.unwrap();
            }
            taken
        };
        let taken = tokio::select! {
            taken = tokio::time::timeout(Duration::from_secs(300), taking) => taken.expect("all of it arrives"),
            () = breaking => unreachable!("it goes on"),
        };
        let all = |first: u32| [(); 3].map(|()| (first..MESSAGES).step_by(2).collect::<Vec<_>>());
        assert_eq!(*handled.lock().unwrap(), all(0), "seed {seed}");
        assert_eq!(taken, all(1), "seed {seed}");
        assert!(to_b.metrics().reconnects >= 10, "{} links broke", to_b.metrics().reconnects);
    }
}
