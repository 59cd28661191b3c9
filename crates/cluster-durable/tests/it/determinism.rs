//! A simulated run depends only on its seed, and not on the other worlds in its process. State in a `static` would
//! break that, because the nodes of two worlds with one seed have the same names.

use std::sync::{Arc, mpsc};
use std::thread;

use cluster_durable::store::{Arbiter, Heartbeat, Store, Tables};
use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use cluster_testkit::{SimStore, StackConfig, StackWorld};

use crate::fleet::{Copies, LATENCY, S, SHARDS, append};

const NODES: usize = 2;

/// Sends the id of each turn to the same key of [`Copies`].
struct Ids;

impl Entity for Ids {
    const CHANNEL: Channel = Channel(100);
    type State = ();
    type Request = ();
    type Reply = String;

    async fn handle(&self, turn: &mut Turn<Self>, (): &mut (), (): ()) -> Result<String, HandlerError> {
        turn.send_to::<Copies>(turn.key().to_owned(), vec![append(&turn.id())]);
        Ok(turn.id())
    }
}

#[derive(Debug, PartialEq)]
struct Outcome {
    turn_ids: Vec<String>,
    node_ids: Vec<u64>,
    trace_hash: u128,
}

/// `meet` waits until the other run has come equally far.
fn run(meet: impl Fn()) -> Outcome {
    let mut world = StackWorld::new(StackConfig::default(), 1);
    let store = SimStore::new(Tables::default(), LATENCY, 16);
    let groups = Vec::from_iter((0..NODES).map(|node| serve(&mut world, node, Arc::new(store.pool(4)))));
    world.run_for(5 * S);
    meet();
    let mut turn_ids = Vec::new();
    for (node, (ids, copies)) in groups.iter().enumerate() {
        let key = node.to_string();
        let id = world.block_on(ids.ask(&key, (), 30 * S)).unwrap();
        world.run_for(2 * S);
        assert_eq!(world.block_on(copies.read(&key, None, 30 * S)).unwrap().state, id);
        turn_ids.push(id);
    }
    meet();
    let node_ids = world.block_on(node_ids(&store));
    assert_eq!(node_ids.len(), NODES);
    Outcome { turn_ids, node_ids, trace_hash: world.trace().hash() }
}

/// A store shows the rows of its nodes only to a node, so this registers one more.
async fn node_ids(store: &dyn Store) -> Vec<u64> {
    let mut observer = Heartbeat::default();
    observer.is_new = true;
    observer.beat = 1;
    let rows = store.arbitrate(&observer).await.unwrap().rows.unwrap();
    rows.into_keys().filter(|id| *id != observer.id).collect()
}

fn serve(world: &mut StackWorld, node: usize, store: Arc<dyn Store>) -> (Durable<Ids>, Durable<Copies>) {
    world.start(node, &[]);
    let cluster = world.cluster(node).clone();
    let mut settings = Settings::default();
    settings.arbiter = Some(Arbiter::Store);
    world.block_on(async {
        let ids = Durable::new(&cluster, "ids", SHARDS).unwrap();
        let copies = Durable::new(&cluster, "copies", SHARDS).unwrap();
        copies.serve(Copies, Arc::clone(&store), settings.clone()).await.unwrap();
        ids.serve(Ids, store, settings).await.unwrap();
        (ids, copies)
    })
}

#[test]
fn two_simultaneous_runs_of_one_seed_have_the_same_ids_and_trace() {
    // Unlike a barrier, a rendezvous channel does not leave one thread waiting if the other panics.
    let (sender, receiver) = mpsc::sync_channel(0);
    thread::scope(|scope| {
        let one = scope.spawn(|| run(move || sender.send(()).unwrap()));
        let other = scope.spawn(|| run(move || receiver.recv().unwrap()));
        assert_eq!(one.join().unwrap(), other.join().unwrap());
    });
}
