//! The trials that all protocols go through. They run in virtual time, so the machine does not affect the results.

pub(crate) mod crash;
pub(crate) mod lifeguard;
pub(crate) mod rapid;
mod views;

use cluster_failure::{PauseBudget, VoteRule};
use cluster_gossip::{PlanKind, SwimConfig};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::contender::{Contender, Setting};
use crate::foca_node::FocaNode;
use crate::memberlist::Memberlist;
use crate::ours::Ours;
use crate::world::World;

type Make = fn(Setting) -> Box<dyn Contender>;

/// The number of worlds per cell.
pub(crate) const SEEDS: u64 = 5;

/// The contenders, with their settings for a local network.
const RIVALS: [(&str, Make); 3] = [
    ("ours, lan()", |setting| Box::new(Ours::new(setting, SwimConfig::lan()))),
    ("foca 2, new_lan(n)", |setting| Box::new(World::new(setting, |i, seed| FocaNode::new(i, setting.nodes, seed)))),
    ("memberlist's rules, LAN", |setting| Box::new(World::new(setting, Memberlist::new))),
];

/// Our engine without its additions to SWIM: every node probes all others in turn, one accuser is enough, and a verdict
/// comes 4 s after the last sign of life. This is neither another implementation of SWIM nor SWIM's own suspicion.
const PLAIN: (&str, Make) = ("our engine, plain plan", |setting| Box::new(Ours::new(setting, plain())));

/// Which protocols to run.
#[derive(Debug, clap::Args)]
pub(crate) struct Choice {
    /// Runs only these protocols. The seeds are fixed, so their rows are the same as in a full run.
    #[arg(long, value_delimiter = ',', value_parser = ["ours", "foca", "memberlist", "plain"])]
    only: Vec<String>,
}

impl Choice {
    fn among(&self, all: impl IntoIterator<Item = (&'static str, Make)>) -> Vec<(&'static str, Make)> {
        let is_chosen = |name: &str| self.only.is_empty() || self.only.iter().any(|word| name.contains(word));
        all.into_iter().filter(|(name, _)| is_chosen(name)).collect()
    }
}

/// Runs one world for each item, as many at once as there are cores. The results are in the order of the items.
fn on_all_cores<T: Sync, R: Send + Sync>(items: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let slots: Vec<(&T, OnceLock<R>)> = items.iter().map(|item| (item, OnceLock::new())).collect();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((item, result)) = slots.get(next.fetch_add(1, Ordering::Relaxed)) {
                    result.get_or_init(|| run(item));
                }
            });
        }
    });
    slots.into_iter().filter_map(|(_, result)| result.into_inner()).collect()
}

fn plain() -> SwimConfig {
    let mut config = SwimConfig::lan();
    config.plan = PlanKind::RoundRobin;
    let ms = Duration::from_millis;
    config.budget = PauseBudget::new(ms(2_700), ms(1_000), ms(300)).expect("above zero").with_votes(VoteRule::One);
    config
}
