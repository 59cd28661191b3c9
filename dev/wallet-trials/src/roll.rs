//! A rolling update from another build to this one, and its rollback, under load.

use std::path::Path;

use outside_tools::processes::Signal;

use crate::Failure;
use crate::customers::Customers;
use crate::fleet::{Fleet, SMALL_CACHE, VOTERS};

const NODES: [&str; 4] = ["a", "b", "c", "d"];

pub(crate) async fn run(other: &Path, store: Option<String>, are_replicas: bool) -> Result<(), Failure> {
    let mut fleet = Fleet::without_group(store, if are_replicas { &[] } else { &VOTERS }).await?;
    // Each build must read what the other has written.
    fleet.arguments.push(SMALL_CACHE.into());
    let own = std::mem::replace(&mut fleet.program, other.to_owned());
    for name in NODES {
        fleet.start(name).await?;
    }
    fleet.settle().await?;
    let customers = Customers::new(&fleet);
    let there_and_back = async {
        customers.report("the other build", &fleet.settle().await?);
        replace_all(&mut fleet, &customers, "forward", &own).await?;
        replace_all(&mut fleet, &customers, "back", other).await
    };
    customers.endure(there_and_back).await?;
    // Dropping the fleet does not wait, so on a busy machine its nodes could outlive this program.
    for name in Vec::from_iter(fleet.processes.names().map(str::to_owned)) {
        fleet.stop(&name, Signal::KILL).await?;
    }
    Ok(())
}

async fn replace_all(fleet: &mut Fleet, customers: &Customers, way: &str, program: &Path) -> Result<(), Failure> {
    program.clone_into(&mut fleet.program);
    let names = Vec::from_iter(fleet.processes.names().map(str::to_owned));
    for (place, name) in names.iter().enumerate() {
        // When this one dies, both builds take over its shards.
        let (signal, how) = if place == 1 { (Signal::KILL, "kill -9") } else { (Signal::TERM, "stop") };
        fleet.stop(name, signal).await?;
        fleet.settle().await?;
        let successor = if fleet.voters.is_empty() { fleet.new_name() } else { name.clone() };
        fleet.start(&successor).await?;
        customers.report(&format!("{way}: {how} {name}"), &fleet.settle().await?);
    }
    Ok(())
}
