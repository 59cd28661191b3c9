//! The named suites, which hold what takes too long for the gate.

use std::collections::BTreeSet;

use clap::ValueEnum;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// The simulator's scenarios, campaigns and planted bugs, the crates' examples, and the full-size tests of leases and the manager
    Membership,
    /// The simulator's campaigns, the crates' examples, and the full-size tests of the pool, the manager and gRPC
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

impl Suite {
    /// The packages whose campaigns and full-size tests it runs.
    const fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Membership => &["cluster-lease", "cluster-manager", "cluster-sim", "cluster-testkit"],
            Self::Links => {
                &["cluster-grpc", "cluster-manager", "cluster-pool", "cluster-sim", "cluster-testkit", "systems"]
            }
            Self::Durable => {
                &["cluster-durable", "cluster-replicas", "cluster-shards", "counter", "durable-campaigns", "wallet"]
            }
            Self::Raft => &["cluster-raft", "raft_kv"],
            _ => &[],
        }
    }
}

/// The packages whose campaigns and full-size tests these suites run.
pub(crate) fn packages(suites: &[Suite]) -> BTreeSet<&'static str> {
    suites.iter().flat_map(|suite| suite.packages()).copied().collect()
}
