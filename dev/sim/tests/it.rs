//! Samples of what `cargo xtask sim` runs at large: no forged report, short schedule or returning node gets a living
//! process declared failed.

use cluster_sim::catalogue::entry;
use cluster_sim::leaders::Schedule;
use cluster_sim::{returns, verdicts};
use cluster_testkit::play::run;
use cluster_testkit::scenario::Level;
use outside_tools::{first_of, sized};

/// A few seeds, for CI. `cargo xtask sim forged-ends forged-of-stopped` runs any number of seeds.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn no_forged_report_of_a_kernel_gets_a_living_process_declared_failed() {
    for name in ["forged-ends", "forged-of-stopped"] {
        let entry = entry(name).expect("it is in the catalogue");
        for seed in 0..sized(5, 200) {
            let outcome = run(&entry.scenario(seed), Level::L0, seed);
            assert!(outcome.findings.is_empty(), "{name} {seed}: {:?}", outcome.findings);
        }
    }
}

/// `cargo xtask sim verdicts` plays three steps on two to five nodes.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn no_schedule_of_two_steps_on_three_nodes_makes_a_false_report() {
    for (seed, schedule) in Schedule::all(3, 2).iter().enumerate().step_by(sized(23, 1)) {
        for pace in verdicts::PACES {
            let outcome = run(&verdicts::scenario(schedule, pace), Level::L0, seed as u64);
            assert_eq!(outcome.findings, [], "{schedule}, {pace:?} apart");
        }
    }
}

/// `cargo xtask sim returns` runs thousands. In 387, a liar raises the incarnation of a member that is held to be failed,
/// and has it forgotten. In 4,249, it invents another process of such a member.
#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn returning_nodes_convict_nobody_even_if_one_of_them_lies() {
    for seed in first_of(1, 380..390).chain([4_249]) {
        assert_eq!(returns::run_world(seed), [""; 0], "seed {seed}");
    }
}
