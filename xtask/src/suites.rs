//! The named suites, which hold what takes too long for the gate.

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Parser, ValueEnum};

use crate::{Outcome, campaigns, ci, coverage, databases, docker, drift, idle, kubernetes, roll, tests};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// The simulator's scenarios and planted bugs, the testkit's campaigns, the crates' examples, and the full-size tests of leases and the manager
    Membership,
    /// The testkit's campaigns, the crates' examples, and the full-size tests of the pool, the manager and gRPC
    Links,
    /// The campaigns and full-size tests of shards and durable state, and the wallet's trials
    Durable,
    /// Agents and voters under real faults, in network namespaces
    Processes,
    /// Raft's campaigns, full-size tests and processes
    Raft,
    /// Clippy on the benchmarks and the fuzzers
    Rivals,
    /// Programs of the last release beside those of this tree, forward and back, and the refusal of older ones
    Roll,
    /// The shipped images and Compose files on a real Docker Engine
    Docker,
    /// The shipped manifests and their manual on a real kubelet
    Kubernetes,
    /// On request: the wallet under load through Patroni, Pgpool-II, and the oldest and newest PostgreSQL
    Databases,
    /// On request: the agent's answers match its OpenAPI description; needs schemathesis
    Openapi,
    /// On request: generated Python, Go and TypeScript clients call the agent; docs/dev/tasks.md lists the tools
    Clients,
    /// On request: the manual's programs in a new project, with the newest dependencies; needs the network
    Drift,
    /// On request: the simulations and the tests with seeds that no run has tried
    Fresh,
    /// On request: nothing is lost or grows in two nearly idle hours; needs Python 3.11, HAProxy, curl and jq
    Idle,
    /// On request: the tests of links, nodes and agents with AWS-LC instead of ring
    AwsLcRs,
    /// On request: the same with its FIPS build; needs CMake, Go and a C compiler
    Fips,
    /// On request: line coverage exceeds 90 % for the links, and 85 % in total; needs cargo-llvm-cov
    Coverage,
}

pub(crate) fn run(root: &Path, suites: &[Suite], options: &[String]) -> Outcome {
    ci::set_variables()?;
    match (suites, options) {
        (_, []) => {
            let mut outcomes = vec![ci::suites(root, suites)];
            for suite in suites {
                outcomes.push(suite.run_beyond_steps(root));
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

impl Suite {
    /// The packages whose campaigns and full-size tests it runs.
    const fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Membership => &["cluster-failure", "cluster-manager", "cluster-sim", "cluster-testkit"],
            Self::Links => &["cluster-grpc", "cluster-manager", "cluster-pool", "cluster-testkit", "systems"],
            Self::Durable => &["cluster-durable", "cluster-shards", "counter", "durable-campaigns", "wallet"],
            Self::Raft => &["cluster-raft", "raft_kv"],
            _ => &[],
        }
    }

    /// Runs a suite on request. The others consist of steps of `cargo xtask ci --all`.
    fn run_beyond_steps(self, root: &Path) -> Outcome {
        match self {
            Self::Databases => databases::run(root, &parse(&[])),
            Self::Openapi => tests::openapi(root),
            Self::Clients => tests::clients(root),
            Self::Drift => drift::run(root),
            Self::Fresh => campaigns::fresh(root),
            Self::Idle => idle::run(root, parse(&[])),
            Self::AwsLcRs => tests::crypto(root, "aws-lc-rs"),
            Self::Fips => tests::crypto(root, "fips"),
            Self::Coverage => coverage::run(root, &parse(&[])),
            Self::Membership
            | Self::Links
            | Self::Durable
            | Self::Processes
            | Self::Raft
            | Self::Rivals
            | Self::Roll
            | Self::Docker
            | Self::Kubernetes => Ok(()),
        }
    }
}

/// The packages whose campaigns and full-size tests these suites run.
pub(crate) fn packages(suites: &[Suite]) -> BTreeSet<&'static str> {
    suites.iter().flat_map(|suite| suite.packages()).copied().collect()
}
