//! Which steps belong to the gate and to each suite.

use clap::ValueEnum;

use crate::cli::{CiArgs, Step};
use crate::suites::Suite;

/// The steps after this one belong to suites.
const LAST_OF_GATE: Step = Step::Samples;

const fn of_suite(suite: Suite) -> &'static [Step] {
    match suite {
        Suite::Membership => &[Step::Examples, Step::Campaigns, Step::Planted, Step::Scenarios],
        Suite::Links => &[Step::Examples, Step::Integration, Step::Campaigns],
        Suite::Durable => &[Step::Campaigns],
        Suite::Processes => &[Step::Integration],
        Suite::Raft => &[Step::Integration, Step::Campaigns],
        Suite::Rivals => &[Step::Bench, Step::Fuzz, Step::Restate, Step::Dbos],
        Suite::Roll => &[Step::Roll],
        Suite::Docker => &[Step::Docker],
        Suite::Kubernetes => &[Step::Kubernetes],
        Suite::Databases
        | Suite::Openapi
        | Suite::Clients
        | Suite::Drift
        | Suite::Fresh
        | Suite::Idle
        | Suite::AwsLcRs
        | Suite::Fips
        | Suite::Coverage => &[],
    }
}

fn all() -> impl Iterator<Item = Step> {
    Step::value_variants().iter().copied()
}

pub(super) fn of_suites(suites: &[Suite]) -> Vec<Step> {
    all().filter(|step| suites.iter().any(|suite| of_suite(*suite).contains(step))).collect()
}

pub(super) fn of_args(args: &CiArgs) -> Vec<Step> {
    if !args.only.is_empty() {
        return all().filter(|step| args.only.contains(step)).collect();
    }
    let has_suites = args.all || args.from > Some(LAST_OF_GATE);
    all().filter(|step| Some(*step) >= args.from && (has_suites || *step <= LAST_OF_GATE)).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Task};

    fn steps(words: &str) -> Result<Vec<Step>, clap::Error> {
        match Cli::try_parse_from(format!("xtask {words}").split_whitespace())?.task {
            Task::Ci(args) => Ok(of_args(&args)),
            Task::Suite { suites, .. } => Ok(of_suites(&suites)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn steps_are_chosen_by_name_and_keep_their_order() {
        assert_eq!(steps("ci --only fuzz,format --only api").unwrap(), [Step::Format, Step::Api, Step::Fuzz]);
        assert_eq!(steps("ci --from deploy").unwrap(), [Step::Deploy, Step::Samples]);
        assert_eq!(steps("ci --from restate").unwrap(), [Step::Restate, Step::Dbos, Step::Roll]);
        assert_eq!(steps("suite durable processes").unwrap(), [Step::Integration, Step::Campaigns]);
        assert!(steps("ci --only test").unwrap_err().to_string().contains("possible values: format, tidy"));
        assert!(steps("ci --from tests --only format").is_err());
        assert!(steps("suite").is_err());
    }

    #[test]
    fn each_step_is_in_the_gate_or_in_a_suite() {
        assert_eq!([steps("ci").unwrap(), of_suites(Suite::value_variants())].concat(), Step::value_variants());
        assert_eq!(steps("ci --all").unwrap(), Step::value_variants());
    }
}
