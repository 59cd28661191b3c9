//! Compares this client with the released ones: in no drawn scenario may clearly more calls fail than with any of them.
//!
//! `compat/clients` has the counts of the releases, and the script that records them.

mod scenario;

use outside_tools::sized;

use scenario::{Scenario, Symptom};

const RELEASES: [(&str, &str); 3] = [
    ("0.6.0", include_str!("../../../../compat/clients/0.6.0.txt")),
    ("0.7.0", include_str!("../../../../compat/clients/0.7.0.txt")),
    ("0.8.0", include_str!("../../../../compat/clients/0.8.0.txt")),
];

/// A kind of scenario in which one release does better, and why that is accepted.
struct Trade {
    release: &'static str,
    applies: fn(&Scenario) -> bool,
    reason: &'static str,
}

const TRADES: &[Trade] = &[Trade {
    release: "0.6.0",
    applies: |scenario| scenario.fault.symptom == Symptom::Hang && scenario.hot_percent == 50,
    reason: "among many errors on all servers, the timeouts of one do not stand out; 0.6.0 avoided a server at its \
             first timeout, and so also for one long query",
}];

/// If two clients are equally good, and calls fail independently, each failure is as likely to be the one's as the
/// other's. The difference of the counts then has a standard deviation of the root of their sum. Chance exceeds four of
/// those once in 30,000 comparisons, and the full test makes 450.
fn is_clearly_more(failed: u64, other: u64) -> bool {
    failed > other && (failed - other).pow(2) > 4 * 4 * (failed + other)
}

fn recorded(records: &str, seed: u64, scenario: &Scenario) -> u64 {
    let start = format!("{seed} {} ", scenario.fingerprint());
    let count = records.lines().find_map(|line| line.strip_prefix(&start));
    count.unwrap_or_else(|| panic!("seed {seed} has no record: run compat/clients/record.sh")).parse().unwrap()
}

#[test]
#[expect(clippy::print_stdout, reason = "the counts explain a failure")]
fn no_scenario_fails_clearly_more_calls_than_with_a_released_client() {
    let mut regressions = Vec::new();
    for seed in 0..sized(4, 150) {
        let scenario = Scenario::draw(seed);
        let failed = scenario.failed_calls();
        let released = RELEASES.map(|(release, records)| (release, recorded(records, seed, &scenario)));
        println!("seed {seed}: {failed} calls failed, and {released:?}");
        for (release, _) in released.into_iter().filter(|(_, other)| is_clearly_more(failed, *other)) {
            match TRADES.iter().find(|trade| trade.release == release && (trade.applies)(&scenario)) {
                Some(trade) => println!("  accepted against {release}: {}", trade.reason),
                None => regressions.push(format!("{failed} calls failed, against {released:?}, in {scenario:?}")),
            }
        }
    }
    assert!(regressions.is_empty(), "{}", regressions.join("\n"));
}

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
