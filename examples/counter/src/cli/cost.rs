//! The CPU time of caller and server for a read by key, and for the same request by name, in alternating rounds.

use std::fs;

use cluster_manager::NodeId;
use counter::Add;
use futures_util::future::try_join_all;

use super::fleet::{Fleet, PATIENCE};
use super::member::{ByName, Failure, Settings};

const SERVER: &str = "server-1";
const ROUNDS: usize = 21;
const REQUESTS: usize = 6_400;

pub(super) async fn run(settings: Settings) -> Result<(), Failure> {
    let fleet = Fleet::new(settings, &[SERVER.to_owned()]).await?;
    let server: NodeId = SERVER.parse()?;
    let read = |key: &str| Add { key: key.to_owned(), amount: 0 };
    let by_name = async |key: &str| Ok(fleet.cluster.ask(&server, &ByName(read(key)), PATIENCE).await?);
    let by_key = async |key: &str| Ok(fleet.counters.ask(key, read(key), PATIENCE).await?);
    for in_flight in [1, 64] {
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push((round(&fleet, in_flight, &by_name).await?, round(&fleet, in_flight, &by_key).await?));
        }
        rounds.sort_by(|a, b| (a.1 / a.0).total_cmp(&(b.1 / b.0)));
        let (name, key) = rounds[ROUNDS / 2];
        println!("{in_flight} in flight: {name:.1} us by name, {key:.1} us by key, {:.2} times as much", key / name);
    }
    Ok(())
}

/// Microseconds for each request.
async fn round(
    fleet: &Fleet,
    in_flight: usize,
    ask: &impl AsyncFn(&str) -> Result<u64, Failure>,
) -> Result<f64, Failure> {
    let keys = fleet.keys();
    let caller = async |first: usize| {
        for n in (first..REQUESTS).step_by(in_flight) {
            ask(&keys[n % keys.len()]).await?;
        }
        Ok::<(), Failure>(())
    };
    let before = cpu_nanos(fleet)?;
    try_join_all((0..in_flight).map(&caller)).await?;
    Ok((cpu_nanos(fleet)? - before) / 1_000.0 / REQUESTS as f64)
}

fn cpu_nanos(fleet: &Fleet) -> Result<f64, Failure> {
    let mut sum = 0.0;
    for pid in [std::process::id(), fleet.pid(SERVER).ok_or("the server has ended")?] {
        for thread in fs::read_dir(format!("/proc/{pid}/task")).map_err(|error| format!("/proc/{pid}: {error}"))? {
            // A thread may have ended since it was listed.
            let Ok(line) = fs::read_to_string(thread?.path().join("schedstat")) else { continue };
            sum += line.split(' ').next().unwrap_or_default().parse::<f64>()?;
        }
    }
    Ok(sum)
}
