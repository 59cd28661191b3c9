//! The tables of `docs/reference/metrics.md`.

use cluster_manager::metrics::{Definition, LIMITS, TABLE};

use super::markdown::{assert_current, table};
use super::source;

const HEAD: &str = "metric | type | label | meaning";

/// The first metric of each table on the page.
const FIRSTS: [&str; 10] = [
    "cluster_build_info",
    "cluster_members",
    "cluster_good_standing",
    "cluster_lifelines",
    "cluster_gossip_malformed_total",
    "cluster_members_over_limit_total",
    "cluster_links",
    "cluster_messages_queued_total",
    "cluster_keys_bytes",
    "cluster_discovery_answers_total",
];

#[test]
fn the_page_has_every_metric() {
    let groups = TABLE.chunk_by(|_, next| !FIRSTS.contains(&next.name));
    let mut parts = Vec::from_iter(groups.map(|group| (group[0].name, table(HEAD, group.iter().map(node_row)))));
    let limits = LIMITS.iter().map(|(limit, meaning)| vec![format!("`{limit}`"), (*meaning).to_owned()]);
    parts.extend([("limits", table("limit | what it counts", limits)), ("agent", agent()), ("raft", raft())]);
    assert_current("docs/reference/metrics.md", &parts);
}

fn row(name: &str, kind: &str, label: &str, meaning: &str) -> Vec<String> {
    let label = if label.is_empty() { String::new() } else { format!("`{label}`") };
    vec![format!("`{name}`"), kind.to_lowercase(), label, meaning.to_owned()]
}

fn node_row(metric: &Definition) -> Vec<String> {
    row(metric.name, &format!("{:?}", metric.kind), metric.label, metric.meaning)
}

fn agent() -> String {
    let page = cluster_admin::internal::admin::process::page(&"a".parse().unwrap());
    let comments =
        |prefix: &'static str| page.lines().filter_map(move |line| line.strip_prefix(prefix)?.split_once(' '));
    let metrics = comments("# HELP ").zip(comments("# TYPE "));
    table(HEAD, metrics.map(|((name, meaning), (_, kind))| row(name, kind, "", meaning)))
}

/// From the source, because the agent does not depend on that crate. Each counter is named after its field.
fn raft() -> String {
    const PATH: &str = "crates/cluster-raft/src/traffic.rs";
    let text = source::read(PATH);
    let fields = source::fields(PATH, "pub struct TrafficReport");
    let rows = text.split('"').filter(|word| word.starts_with("cluster_raft_")).map(|name| {
        let field = fields.iter().find(|(field, _)| name == format!("cluster_raft_{field}_total"));
        row(name, "counter", "channel", &field.unwrap_or_else(|| panic!("{name} has no field")).1)
    });
    table(HEAD, rows)
}
