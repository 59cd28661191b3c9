//! A first test in a simulation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::{Channel, Context, Encoding, Router, TypedRequest};
use cluster_testkit::{SimNode, Simulation};
use serde::{Deserialize, Serialize};

const S: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct CountOne;

impl TypedRequest for CountOne {
    const CHANNEL: Channel = Channel(1);
    const ENCODING: Encoding = Encoding::MessagePack;
    type Reply = u64;
}

/// Shared by the whole simulation: how many counts were acknowledged.
#[derive(Default)]
struct Acknowledged(AtomicU64);

/// Runs on each machine, again after each boot.
async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let file = node.disk().open("count").await?;
    let count = file.len().await?;
    tracing::info!(count, "opened the file");
    let router = Router::builder()
        .answer(move |_from: Context, _: CountOne| {
            let file = file.clone();
            async move {
                file.append(b"+").await?;
                file.sync().await?; // without this, a power cut loses what was acknowledged
                Ok(file.len().await? as u64)
            }
        })
        .build()?;
    let cluster = node.start(node.builder().router(router)).await?;

    let first = node.names()[0].clone();
    let acknowledged = node.shared::<Acknowledged>();
    loop {
        let before = acknowledged.0.load(Ordering::Relaxed);
        if let Ok(count) = cluster.ask(&first, &CountOne, S).await {
            if count <= before {
                return Err(format!("{before} were acknowledged, and {count} are there").into());
            }
            acknowledged.0.fetch_add(1, Ordering::Relaxed);
        }
        node.sleep(S / 2).await;
    }
}

fn main() {
    Simulation::new(3)
        .named("counting")
        .sharing(Acknowledged::default)
        .system(system)
        .restart(5 * S..7 * S, 0)
        .split(12 * S..17 * S, [0], [1, 2])
        .then_quiet(20 * S)
        .at_the_end("it was used", |end| match end.shared::<Acknowledged>().0.load(Ordering::Relaxed) {
            few @ 0..50 => Err(format!("only {few} were acknowledged")),
            _ => Ok(()),
        })
        .seeds(0..4)
        .run();
}

#[test]
fn runs() {
    main();
}
