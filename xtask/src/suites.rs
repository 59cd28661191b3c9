//! The named suites, which hold what takes too long for the gate.

use std::collections::BTreeSet;

use clap::ValueEnum;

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
    /// Raft's campaigns, full-size tests and processes, and the build on stable openraft
    Raft,
    /// Clippy on the benchmarks and the fuzzers
    Rivals,
    /// `cargo xtask compat`
    Compat,
    /// The shipped images and Compose files on a real Docker Engine
    Docker,
    /// The shipped manifests and their manual on a real kubelet
    Kubernetes,
}

impl Suite {
    /// The packages whose campaigns and full-size tests it runs.
    const fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Membership => &["cluster-failure", "cluster-manager", "cluster-sim", "cluster-testkit"],
            Self::Links => &["cluster-grpc", "cluster-manager", "cluster-pool", "cluster-testkit", "systems"],
            Self::Durable => &["cluster-durable", "cluster-shards", "counter", "durable-campaigns", "wallet"],
            Self::Raft => &["cluster-raft", "raft_kv"],
            Self::Processes | Self::Rivals | Self::Compat | Self::Docker | Self::Kubernetes => &[],
        }
    }
}

/// The packages whose campaigns and full-size tests these suites run.
pub(crate) fn packages(suites: &[Suite]) -> BTreeSet<&'static str> {
    suites.iter().flat_map(|suite| suite.packages()).copied().collect()
}
