//! The dependency rule. A new edge is a design change: add it here and in ARCHITECTURE.md, or not at all.

use std::collections::BTreeMap;

use serde_json::Value;

/// Which crates of the workspace each crate may use.
const EDGES: [(&str, &[&str]); 38] = [
    ("cluster-sites", &[]),
    ("cluster-types", &[]),
    ("cluster-failure", &["cluster-types"]),
    ("cluster-lease", &["cluster-sites", "cluster-types"]),
    ("cluster-identity", &["cluster-types"]),
    ("cluster-transport", &["cluster-types", "cluster-failure", "cluster-identity"]),
    (
        "cluster-pool",
        &[
            "cluster-sites",
            "cluster-types",
            "cluster-failure",
            "cluster-identity",
            "cluster-transport",
            "cluster-lifeline",
        ],
    ),
    ("cluster-gossip", &["cluster-sites", "cluster-types", "cluster-failure"]),
    ("cluster-lifeline", &["cluster-failure"]),
    (
        "cluster-manager",
        &[
            "cluster-sites",
            "cluster-types",
            "cluster-failure",
            "cluster-lease",
            "cluster-pool",
            "cluster-gossip",
            "cluster-lifeline",
        ],
    ),
    ("cluster-admin", &["cluster-manager"]),
    ("cluster-agent", &["cluster-manager", "cluster-admin"]),
    ("cluster-grpc", &["cluster-manager"]),
    ("cluster-shards", &["cluster-sites", "cluster-manager"]),
    ("cluster-replicas", &["cluster-sites", "cluster-manager"]),
    ("cluster-durable", &["cluster-sites", "cluster-manager", "cluster-admin", "cluster-shards", "cluster-testkit"]),
    ("cluster-raft", &["cluster-manager"]),
    ("services", &["cluster-manager", "cluster-grpc"]),
    ("raft_kv", &["cluster-manager", "cluster-raft"]),
    ("counter", &["cluster-manager", "cluster-admin", "cluster-shards", "outside-tools"]),
    ("wallet-service", &["cluster-admin", "cluster-durable"]),
    (
        "wallet",
        &[
            "cluster-manager",
            "cluster-admin",
            "cluster-durable",
            "outside-tools",
            "wallet-service",
            // Only for their features.
            "cluster-identity",
            "cluster-pool",
            "cluster-transport",
        ],
    ),
    ("raft_rs", &["cluster-manager"]),
    ("replicated_cache", &["cluster-manager"]),
    ("replicated_store", &["cluster-manager", "cluster-admin", "cluster-replicas"]),
    ("systems", &["cluster-manager"]),
    ("traces", &["cluster-manager"]),
    ("guide", &[]),
    (
        "cluster-testkit",
        &[
            "cluster-sites",
            "cluster-types",
            "cluster-failure",
            "cluster-lease",
            "cluster-pool",
            "cluster-gossip",
            "cluster-lifeline",
            "cluster-manager",
        ],
    ),
    (
        "cluster-sim",
        &[
            "cluster-testkit",
            "cluster-types",
            "cluster-failure",
            "cluster-lease",
            "cluster-gossip",
            "cluster-sites",
            "cluster-manager",
        ],
    ),
    ("campaign-support", &["cluster-manager", "cluster-testkit"]),
    ("core-benchmarks", &[]),
    ("durable-campaigns", &[]),
    ("outside-tools", &[]),
    ("released-programs", &[]),
    ("same-features", &[]),
    ("testkit-tests", &[]),
    ("xtask", &[]),
];

/// The external crates that the pure crates may use: no runtime, socket, clock or thread. `tokio` is used only for
/// `sync`, in the event bus.
const PURE: [(&str, &[&str]); 5] = [
    ("cluster-sites", &[]),
    ("cluster-types", &["thiserror", "tokio", "serde", "smol_str"]),
    ("cluster-failure", &["thiserror", "mockall"]),
    ("cluster-lease", &["thiserror"]),
    (
        "cluster-gossip",
        &["thiserror", "serde", "postcard", "mockall", "hashbrown", "immutable-chunkmap", "bytes", "slab", "tracing"],
    ),
];

/// Findings in the manifests of these packages.
pub(super) fn check(packages: &[Value]) -> Vec<String> {
    let edges: BTreeMap<&str, &[&str]> = EDGES.into_iter().collect();
    let mut findings = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        match edges.get(name) {
            Some(allowed) => findings.extend(check_package(name, allowed, package)),
            None => findings.push(format!("{name} is not in the dependency rule: add it to xtask/src/tidy/deps.rs")),
        }
    }
    findings
}

fn check_package(name: &str, allowed: &[&str], package: &Value) -> Vec<String> {
    let none = Vec::new();
    // Development dependencies are not restricted; what is built into the crate is.
    let built_in = package["dependencies"].as_array().unwrap_or(&none).iter().filter(|d| d["kind"] != "dev");
    let pure = PURE.iter().find(|(pure, _)| *pure == name).map(|(_, outside)| outside);
    built_in.filter_map(|dependency| judge(name, allowed, pure, dependency)).collect()
}

fn judge(name: &str, allowed: &[&str], pure: Option<&&[&str]>, dependency: &Value) -> Option<String> {
    let on = dependency["name"].as_str().unwrap_or_default();
    let inside = EDGES.iter().any(|(member, _)| *member == on);
    if inside {
        return (!allowed.contains(&on)).then(|| format!("{name} must not depend on {on} (see ARCHITECTURE.md)"));
    }
    let outside = pure?;
    if !outside.contains(&on) {
        return Some(format!("{name} is pure and must not depend on {on}"));
    }
    let features: Vec<&str> = dependency["features"].as_array()?.iter().filter_map(Value::as_str).collect();
    let only_sync = on != "tokio" || (features == ["sync"] && dependency["uses_default_features"] == false);
    (!only_sync).then(|| format!("{name} may use tokio for `sync` only, not {features:?}"))
}
