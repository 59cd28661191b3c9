//! No number is assigned twice, even if members are paused, isolated or killed, or the leader is paused between its
//! check and its write. If the store ignores tokens, some numbers are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use cluster_testkit::{Nemesis, SimNode, Simulation};
use futures_util::future::BoxFuture;
use outside_tools::sized;
use systems::Failure;
use systems::sequences::{Fenced, Sequences, Store};

use crate::{S, roster_of};

const NODES: usize = 5;
const KEYS: u64 = 6;

/// The shared store, and the assigned numbers.
#[derive(Default)]
struct World {
    ignores_tokens: bool,
    /// The highest token, and the last number of each key.
    stored: Mutex<(u64, BTreeMap<String, u64>)>,
    refused: Mutex<usize>,
    given: Mutex<BTreeSet<(String, u64)>>,
}

impl World {
    fn access<T>(&self, token: u64, key: &str, access: impl FnOnce(&mut u64) -> T) -> Result<T, Fenced> {
        let (highest, numbers) = &mut *self.stored.lock().unwrap();
        if token < *highest && !self.ignores_tokens {
            *self.refused.lock().unwrap() += 1;
            return Err(Fenced);
        }
        *highest = token;
        Ok(access(numbers.entry(key.to_owned()).or_default()))
    }
}

/// One node's connection to the store.
struct Connection(SimNode);

impl Store for Connection {
    fn load<'a>(&'a self, token: u64, key: &'a str) -> BoxFuture<'a, Result<u64, Fenced>> {
        Box::pin(async move { self.0.shared::<World>().access(token, key, |last| *last) })
    }

    /// The write is a task of its own: a process that wakes up sends it before it learns that the caller has gone.
    fn save<'a>(&'a self, token: u64, key: &'a str, number: u64) -> BoxFuture<'a, Result<(), Fenced>> {
        let ((done, written), node, key) = (tokio::sync::oneshot::channel(), self.0.clone(), key.to_owned());
        self.0.spawn(async move {
            node.pause_point().await;
            let _ = done.send(node.shared::<World>().access(token, &key, |last| *last = number));
        });
        Box::pin(async move { written.await.unwrap_or(Err(Fenced)) })
    }
}

async fn draw_numbers(node: SimNode) -> Result<(), Failure> {
    let cluster = node.start(node.builder()).await?;
    let sequences = Sequences::start(cluster, Arc::new(Connection(node.clone())))?;
    let (world, mut keys, roster) = (node.shared::<World>(), node.rng("keys"), roster_of(&node));
    let draw = async {
        loop {
            let key = keys.below(KEYS).to_string();
            if let Some(number) = sequences.next(&key).await
                && !world.given.lock().unwrap().insert((key.clone(), number))
            {
                return Err(format!("number {number} of {key} was given twice").into());
            }
            node.sleep(S / 10).await;
        }
    };
    tokio::select! {
        biased;
        _stopped = sequences.campaign(&roster) => Ok(()),
        failed = draw => failed,
    }
}

fn simulation(ignores_tokens: bool) -> Simulation {
    Simulation::new(NODES)
        .named("sequences")
        .sharing(move || World { ignores_tokens, ..World::default() })
        .system(draw_numbers)
        .at_the_end("numbers were given", |end| match end.shared::<World>().given.lock().unwrap().len() {
            0..1_000 => Err("hardly any".to_owned()),
            _ => Ok(()),
        })
}

/// Keeps the leader just before a write until its successor has given numbers. The write then arrives while the
/// successor is paused too, so that it is the last before a third leader reads the store.
async fn pause_before_a_write(nemesis: Nemesis) -> Result<(), String> {
    let leader = nemesis.pause_at_point().await?;
    nemesis.sleep(10 * S).await;
    let successor = nemesis.nodes().into_iter().find(|node| node.cluster().term_of("sequences").is_some());
    nemesis.pause(successor.ok_or("no successor")?.index()).await?;
    nemesis.resume(leader).await?;
    std::future::pending().await
}

#[test]
fn no_number_is_given_twice() {
    simulation(false).swarm(15 * S..60 * S).then_quiet(40 * S).seeds(0..sized(1, 12)).run();
}

#[test]
fn a_store_that_checks_tokens_survives_a_pause_between_check_and_write() {
    simulation(false)
        .nemesis(15 * S..35 * S, pause_before_a_write)
        .then_quiet(25 * S)
        .at_the_end("a late write was refused", |end| match *end.shared::<World>().refused.lock().unwrap() {
            0 => Err("none".to_owned()),
            _ => Ok(()),
        })
        .seeds(0..1)
        .run();
}

#[test]
#[should_panic(expected = "was given twice")]
fn a_store_that_ignores_tokens_does_not() {
    let simulation = simulation(true).nemesis(15 * S..35 * S, pause_before_a_write).then_quiet(25 * S).seeds(0..1);
    // `run` would spend half a minute on shrinking the failure.
    simulation.try_run().unwrap_or_else(|failure| panic!("{failure}"));
}
