//! Clusters whose nodes all start at the same moment, with little CPU time: how long they take to form, and what each
//! join costs.

use std::fmt;
use std::time::Duration;

use cluster_testkit::internal::EngineWorldInternals;
use cluster_testkit::world::{Traffic, Work};
use cluster_testkit::{EngineWorld, WorldConfig};

const SIZES: [usize; 4] = [128, 250, 500, 2_000];

/// The share of a core that each node has.
const CORES: f64 = 0.1;

const STEP: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(300);

/// The counts include this long after the cluster has formed, so that postponed work and late verdicts show.
const AFTERWARDS: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Through {
    OneSeed,
    /// As after a power cut: each node remembers the addresses of all others.
    StateFiles,
}

#[derive(Debug)]
struct Start {
    nodes: usize,
    /// When every application saw every member, and all control links were up.
    formed: Option<Duration>,
    links: usize,
    suspected: usize,
    failed: usize,
    sent: Traffic,
    work: Work,
}

impl Start {
    fn run(nodes: usize, cores: f64, through: Through, seed: u64) -> Self {
        let mut world = EngineWorld::new(WorldConfig::default(), seed);
        world.limit_cpu(cores);
        match through {
            Through::OneSeed => world.start_cluster(nodes),
            Through::StateFiles => {
                (0..nodes).for_each(|i| world.start(i, &Vec::from_iter((0..nodes).filter(|other| *other != i))));
            }
        }
        let formed = form(&mut world, nodes);
        world.run_for(AFTERWARDS);
        Self {
            nodes,
            formed,
            links: (0..nodes).map(|i| world.engine(i).swim().wanted_links().len()).sum::<usize>() / 2,
            suspected: world.count("suspected"),
            failed: world.count("failed"),
            sent: world.sent(),
            work: world.work(),
        }
    }

    fn for_each_node(&self, count: u64) -> f64 {
        count as f64 / self.nodes as f64
    }
}

fn form(world: &mut EngineWorld, nodes: usize) -> Option<Duration> {
    let mut pairs = 0;
    while world.now().since_origin() < TIMEOUT {
        let seen = world.trace().len();
        world.run_for(STEP);
        pairs += world.trace()[seen..].iter().filter(|reported| reported.kind.as_str() == "joined").count();
        let is_linked = |i: usize| {
            let swim = world.engine(i).swim();
            swim.wanted_links().iter().all(|(node, _)| swim.is_linked(node))
        };
        if pairs >= nodes * (nodes - 1) && (0..nodes).all(is_linked) {
            return Some(world.now().since_origin());
        }
    }
    None
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let formed = self.formed.map_or_else(|| "never".to_owned(), |formed| format!("{formed:.1?}"));
        write!(f, "{formed} | {} | {} |", self.suspected, self.failed)?;
        let counts = [
            self.links as u64,
            self.sent.dials,
            self.work.failures,
            self.work.signatures,
            self.sent.requests,
            self.sent.datagrams,
            self.sent.wire / 1_000,
            self.work.cpu_time().as_millis() as u64,
        ];
        counts.into_iter().try_for_each(|count| write!(f, " {:.1} |", self.for_each_node(count)))
    }
}

/// Returns whether every cluster formed, and no member was declared failed.
pub(super) fn print(seed: u64, nodes_max: usize) -> bool {
    println!(
        "### Simultaneous starts\n\nEach node has {CORES} cores. From the links on, each figure is the mean for one node.\n"
    );
    print!("| nodes | through | formed | suspected | failed ");
    println!("| links needed | dials | timeouts and refusals | signatures | requests | datagrams | kB | CPU, ms |");
    println!("|{}", "---:|".repeat(13));
    let mut is_good = true;
    for nodes in SIZES.into_iter().filter(|nodes| *nodes <= nodes_max) {
        for (through, name) in [(Through::OneSeed, "one seed"), (Through::StateFiles, "state files")] {
            let start = Start::run(nodes, CORES, through, seed);
            println!("| {nodes} | {name} | {start}");
            is_good &= start.formed.is_some() && start.failed == 0;
        }
    }
    is_good
}

#[cfg(test)]
mod tests {
    use outside_tools::{first_of, sized};

    use super::*;

    /// The least is ten dials a node, and two signatures at each end of each.
    #[test]
    fn a_simultaneous_start_repeats_little_work_at_either_size() {
        for through in first_of(1, [Through::OneSeed, Through::StateFiles]) {
            let [small, large] = sized([32, 64], [64, 128]).map(|nodes| Start::run(nodes, CORES, through, 1));
            for start in [&small, &large] {
                let shown = format!("{through:?}: {start:?}");
                assert!(start.formed.is_some_and(|formed| formed < Duration::from_secs(10)), "{shown}");
                assert_eq!((start.suspected, start.failed), (0, 0), "{shown}");
                assert!(start.sent.dials <= 2 * start.links as u64, "{shown}");
                assert!(start.for_each_node(start.work.signatures) <= 2.0 * 40.0, "{shown}");
                assert!(start.for_each_node(start.work.failures) <= 2.0, "{shown}");
                assert!(start.for_each_node(start.sent.requests) <= 100.0, "{shown}");
            }
            assert!(large.sent.wire <= 4 * small.sent.wire, "{small:?} {large:?}");
            assert!(large.work.cpu_time() <= 4 * small.work.cpu_time(), "{small:?} {large:?}");
        }
    }

    /// The seed's handshakes alone take longer than a dial may.
    #[test]
    fn an_overloaded_seed_slows_a_start_down_but_does_not_stop_it() {
        let start = Start::run(128, 1.0 / 64.0, Through::OneSeed, 1);
        assert!(start.formed.is_some_and(|formed| formed > Duration::from_secs(5)), "{start:?}");
        assert_eq!(start.failed, 0, "{start:?}");
    }
}
