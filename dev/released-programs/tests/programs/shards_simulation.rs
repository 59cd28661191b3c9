//! Shards in a simulation.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::{Channel, Encoding, HandlerError, Roster, TypedRequest};
use cluster_shards::{Service, Shard, Shards};
use cluster_testkit::{SimNode, Simulation};

const S: Duration = Duration::from_secs(1);

#[derive(serde::Serialize, serde::Deserialize)]
struct Next;

impl TypedRequest for Next {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u64;
}

/// The store of the only shard, and what the callers were told.
#[derive(Default)]
struct World {
    token: u64,
    last: u64,
    given: BTreeSet<u64>,
}

struct Numbers(Arc<Mutex<World>>);

impl Service for Numbers {
    type Request = Next;
    type State = u64;

    async fn load(&self, shard: &Shard, _: Option<Vec<u8>>) -> Result<u64, HandlerError> {
        let mut store = self.0.lock().unwrap();
        store.token = store.token.max(shard.token());
        Ok(store.last)
    }

    async fn handle(&self, shard: &Shard, last: &mut u64, _: Next) -> Result<u64, HandlerError> {
        tokio::time::sleep(S / 100).await; // the way to the store: faults strike only while a task waits
        let mut store = self.0.lock().unwrap();
        if shard.token() < store.token {
            return Err(HandlerError::failed("the shard has a later owner"));
        }
        *last += 1;
        store.last = *last;
        Ok(*last)
    }
}

async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let roster = Roster::new(node.names())?;
    let cluster = node.start(node.builder().configure(|config| config.roster = Some(roster))).await?;
    let world = node.shared::<Mutex<World>>();
    let numbers = Shards::new(&cluster, "numbers", 1)?;
    numbers.serve(Numbers(Arc::clone(&world)), 1)?;
    loop {
        if let Ok(number) = numbers.ask("invoices", Next, S).await {
            assert!(world.lock().unwrap().given.insert(number), "{number} was given twice");
        }
        node.sleep(S / 2).await;
    }
}

fn main() {
    Simulation::new(3)
        .at_least(3)
        .sharing(Mutex::<World>::default)
        .system(system)
        .pause(10 * S..20 * S, 0) // the first leases take 6.3 s, so begin after that
        .split(25 * S..35 * S, [1], [0, 2])
        .restart(40 * S..42 * S, 2) // a crash and a new start; `.at(40 * S, Act::Crash(2))` would leave it down
        .then_quiet(20 * S)
        .finally("numbers were given", |node| node.shared::<Mutex<World>>().lock().unwrap().given.len() > 100)
        .seeds(0..1)
        .run();
}

#[test]
fn runs() {
    main();
}
