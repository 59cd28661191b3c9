//! The trials that all protocols go through. They run in virtual time, so the machine does not affect the results.

pub(crate) mod crash;
pub(crate) mod lifeguard;
pub(crate) mod rapid;
mod views;

use cluster_failure::{PauseBudget, VoteRule};
use cluster_gossip::{PlanKind, SwimConfig};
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

fn plain() -> SwimConfig {
    let mut config = SwimConfig::lan();
    config.plan = PlanKind::RoundRobin;
    let ms = Duration::from_millis;
    config.budget = PauseBudget::new(ms(2_700), ms(1_000), ms(300)).expect("above zero").with_votes(VoteRule::One);
    config
}
