//! The everyday events of a cluster, under load.

use std::time::Duration;

use outside_tools::processes::Signal;
use tokio::time::sleep;

use crate::Failure;
use crate::customers::Customers;
use crate::fleet::Fleet;

/// Longer than the failure timeout, so the node loses its shards without knowing it.
const PAUSE: Duration = Duration::from_secs(8);

pub(crate) async fn run(store: Option<String>, arguments: &[&str]) -> Result<(), Failure> {
    if let Some(url) = &store {
        // The fleet would wait for it.
        cluster_durable::store::connect(url).await?;
    }
    println!("Starting three nodes with a token and a database. The demo takes about half a minute.");
    let mut fleet = Fleet::new(store, &[]).await?;
    fleet.arguments.extend(arguments.iter().map(ToString::to_string));
    for name in ["a", "b", "c"] {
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

    for (old, new) in [("a", "e"), ("b", "f"), ("c", "g"), ("d", "h")] {
        let url = fleet.launch(new, &[]).await?;
        fleet.admit(new, &url).await?;
        fleet.terminate(&[old.into()]).await?;
        customers.report(&format!("rolling update: {new} for {old}"), &fleet.settle().await?);
    }

    fleet.stop("h", Signal::KILL).await?;
    customers.report("kill -9 h", &fleet.settle().await?);

    fleet.processes.signal("g", Signal::STOP)?;
    sleep(PAUSE).await;
    fleet.processes.signal("g", Signal::CONT)?;
    customers.report(&format!("pause g for {} s", PAUSE.as_secs()), &fleet.settle().await?);
    Ok(())
}
