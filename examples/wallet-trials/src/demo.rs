//! The everyday events of a cluster, under load.

use std::time::Duration;

use outside_tools::processes::Signal;
use tokio::time::sleep;

use crate::Failure;
use crate::customers::Customers;
use crate::fleet::Fleet;

pub(crate) const VOTERS: [&str; 3] = ["a", "b", "c"];

/// Longer than the pause budget, so the node loses its shards without knowing it.
const PAUSE: Duration = Duration::from_secs(8);

pub(crate) async fn run(store: Option<String>, arguments: &[&str]) -> Result<(), Failure> {
    if let Some(url) = &store {
        // The nodes would wait for it.
        cluster_durable::store::connect(url).await?;
    }
    println!("Starting the voters a, b and c. The demo takes about a minute.");
    let mut fleet = Fleet::new(store, &VOTERS).await?;
    fleet.arguments.extend(arguments.iter().map(ToString::to_string));
    for name in VOTERS {
        fleet.start(name).await?;
    }
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    customers.endure(events(&mut fleet, &customers)).await
}

async fn events(fleet: &mut Fleet, customers: &Customers) -> Result<(), Failure> {
    customers.report("three nodes", &fleet.settle().await?);

    fleet.start("d").await?;
    customers.report("scale out: d joins", &fleet.settle().await?);

    for name in ["a", "b", "c", "d"] {
        fleet.stop(name, Signal::TERM).await?;
        fleet.start(name).await?;
        customers.report(&format!("rolling update: {name}"), &fleet.settle().await?);
    }

    fleet.stop("d", Signal::KILL).await?;
    customers.report("kill -9 d", &fleet.settle().await?);

    fleet.processes.signal("c", Signal::STOP)?;
    sleep(PAUSE).await;
    fleet.processes.signal("c", Signal::CONT)?;
    customers.report(&format!("pause c for {} s", PAUSE.as_secs()), &fleet.settle().await?);
    Ok(())
}
