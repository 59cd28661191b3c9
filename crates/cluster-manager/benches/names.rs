//! How long one of three voters on loopback takes to acquire many names, and how long its membership loop is held up.
//! Run it with `cargo bench -p cluster-manager --bench names`.

use std::error::Error;
use std::time::Duration;

use cluster_manager::{Cluster, Roster};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    for names in [100, 1_000, 10_000] {
        tokio::time::timeout(Duration::from_secs(120), acquire(names)).await??;
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the figures are the result")]
async fn acquire(names: usize) -> Result<(), Box<dyn Error>> {
    let authority = Cluster::local_authority("bench")?;
    let roster = Roster::new(["a", "b", "c"])?;
    let mut nodes = Vec::<Cluster>::new();
    for name in roster.voters() {
        let seed = nodes.first().map(Cluster::local_addr);
        let builder = Cluster::local(name.as_str(), &authority).seeds(seed);
        nodes.push(builder.configure(|config| config.roster = Some(roster.clone())).start().await?);
    }
    nodes[1].hold("the voters are ready", async |_| ()).await?;

    let (won, mut terms) = mpsc::channel(names);
    let mut holders = JoinSet::new();
    let began = Instant::now();
    for number in 0..names {
        let node = nodes[0].clone();
        let won = won.clone();
        let job = move |_| {
            let _ = won.try_send(began.elapsed());
            std::future::pending::<()>()
        };
        holders.spawn(async move { node.hold(&format!("name {number}"), job).await });
    }
    let mut took = Duration::ZERO;
    for _ in 0..names {
        took = took.max(terms.recv().await.ok_or("a holder has ended")?);
    }
    // The voters are still being told, and a late probe shows only after its timeout.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut unanswered = 0;
    let mut stalls = 0;
    for node in &nodes {
        let health = node.health().await;
        unanswered += health.stats.unanswered;
        stalls += health.gaps;
    }
    let held = nodes[0].health().await.names_led;
    println!(
        "{names} names in {took:.1?}: {held} still held, {unanswered} probes unanswered, {stalls} stalls of a loop"
    );
    for node in nodes {
        node.shutdown(Duration::from_secs(5)).await;
    }
    Ok(())
}
