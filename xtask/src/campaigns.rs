//! The long runs, most of them in simulated worlds.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::build::Built;
use crate::suites::{self, Suite};
use crate::tests::{self, Doctests, test_with};
use crate::{Outcome, build, full_size};

/// One campaign of each family, which the gate runs with one seed.
pub(crate) const SAMPLES: &[&str] = &[
    "applications::drawn_applications_keep_every_invariant",
    "applications::drawn_services_keep_every_invariant",
    "backlogs::light_keys_stay_within_their_bounds_and_goodput_returns",
    "clients::drawn_clients_keep_every_invariant",
    "durable::durable_state_is_linearizable_and_conserves_money",
    "durable::money_is_conserved_across_groups",
    "enumeration::no_schedule_gives_the_expected_members_two_views",
    "floors::late_commits_keep_their_order_and_long_transactions_slow_no_read",
    "liars::each_mistake_that_believes_a_liar_is_found",
    "linearizable::counters_are_linearizable_under_faults_and_goodput_returns",
    "linearizable::it_is_one_store_whatever_happens_to_its_nodes",
    "planted::every_planted_mistake_is_found_within_three_seeds",
    "planted_stack::every_loss_between_living_processes_is_found_within_three_seeds",
    "standings::a_formerly_isolated_node_causes_no_wrong_verdict_later",
    "strangers::an_acknowledged_write_is_in_its_callers_database",
    "the_demo_passes_its_audit",
];

/// Runs those of these packages, or of all.
pub(crate) fn samples(root: &Path, packages: Option<&BTreeSet<&str>>) -> Outcome {
    let variables = [("SIMULATION_SEED", "0"), ("NEXTEST_NO_TESTS", "pass")];
    let choice = [&[build::CAMPAIGNS, "--", "--exact"], SAMPLES].concat();
    let Some(packages) = packages else { return test_with(root, &variables, &choice) };
    let all = Built::campaigns(root)?;
    let chosen = all.test_programs().map(|program| program.package_name).filter(|package| packages.contains(package));
    let chosen = BTreeSet::from_iter(chosen);
    if chosen.is_empty() {
        return Ok(());
    }
    let selection = build::selection_of(&chosen);
    tests::run(root, &variables, &Vec::from_iter(selection.iter().map(String::as_str).chain(choice)), Doctests::Skip)
}

/// The campaigns of these suites, and the full form of their long tests.
pub(crate) fn of_suites(root: &Path, suites: &[Suite]) -> Outcome {
    let packages = suites::packages(suites);
    let selection = build::selection_of(&packages);
    let args = Vec::from_iter(selection.iter().map(String::as_str).chain([build::CAMPAIGNS]));
    tests::run(root, &[], &args, Doctests::Skip).and(full_size::run(root, &[], |package| packages.contains(package)))
}

/// The long campaigns in simulated worlds and, without arguments, the full form of each long test.
pub(crate) fn run(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter([build::CAMPAIGNS].into_iter().chain(args.iter().map(String::as_str))))?;
    if args.is_empty() { full_size::run(root, &[], |_| true) } else { Ok(()) }
}

/// The scenarios, the property tests and the interleavings, with seeds from the clock. A failure names its seed.
pub(crate) fn fresh(root: &Path) -> Outcome {
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    let scenarios = crate::sim::run(root, &["--each", "2", "--fresh"].map(String::from));
    let variables = ["PROPTEST_RNG_SEED", "SHUTTLE_RANDOM_SEED"].map(|name| (name, seed.as_str()));
    test_with(root, &variables, &[])
        .and(test_with(root, &variables, &[build::CAMPAIGNS]))
        .and(full_size::run(root, &variables, |_| true))
        .and(scenarios)
}
