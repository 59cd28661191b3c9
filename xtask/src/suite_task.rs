//! `cargo xtask suite`: runs the named suites, or one of them with options.

use std::path::Path;

use clap::Parser;

use crate::suites::Suite;
use crate::{Outcome, campaigns, ci, coverage, databases, docker, drift, idle, kubernetes, roll, tests};

pub(crate) fn run(root: &Path, suites: &[Suite], options: &[String]) -> Outcome {
    ci::set_variables()?;
    match (suites, options) {
        (_, []) => {
            let mut outcomes = vec![ci::suites(root, suites)];
            for suite in suites {
                outcomes.push(run_on_request(root, *suite));
            }
            ci::all(outcomes)
        }
        ([Suite::Roll], _) => roll::run(root, parse(options)),
        ([Suite::Docker], _) => docker::run(root, &parse(options)),
        ([Suite::Kubernetes], _) => kubernetes::run(root, options),
        ([Suite::Databases], _) => databases::run(root, &parse(options)),
        ([Suite::Idle], _) => idle::run(root, parse(options)),
        ([Suite::Coverage], _) => coverage::run(root, &parse(options)),
        _ => Err("options need a single suite: roll, docker, kubernetes, databases, idle or coverage".into()),
    }
}

/// Ends the program for `--help` and for a mistake, as the parser of the whole command line does.
fn parse<T: Parser>(options: &[String]) -> T {
    T::parse_from(["cargo xtask suite NAME --"].into_iter().chain(options.iter().map(String::as_str)))
}

/// Runs a suite on request. The others consist of steps of `cargo xtask ci --all`.
fn run_on_request(root: &Path, suite: Suite) -> Outcome {
    match suite {
        Suite::Databases => databases::run(root, &parse(&[])),
        Suite::Openapi => tests::openapi(root),
        Suite::Clients => tests::clients(root),
        Suite::Drift => drift::run(root),
        Suite::Fresh => campaigns::fresh(root),
        Suite::Idle => idle::run(root, parse(&[])),
        Suite::AwsLcRs => tests::crypto(root, "aws-lc-rs"),
        Suite::Fips => tests::crypto(root, "fips"),
        Suite::Coverage => coverage::run(root, &parse(&[])),
        Suite::Membership
        | Suite::Links
        | Suite::Durable
        | Suite::Processes
        | Suite::Raft
        | Suite::Rivals
        | Suite::Roll
        | Suite::Docker
        | Suite::Kubernetes => Ok(()),
    }
}
