//! What the released agents offered is still there. `compat/` has it as data: see `docs/dev/compatibility.md`.

mod applications;
mod durable;
mod help;
mod programs;
mod services;
pub(crate) mod settings;
mod surface;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster_manager::Cluster;
use cluster_shards::Shards;
use serde::Deserialize;

use crate::agent::current;
use crate::shards::Ping;
use surface::Facts;

pub(crate) const RELEASES: [&str; 8] = ["0.1", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"];

/// Some fields have a value only after a probe or a second comparison, so a single visit may miss them.
const VISITS: usize = 3;

pub(crate) fn frozen(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compat").join(release).join(file)
}

pub(crate) fn stored(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/stored").join(release).join(file)
}

pub(crate) fn lines_of(path: &Path) -> Facts {
    let text = std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    assert!(!text.is_empty(), "{} is empty", path.display());
    text.lines().map(str::to_owned).collect()
}

/// Those of the facts that the program does not show.
pub(crate) fn missing(program: &Path, mut facts: Facts) -> Facts {
    for _ in 0..VISITS {
        if !facts.is_empty() {
            facts = &facts - &surface::of(program);
        }
    }
    facts
}

#[test]
fn flags_variables_routes_fields_metrics_and_exit_codes_are_kept() {
    let mut promised: Facts = RELEASES.iter().flat_map(|release| lines_of(&frozen(release, "agent.txt"))).collect();
    if !durable::can_visit() {
        promised.retain(|fact| !fact.contains("durable"));
    }
    let gone = missing(&current(), promised);
    assert!(gone.is_empty(), "released, and now gone or changed: {gone:#?}");
}

/// No cluster shows every kind of event, so this reads the snapshots that the unit tests hold equal to the output.
#[test]
fn the_fields_of_every_event_are_kept() {
    let snapshots = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-admin/src/events/snapshots");
    let files = snapshots.read_dir().expect("a directory").map(|file| file.expect("a file").path());
    let now: Facts =
        files.filter(|file| file.extension() == Some("snap".as_ref())).flat_map(|f| lines_of(&f)).collect();
    let promised = ["0.2.0", "0.3.0"].iter().flat_map(|release| lines_of(&frozen(release, "events.jsonl"))).collect();
    let gone = &surface::of_events(&promised) - &surface::of_events(&now);
    assert!(gone.is_empty(), "released, and now gone or changed: {gone:#?}");
}

/// No cluster shows every metric or kind of problem, so this reads the tables that unit tests generate from the code.
#[test]
fn every_metric_and_kind_of_problem_is_kept() {
    let read = |path: &str| {
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).expect(path)
    };
    let health = read("docs/reference/problems.md");
    // The tables of durable state's problems are not generated, so a row there does not show that the code has its kind.
    let (generated, _) = health.split_once("## Problems of durable state").expect("a heading");
    let tables = read("docs/reference/metrics.md") + generated;
    let durable = ["arbiter/health", "caller/affinity", "owner/health/monitor", "node/opening"]
        .map(|module| read(&format!("crates/cluster-durable/src/{module}.rs")))
        .concat();
    let has_row = |cells: &str| tables.lines().any(|row| row.replace('`', "").starts_with(&format!("| {cells} |")));
    let files = RELEASES
        .iter()
        .skip_while(|release| **release != "0.5.0")
        .flat_map(|release| ["metrics.txt", "problems.txt"].map(|file| frozen(release, file)));
    let mut gone: Facts = files.flat_map(|file| lines_of(&file)).collect();
    gone.retain(|line| !has_row(line) && !durable.contains(&format!("({line:?}")));
    assert!(gone.is_empty(), "released, and now gone or changed: {gone:#?}");
}

/// Stores hold their data by shard.
#[tokio::test]
async fn keys_keep_their_shards() {
    let authority = Cluster::local_authority("prod").expect("an authority");
    let cluster = Cluster::local("a", &authority).start().await.expect("it starts");
    for line in lines_of(&stored("0.4.0", "shard_of.jsonl")) {
        let KeysOfGroup { count, shards } = serde_json::from_str(&line).expect(&line);
        let group = Shards::<Ping>::new(&cluster, &format!("of-{count}"), count).expect("a group");
        for (key, shard) in shards {
            assert_eq!(group.shard_of(&key), shard, "{key:?} among {count} shards");
        }
    }
}

#[derive(Deserialize)]
struct KeysOfGroup {
    count: u32,
    shards: BTreeMap<String, u32>,
}

/// Writes what every one of several visits shows, and no release has frozen yet, to the file in `FREEZE_TO`. It visits
/// the agent in `FREEZE_AGENT`, or this one.
#[test]
#[ignore = "a step of a release: docs/dev/compatibility.md"]
fn freeze() {
    let to = std::env::var_os("FREEZE_TO").expect("FREEZE_TO names the file to write");
    assert!(!Path::new(&to).exists(), "remove {to:?} first, or its lines would count as released");
    assert!(durable::can_visit(), "the facts of durable state would be missing");
    let program = std::env::var_os("FREEZE_AGENT").map_or_else(current, PathBuf::from);
    let always = (0..2 * VISITS).map(|_| surface::of(&program)).reduce(|a, b| &a & &b).expect("visits");
    assert!(always.contains("GET /members 200"), "the agent did not answer: {always:#?}");
    let earlier = RELEASES.iter().map(|release| frozen(release, "agent.txt")).filter(|file| file.exists());
    let added = &always - &earlier.flat_map(|file| lines_of(&file)).collect();
    std::fs::write(to, added.into_iter().map(|fact| fact + "\n").collect::<String>()).expect("written");
}
