//! Events, metrics and kinds of problem. No cluster shows all of them, so they come from the snapshots and tables that
//! unit tests hold equal to the code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::description::Description;
use super::{read, shape};

/// The fields of events whose values are fixed words.
const KEYWORDS: [&str; 6] = ["/evidence/accusation", "/evidence/finding", "/fault", "/failure", "/feature", "/of"];

pub(super) fn events(description: &Description) -> Vec<String> {
    let snapshots: String = files("cluster-admin/src/events/snapshots", "snap").iter().map(read).collect();
    let samples: Vec<Value> = snapshots.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let mut by_kind: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for event in &samples {
        by_kind.entry(event["event"].as_str().expect("a kind")).or_default().push(event);
    }
    let mut lines = Vec::new();
    for (kind, events) in by_kind {
        lines.push(format!("{kind} = {}", shape::of(&events, description)));
        for keyword in KEYWORDS {
            let words: BTreeSet<&str> = events.iter().filter_map(|event| event.pointer(keyword)?.as_str()).collect();
            if !words.is_empty() {
                lines.push(format!("  {keyword}: {}", listed(words)));
            }
        }
    }
    lines
}

/// Those of the manual, with which the agents' pages must agree.
pub(super) fn metrics(pages: &str) -> Vec<String> {
    let manual = read("docs/reference/metrics.md").replace('`', "");
    let mut rows = BTreeMap::new();
    for row in manual.lines() {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        if let ["", name, kind @ ("counter" | "gauge" | "histogram"), label, ..] = cells[..] {
            rows.insert(name, (kind, label));
        }
    }
    let mut served = BTreeSet::new();
    let mut label = "";
    for line in pages.lines() {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' ')) {
            let row = rows.get(name).unwrap_or_else(|| panic!("the manual lacks {name}"));
            assert_eq!(kind, row.0, "{name}");
            label = row.1;
            served.insert(name);
        } else if line.starts_with("cluster_") {
            check_labels(line, label);
        }
    }
    let lines = rows.into_iter().map(|(name, (kind, label))| {
        let by = if label.is_empty() { String::new() } else { format!(" by {label}") };
        let absence = if served.contains(name) { "" } else { " (not on the agents' pages)" };
        format!("{name} {kind}{by}{absence}")
    });
    lines.collect()
}

/// A sample has `node` and its metric's own label. Of a histogram's samples, only the buckets have theirs.
fn check_labels(sample: &str, own: &str) {
    let (series, labels) = sample.split_once('{').unwrap_or_else(|| panic!("no labels: {sample}"));
    let found: BTreeSet<&str> = labels.split(',').filter_map(|pair| Some(pair.split_once('=')?.0)).collect();
    let own = if own == "le" && !series.ends_with("_bucket") { "" } else { own };
    let expected: BTreeSet<&str> = ["node", own].into_iter().filter(|label| !label.is_empty()).collect();
    assert_eq!(found, expected, "{sample}");
}

pub(super) fn problems() -> Vec<String> {
    let manual = read("docs/reference/problems.md");
    let (generated, _) = manual.split_once("## Problems of durable state").expect("a heading");
    let of_node: BTreeSet<&str> =
        generated.lines().filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0)).collect();
    // The tables of durable state's problems are not generated, so a row there does not show that the code has its kind.
    let sources = files("cluster-durable/src", "rs").into_iter().map(read);
    let sources: String = sources.filter(|source| source.contains("ProblemKind::new(")).collect();
    let literals = sources.split("(\"").filter_map(|rest| Some(rest.split_once('"')?.0));
    let of_durable: BTreeSet<&str> = literals.filter(|literal| literal.starts_with("durable_")).collect();
    vec![listed(of_node), listed(of_durable)]
}

fn listed(words: BTreeSet<&str>) -> String {
    words.into_iter().collect::<Vec<_>>().join(", ")
}

/// The files below a directory of `crates`.
fn files(dir: impl AsRef<Path>, extension: &str) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(dir);
    let mut found = Vec::new();
    for entry in dir.read_dir().expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension() == Some(extension.as_ref()) {
            found.push(path);
        }
    }
    found
}
