//! A durable service in a simulation.

use cluster_durable::store::{Arbiter, Tables};
use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use cluster_testkit::{SimNode, SimStore, Simulation, StoreFault};
use std::sync::Arc;
use std::time::Duration;

const S: Duration = Duration::from_secs(1);

struct Visits;

impl Entity for Visits {
    const CHANNEL: Channel = Channel(10);
    type State = u64;
    type Request = ();
    type Reply = u64;

    async fn handle(&self, _: &mut Turn<Self>, count: &mut u64, (): ()) -> Result<u64, HandlerError> {
        *count += 1;
        Ok(*count)
    }
}

async fn machine(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let cluster = node.start_alone(node.builder())?;
    let mut settings = Settings::default(); // as `start` would make them
    settings.arbiter = Some(Arbiter::Store);
    settings.waits_for_store = true;
    let store = node.shared::<SimStore<Tables>>();
    let visits = Durable::new(&cluster, "visits", 8)?;
    visits.serve(Visits, Arc::new(store.pool(4)), settings).await?;
    if node.index() == 0 {
        for round in 1..=20 {
            for page in ["home", "shop", "help"] {
                assert_eq!(visits.ask(page, (), 30 * S).await?, round);
            }
            store.set_fault(Some(StoreFault::LostReplies { one_in: 5 }));
            tokio::time::sleep(S).await;
        }
        node.expose("done");
    }
    std::future::pending().await
}

fn main() {
    Simulation::new(3)
        .sharing(|| SimStore::new(Tables::default(), S / 100, 8))
        .system(machine)
        .restart(12 * S..20 * S, 1)
        .then_quiet(30 * S)
        .finally("all visits are counted", |node| node.index() > 0 || node.exposed::<&str>().is_some())
        .seeds(0..2)
        .run();
}

#[test]
fn runs() {
    main();
}
