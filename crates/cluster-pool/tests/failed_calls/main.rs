//! Limits how many of a client's calls fail in each of 150 drawn scenarios of partial faults.

mod scenario;

use outside_tools::sized;

use scenario::Scenario;

/// By seed. Each is the highest count that is not clearly above the best that an earlier client has reached: their
/// difference is at most four times the root of their sum, which is its standard deviation between equally good
/// clients. Chance exceeds that once in 30,000 comparisons.
///
/// With hanging requests beside a very hot key, the best count leaves out a client that avoided a server at its first
/// timeout, because it also did so for one long query.
const FAILED_MAX: [u64; 150] = [
    52, 120, 21, 41, 39, 1_091, 16, 39, 16, 1_690, 16, 27, 16, 33, 1_362, 18, 33, 16, 407, 88, 27, 16, 16, 387, 33, 39,
    16, 16, 46, 514, 16, 39, 16, 30, 70, 27, 30, 16, 594, 48, 39, 180, 16, 16, 16, 33, 16, 27, 96, 71, 16, 16, 525, 25,
    16, 16, 16, 513, 16, 30, 102, 16, 16, 31, 16, 59, 44, 16, 25, 16, 16, 16, 196, 46, 16, 16, 37, 16, 330, 157, 16,
    16, 1_509, 46, 165, 16, 876, 16, 16, 392, 176, 31, 16, 23, 35, 918, 1_577, 21, 16, 16, 16, 16, 16, 525, 44, 16, 16,
    30, 16, 37, 16, 68, 16, 16, 39, 175, 167, 44, 41, 31, 16, 65, 16, 16, 65, 30, 16, 35, 16, 16, 120, 194, 16, 33, 16,
    51, 16, 39, 16, 181, 16, 90, 16, 46, 41, 165, 100, 30, 16, 16,
];

/// The scenarios for which those limits were measured.
const FINGERPRINT: u64 = 0xd57f_fd43;

#[test]
#[expect(clippy::print_stdout, reason = "the counts explain a failure")]
fn no_scenario_fails_more_calls_than_its_limit() {
    let fingerprint = (0..150).fold(0, |all, seed| all ^ Scenario::draw(seed).fingerprint());
    assert_eq!(fingerprint, FINGERPRINT, "other scenarios need other limits: measure them before changing the client");
    let mut regressions = Vec::new();
    for (seed, limit) in (0..sized(4, 150)).zip(FAILED_MAX) {
        let scenario = Scenario::draw(seed);
        let failed = scenario.failed_calls();
        println!("seed {seed}: {failed} calls failed, and {limit} may");
        if failed > limit {
            regressions.push(format!("{failed} calls failed, and {limit} may, in {scenario:?}"));
        }
    }
    assert!(regressions.is_empty(), "{}", regressions.join("\n"));
}

/// Simulated worlds run faster with it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
