//! The long runs on the optimised stack.

use std::path::Path;
use std::time::UNIX_EPOCH;

use crate::tests::test_with;
use crate::{Outcome, build, full_size};

/// The long campaigns in simulated worlds and, without arguments, the full form of each long test.
pub(crate) fn run(root: &Path, args: &[String]) -> Outcome {
    test_with(root, &[], &Vec::from_iter([build::CAMPAIGNS].into_iter().chain(args.iter().map(String::as_str))))?;
    if args.is_empty() { full_size::run(root, &[]) } else { Ok(()) }
}

/// The scenarios, the property tests and the interleavings, with seeds from the clock. A failure names its seed.
pub(crate) fn fresh(root: &Path) -> Outcome {
    let seed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    let scenarios = crate::sim::run(root, &["--each", "2", "--fresh"].map(String::from));
    let variables = ["PROPTEST_RNG_SEED", "SHUTTLE_RANDOM_SEED"].map(|name| (name, seed.as_str()));
    test_with(root, &variables, &[])
        .and(test_with(root, &variables, &[build::CAMPAIGNS]))
        .and(full_size::run(root, &variables))
        .and(scenarios)
}
