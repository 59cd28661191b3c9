//! Rounds of overlapping faults of the nodes and of their database.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager::types::{Rng, Seed};
use outside_tools::postgres::Postgres;
use outside_tools::processes::Signal;
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::customers::Customers;
use crate::fleet::{Fleet, SMALL_CACHE, VOTERS};

const NODES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Holds up all commits for a moment, so that a fault strikes in the middle of one.
const DELAY_COMMITS: &str = "BEGIN; LOCK durable_receipts IN SHARE MODE; SELECT pg_sleep(0.6); COMMIT";

const BREAK_CONNECTIONS: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'cluster-durable'";

struct Chaos {
    fleet: Fleet,
    database: Postgres,
    draws: Rng,
    /// Of the process that each node runs; `None` if the nodes keep theirs.
    names: Option<BTreeMap<&'static str, String>>,
    stopped: Vec<&'static str>,
    paused: Vec<&'static str>,
}

pub(crate) async fn run(minutes: u16, seed: u64, has_voters: bool) -> Result<(), Failure> {
    let database = Postgres::new().await?;
    let mut fleet = Fleet::new(Some(database.url()), if has_voters { &VOTERS } else { &[] }).await?;
    fleet.arguments.push(SMALL_CACHE.into());
    let customers = Customers::new(&fleet);
    let (draws, names) = (Seed::new(seed).stream(), (!has_voters).then(BTreeMap::new));
    let mut chaos = Chaos { fleet, database, draws, names, stopped: NODES.into(), paused: Vec::new() };
    chaos.mend().await?;
    let end = Instant::now() + Duration::from_secs(60 * u64::from(minutes));
    let rounds = async {
        while Instant::now() < end {
            let mut faults = Vec::new();
            let mut nodes = NODES;
            chaos.draws.shuffle(&mut nodes);
            for node in &nodes[..1 + chaos.draws.below(3) as usize] {
                faults.push(chaos.strike(node).await?);
                sleep(Duration::from_millis(16 << chaos.draws.below(10))).await;
            }
            customers.report(&faults.join(", "), &chaos.mend().await?);
        }
        Ok(())
    };
    customers.endure(rounds).await
}

impl Chaos {
    fn name(&self, node: &str) -> String {
        self.names.as_ref().map_or_else(|| node.to_owned(), |names| names[node].clone())
    }

    /// Returns the fault in words.
    async fn strike(&mut self, node: &'static str) -> Result<String, Failure> {
        let mut _delay = None;
        if self.draws.below(2) == 0 {
            let mut psql = self.database.program("psql");
            psql.args(["-Xqo/dev/null", "-c", DELAY_COMMITS]).stderr(std::process::Stdio::null());
            _delay = Some(psql.kill_on_drop(true).spawn()?);
            sleep(Duration::from_millis(300)).await;
        }
        Ok(match self.draws.below(12) {
            0..3 => {
                self.stop(node, Signal::KILL).await?;
                format!("kill {node}")
            }
            3 | 4 => {
                self.stop(node, Signal::TERM).await?;
                format!("stop {node}")
            }
            5..8 if !self.stopped.contains(&node) => {
                self.fleet.processes.signal(&self.name(node), Signal::STOP)?;
                self.paused.push(node);
                format!("pause {node}")
            }
            8 => {
                for node in NODES {
                    self.stop(node, Signal::KILL).await?;
                }
                "kill all".into()
            }
            9 => {
                self.database.sql(BREAK_CONNECTIONS).await?;
                "disconnect".into()
            }
            _ => {
                self.database.crash();
                sleep(Duration::from_millis(16 << self.draws.below(10))).await;
                self.database.restart().await?;
                "crash database".into()
            }
        })
    }

    async fn stop(&mut self, node: &'static str, signal: Signal) -> Result<(), Failure> {
        if !self.stopped.contains(&node) {
            self.fleet.stop(&self.name(node), signal).await?;
            self.paused.retain(|paused| *paused != node);
            self.stopped.push(node);
        }
        Ok(())
    }

    async fn mend(&mut self) -> Result<String, Failure> {
        for node in std::mem::take(&mut self.paused) {
            self.fleet.processes.signal(&self.name(node), Signal::CONT)?;
        }
        for node in std::mem::take(&mut self.stopped) {
            if let Some(names) = &mut self.names {
                names.insert(node, self.fleet.new_name());
            }
            self.fleet.start(&self.name(node)).await?;
        }
        self.fleet.settle().await
    }
}
