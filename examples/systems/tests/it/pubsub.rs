//! Subscribers receive each publisher's texts in order and never twice, and every text reported as received was
//! received.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use cluster_manager::NodeId;
use cluster_testkit::{SimNode, Simulation};
use outside_tools::sized;
use systems::Failure;
use systems::pubsub::PubSub;

use crate::S;

/// Which subscriber has received which number from which publisher, and which numbers were reported as received.
#[derive(Default)]
struct Records {
    heard: Mutex<BTreeSet<(NodeId, NodeId, u64)>>,
    taken: Mutex<BTreeSet<(NodeId, NodeId, u64)>>,
}

/// The last number received from each publisher.
type Last = Arc<Mutex<BTreeMap<NodeId, u64>>>;

async fn talk(node: SimNode) -> Result<(), Failure> {
    let pubsub = PubSub::start(node.start(node.builder()).await?)?;
    let mut news = pubsub.subscribe("numbers").await?;
    let (last, records) = (Last::default(), node.shared::<Records>());
    node.expose(Arc::clone(&last));
    let listening = async {
        while let Some((from, text)) = news.recv().await {
            let number: u64 = text.parse()?;
            records.heard.lock().expect("no panic").insert((node.name().clone(), from.clone(), number));
            let before = last.lock().expect("no panic").insert(from.clone(), number).unwrap_or_default();
            if number <= before {
                return Err(format!("{from} has said {number} after {before}").into());
            }
        }
        Ok::<_, Failure>(())
    };
    let publishing = async {
        loop {
            let number = now(&node);
            let (taken, _missed) = pubsub.publish("numbers", &number.to_string()).await?;
            let taken = taken.into_iter().map(|listener| (listener, node.name().clone(), number));
            records.taken.lock().expect("no panic").extend(taken);
            node.sleep(S).await;
        }
        #[expect(unreachable_code, reason = "says of what type it is")]
        Ok::<_, Failure>(())
    };
    tokio::try_join!(listening, publishing)?;
    Ok(())
}

/// Based on the clock, so that a restarted process continues above its earlier numbers.
fn now(node: &SimNode) -> u64 {
    node.clock().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64)
}

/// Whether this node has heard each of the three others within the last five seconds.
fn hears_all_others(node: &SimNode) -> bool {
    let Some(last) = node.exposed::<Last>() else { return false };
    let (last, now) = (last.lock().expect("no panic"), now(node));
    last.values().filter(|number| **number + 5_000 > now).count() == 3
}

/// Ignores a node that was killed, because it may have received texts that it had not processed yet.
fn taken_is_heard(records: &Records, killed: &str) -> Result<(), String> {
    let (taken, heard) = (records.taken.lock().expect("no panic"), records.heard.lock().expect("no panic"));
    let of_others: Vec<_> = taken.iter().filter(|(listener, ..)| listener.as_str() != killed).collect();
    match of_others.iter().find(|taken| !heard.contains(**taken)) {
        Some(lost) => Err(format!("taken, and never heard: {lost:?}")),
        None if of_others.len() < 100 => Err(format!("only {} were taken", of_others.len())),
        None => Ok(()),
    }
}

#[test]
fn everybody_hears_everybody_in_order() {
    Simulation::new(4)
        .named("publish and subscribe")
        .sharing(Records::default)
        .system(talk)
        .split(10 * S..25 * S, [0, 1], [2, 3])
        .restart(30 * S..33 * S, 1)
        .pause(40 * S..43 * S, 2)
        .then_quiet(30 * S)
        .finally("it hears all others", hears_all_others)
        .at_the_end("what was taken was heard", |end| {
            let killed = end.nodes().iter().find(|node| node.boot() > 1).map(|node| node.name().to_string());
            taken_is_heard(&end.shared::<Records>(), &killed.unwrap_or_default())
        })
        .seeds(0..sized(1, 8))
        .run();
}
