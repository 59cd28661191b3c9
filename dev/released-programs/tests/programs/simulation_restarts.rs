//! A rolling restart in a simulation, with the system's own shutdown code.

use std::time::Duration;

use cluster_testkit::{Act, SimNode, Simulation};

const S: Duration = Duration::from_secs(1);

async fn system(node: SimNode) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let file = node.disk().open("log").await?;
    node.expose(file.read().await?);
    let cluster = node.start(node.builder()).await?;

    let signal = node.stopping().await;
    file.append(b"stopped cleanly").await?;
    match signal.back_within {
        Some(back_within) => cluster.shutdown_to_restart(back_within, 5 * S).await,
        None => cluster.shutdown(5 * S).await,
    };
    Ok(())
}

fn main() {
    let mut simulation = Simulation::new(3).system(system);
    for (node, at) in [(0, 5 * S), (1, 20 * S), (2, 35 * S)] {
        simulation = simulation
            .at(at, Act::GoAway { node, back_within_ms: 30_000 })
            .at(at + 10 * S, Act::Start { node, seeds: vec![(node + 1) % 3] });
    }
    let has_its_log = |node: &SimNode| node.exposed::<Vec<u8>>().is_some_and(|log| *log == b"stopped cleanly");
    simulation.finally("it has stopped cleanly", has_its_log).run();
}

#[test]
fn runs() {
    main();
}
