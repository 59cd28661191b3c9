//! Applications drawn from a seed, whose first node shuts down at a drawn moment. If its report is clean, everything that
//! it had finished or acknowledged has arrived. They are in this crate because gRPC calls are among their work.
//!
//! `SIMULATION_SEED=A..B cargo xtask test drawn_shutdowns` runs other seeds.

mod work;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::types::{Rng, Seed};
use cluster_sites::internal::Bug;
use cluster_testkit::internal::SEED_VARIABLE;
use cluster_testkit::net::{Bandwidth, Latency, LinkModel};
use cluster_testkit::{StackConfig, StackWorld};
use outside_tools::sized;

use work::{Kind, Ledger, Work};

const S: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Application {
    path: LinkModel,
    work: Vec<Work>,
    /// From the beginning of the work.
    shutdown_at: Duration,
    timeout: Duration,
    /// From the beginning of the shutdown, when the path between the two nodes dies.
    cut_at: Option<Duration>,
}

fn pick<T: Copy>(draws: &mut Rng, among: &[T]) -> T {
    among[draws.below(among.len() as u64) as usize]
}

/// Up to 4 s, with every order of magnitude as likely, so that it meets every stage of fast and slow work.
fn moment(draws: &mut Rng) -> Duration {
    Duration::from_millis((12.0 * draws.fraction()).exp2() as u64 - 1)
}

impl Application {
    fn draw(seed: u64) -> Self {
        let draws = &mut Seed::new(seed).derive("shutdown", 0).stream();
        let bandwidth = Bandwidth { bytes_per_s: 1_250_000, queue_bytes: 50_000 };
        let path = LinkModel { bandwidth: (draws.below(2) == 0).then_some(bandwidth), ..LinkModel::lan() }
            .with_latency(Latency::Constant(pick(draws, &[1, 1, 10, 50]) * S / 1_000))
            .with_loss(pick(draws, &[0.0, 0.0, 0.02]));
        let work = (0..pick(draws, &[1, 1, 2, 4])).map(|number| Work {
            number,
            kind: pick(draws, &Kind::ALL),
            is_begun_by_leaver: draws.below(2) == 0,
            len: pick(draws, &[10, 10_000, 300_000, 900_000]),
            delay: if draws.below(2) == 0 { moment(draws) } else { Duration::ZERO },
        });
        Self {
            path,
            work: work.collect(),
            shutdown_at: moment(draws),
            timeout: pick(draws, &[1, 3, 30, 30]) * S,
            cut_at: (draws.below(5) == 0).then(|| moment(draws)),
        }
    }

    /// Returns how much was promised if the report is clean, or else what is missing.
    fn run(&self, seed: u64) -> Result<usize, String> {
        let config = StackConfig { lifelines: true, ..Default::default() };
        let mut world = StackWorld::new(config, seed);
        world.start_cluster(2);
        world.run_for(3 * S);
        world.set_link(self.path.clone());
        let ledger = Arc::new(Ledger::default());
        work::begin(&mut world, &self.work, &ledger);
        world.run_for(self.shutdown_at);

        let leaver = world.cluster(0).clone();
        let mut shutdown = Box::pin(leaver.shutdown(self.timeout));
        let before_cut = self.cut_at.unwrap_or(self.timeout + S);
        let ended = world.block_on(async { tokio::time::timeout(before_cut, &mut shutdown).await });
        let report = ended.unwrap_or_else(|_elapsed| {
            assert!(self.cut_at.is_some(), "seed {seed}: the shutdown has outlasted its timeout");
            world.partition(&[0], &[1]);
            world.block_on(shutdown)
        });
        // A slow reader may still be at work.
        world.run_for(6 * S);
        let (promised, missing) = ledger.settle();
        let must_be_clean = self.cut_at.is_none() && self.timeout == 30 * S;
        match report.is_clean() {
            true if missing.is_empty() => Ok(promised),
            false if !must_be_clean => Ok(0),
            _ => Err(format!("seed {seed}: {missing:?} did not arrive\n{report}{self:#?}")),
        }
    }
}

fn seeds(default: Range<u64>) -> Range<u64> {
    let Ok(given) = std::env::var(SEED_VARIABLE) else { return default };
    let number = |text: &str| text.parse::<u64>().expect("a number, or A..B");
    given.split_once("..").map_or_else(|| number(&given)..number(&given) + 1, |(from, to)| number(from)..number(to))
}

#[test]
fn drawn_shutdowns_are_clean_only_if_all_that_was_finished_has_arrived() {
    let seeds = seeds(0..sized(20, 100));
    let outcomes = Vec::from_iter(seeds.map(|seed| Application::draw(seed).run(seed)));
    let failures = Vec::from_iter(outcomes.iter().filter_map(|outcome| outcome.clone().err()));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let promised: usize = outcomes.iter().flatten().sum();
    assert!(promised >= outcomes.len() / 4, "only {promised} items were put to the test");
}

#[test]
fn a_shutdown_that_cuts_finished_streams_is_found() {
    let planted = Bug::CutsFinishedStreams.plant();
    let is_found = |seed: &u64| Application::draw(*seed).run(*seed).is_err();
    let seed = (0..100).find(is_found).expect("no seed loses anything");
    drop(planted);
    Application::draw(seed).run(seed).unwrap();
}
