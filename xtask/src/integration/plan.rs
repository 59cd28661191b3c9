//! Which tests exist, which stage they belong to, and what they need.

use std::path::{Path, PathBuf};

use super::sandbox;
use crate::build::Built;
use crate::cli::IntegrationArgs;
use crate::suites::Suite;

/// Where the tests of a stage are, and how they are run.
#[derive(Debug)]
struct Place {
    stage: &'static str,
    /// The suite that runs its ignored tests.
    suite: Suite,
    package: &'static str,
    /// The folder that contains the package.
    within: &'static str,
    target: &'static str,
    /// The modules of the test binary that belong to the stage; empty for all of them.
    modules: &'static [&'static str],
    /// How many tests run at once: tests that measure short times run alone, tests that mostly wait do not.
    at_once: usize,
    /// Whether they need networks of their own.
    networks: bool,
}

/// The stage that needs released programs. A test belongs to the first place that has it, so this stage comes first.
const ROLL: &str = "roll";

const PLACES: [Place; 10] = [
    Place {
        stage: ROLL,
        suite: Suite::Roll,
        package: "cluster-agent",
        within: "crates",
        target: "it",
        modules: &["roll"],
        at_once: 1,
        networks: true,
    },
    Place {
        stage: ROLL,
        suite: Suite::Roll,
        package: "wallet-trials",
        within: "dev",
        target: "released",
        modules: &["roll"],
        at_once: 1,
        networks: false,
    },
    Place {
        stage: ROLL,
        suite: Suite::Roll,
        package: "raft_kv",
        within: "examples",
        target: "processes",
        modules: &["roll"],
        at_once: 1,
        networks: true,
    },
    Place {
        stage: "links",
        suite: Suite::Links,
        package: "cluster-pool",
        within: "crates",
        target: "loopback",
        modules: &[],
        at_once: 1,
        networks: false,
    },
    Place {
        stage: "links",
        suite: Suite::Links,
        package: "cluster-manager",
        within: "crates",
        target: "loopback",
        modules: &[],
        at_once: 1,
        networks: false,
    },
    Place {
        stage: "links",
        suite: Suite::Links,
        package: "cluster-manager",
        within: "crates",
        target: "threads",
        modules: &["churn"],
        at_once: 1,
        networks: false,
    },
    Place {
        stage: "processes",
        suite: Suite::Processes,
        package: "cluster-agent",
        within: "crates",
        target: "it",
        modules: &["life", "bad_days", "changes", "exhaustion", "identity", "talking", "measured", "soak"],
        at_once: 1,
        networks: false,
    },
    Place {
        stage: "network",
        suite: Suite::Processes,
        package: "cluster-agent",
        within: "crates",
        target: "it",
        modules: &["network"],
        at_once: 3,
        networks: true,
    },
    Place {
        stage: "voters",
        suite: Suite::Processes,
        package: "cluster-agent",
        within: "crates",
        target: "it",
        modules: &["voters"],
        at_once: 6,
        networks: true,
    },
    Place {
        stage: "raft",
        suite: Suite::Raft,
        package: "raft_kv",
        within: "examples",
        target: "processes",
        modules: &[],
        at_once: 1,
        networks: true,
    },
];

/// The programs that the agent's tests look for in its directory. Each has the name of its package.
const BESIDE_THE_AGENT: [&str; 3] = ["counter", "wallet", "cluster-durable"];

/// The module whose tests need an optimised agent and an idle machine, and so are in no suite.
const MEASUREMENTS: &str = "measured";

/// Needs a free CPU: a sender keeps an interface busy from a queue of a few packets only if it is woken promptly.
const RUNS_ALONE: &str = "network::queues::large_bodies_queue_little_at_a_slow_interface_whichever_side_sends";

/// Takes minutes, so `--quick` leaves it out: whole modules, and single tests.
const LONG: [&str; 6] = [
    "churn",
    MEASUREMENTS,
    "two_hundred_pods_that_came_and_went_cost_little_and_a_partition_still_heals",
    "a_full_disk_costs_one_node_until_there_is_room",
    "a_leader_that_stood_still_says_nothing_old",
    "the_group_carries_on_without_a_node_that_is_isolated_deaf_or_mute",
];

/// A stage with the tests to run.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) program: PathBuf,
    /// The directory in which `cargo test` would run it.
    pub(super) dir: PathBuf,
    pub(super) at_once: usize,
    pub(super) networks: bool,
    pub(super) tests: Vec<Test>,
}

#[derive(Debug)]
pub(super) struct Test {
    /// With its modules, as the test binary prints it.
    pub(super) name: String,
}

impl Stage {
    /// Why this stage cannot run here, if so.
    pub(super) fn obstacle(&self, args: &IntegrationArgs) -> Option<String> {
        match (self.networks, args.no_netns) {
            (false, _) => None,
            (true, true) => Some("--no-netns".into()),
            (true, false) => sandbox::obstacle(),
        }
    }
}

/// The stage that runs a test of a package's target, if there is one.
pub(crate) fn stage_of(package: &str, target: &str, test: &str) -> Option<&'static str> {
    place_of(package, target, test).map(|place| place.stage)
}

/// The suite that runs a test although it is ignored, if there is one.
pub(crate) fn suite_of(package: &str, target: &str, test: &str) -> Option<Suite> {
    place_of(package, target, test).filter(|_| module(test) != MEASUREMENTS).map(|place| place.suite)
}

fn place_of(package: &str, target: &str, test: &str) -> Option<Place> {
    PLACES.into_iter().find(|place| place.package == package && place.target == target && place.has(test))
}

/// Builds the test binaries, and finds the requested tests.
pub(super) fn build(root: &Path, args: &IntegrationArgs) -> Result<Vec<Stage>, String> {
    let is_for_suites = !args.suites.is_empty();
    let has_measurements = !args.quick && !is_for_suites;
    let places = Vec::from_iter(PLACES.into_iter().filter(|place| (place.stage == ROLL) == args.releases.is_some()));
    let builds = if args.debug { vec![Built::workspace(root)?] } else { build_release(root, &places)? };
    let mut stages = Vec::new();
    for place in places {
        let mut programs = builds.iter().flat_map(Built::test_programs);
        let program = programs.find(|it| it.package == place.package && it.target == place.target);
        let program = program.ok_or_else(|| format!("{} has no test {}", place.package, place.target))?;
        let all = program.names(&[])?;
        let ignored = program.names(&["--ignored"])?;
        let is_in_suites = |name: &String| {
            ignored.contains(name)
                && suite_of(place.package, place.target, name).is_some_and(|it| args.suites.contains(&it))
        };
        let is_here = |name: &str| stage_of(place.package, place.target, name) == Some(place.stage);
        let tests = all.into_iter().filter(|name| is_here(name) && wanted(place.stage, name, &ignored, args));
        let tests = tests.filter(|name| !is_for_suites || is_in_suites(name));
        let (alone, together) = tests.map(|name| Test { name }).partition(|test| test.name == RUNS_ALONE);
        let at_once = if !has_measurements && place.stage == "processes" { 2 } else { place.at_once };
        stages.extend([(together, at_once), (alone, 1)].map(|(tests, at_once)| Stage {
            name: place.stage,
            dir: root.join(place.within).join(place.package),
            at_once,
            networks: place.networks,
            tests,
            program: program.path.into(),
        }));
    }
    Ok(stages)
}

/// The agent is built alone, so that it is the one that users get. The other packages share one build, because their
/// features differ, and each alone would compile the whole stack again.
fn build_release(root: &Path, places: &[Place]) -> Result<Vec<Built>, String> {
    let mut agent = vec!["build", "--release", "--features=process-tests"];
    let mut others = vec!["build", "--release", "--features=cluster-durable/tool"];
    others.extend(BESIDE_THE_AGENT.into_iter().flat_map(|program| ["--package", program, "--bin", program]));
    for place in places {
        let command = if place.package == "cluster-agent" { &mut agent } else { &mut others };
        command.extend(["--package", place.package, "--test", place.target]);
    }
    [agent, others].iter().map(|command| Built::by(root, command)).collect()
}

impl Place {
    fn has(&self, test: &str) -> bool {
        self.modules.is_empty() || self.modules.contains(&module(test))
    }
}

fn module(test: &str) -> &str {
    test.split("::").next().unwrap_or_default()
}

fn wanted(stage: &str, test: &str, ignored: &[String], args: &IntegrationArgs) -> bool {
    // `cargo xtask test` runs the tests that are not ignored.
    let is_long = test.split("::").any(|part| LONG.contains(&part));
    let in_share = !args.quick || ignored.iter().any(|name| name == test) && !is_long;
    let full = format!("{stage}::{test}");
    in_share && (args.filter.is_empty() || args.filter.iter().any(|part| full.contains(part.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_share_is_what_the_tests_leave_out_and_is_not_long() {
        let ignored = ["network::cut".to_owned(), "measured::sixteen".to_owned()];
        let quick = IntegrationArgs { quick: true, ..Default::default() };
        assert!(wanted("network", "network::cut", &ignored, &quick));
        assert!(!wanted("processes", "measured::sixteen", &ignored, &quick));
        assert!(!wanted("processes", "life::meet", &ignored, &quick));
        let all = IntegrationArgs::default();
        assert!(
            wanted("processes", "life::meet", &ignored, &all)
                && wanted("processes", "measured::sixteen", &ignored, &all)
        );
    }

    #[test]
    fn a_test_belongs_to_one_stage_or_to_none() {
        assert_eq!(stage_of("cluster-agent", "it", "network::cut"), Some("network"));
        assert_eq!(stage_of("cluster-agent", "it", "life::meet"), Some("processes"));
        assert_eq!(stage_of("cluster-agent", "it", "commands::help"), None);
        assert_eq!(stage_of("cluster-pool", "loopback", "many::meet"), Some("links"));
        assert_eq!(stage_of("raft_kv", "processes", "roll::forward"), Some("roll"));
        assert_eq!(stage_of("raft_kv", "processes", "killed"), Some("raft"));
        assert_eq!(stage_of("cluster-testkit", "it", "many::meet"), None);
    }

    #[test]
    fn a_filter_is_any_part_of_stage_and_name() {
        let some = IntegrationArgs { filter: vec!["network".into(), "::meet".into()], ..Default::default() };
        assert!(wanted("network", "network::cut", &[], &some) && wanted("processes", "life::meet", &[], &some));
        assert!(!wanted("processes", "life::killed", &[], &some));
    }
}
