//! Benchmarks by the layer that they measure, and the parts that can be run alone. Commands named in
//! the guarantees and the invariants are checked against the same table.

use std::path::Path;

use crate::releases::LAST;
use crate::shell::{run as run_visibly, text_of};
use crate::{Outcome, sim, target};

/// A named benchmark.
#[derive(Debug)]
pub(crate) struct Bench {
    name: &'static str,
    /// The parts that can be measured alone.
    parts: &'static [&'static str],
    measure: fn(&Path, Option<&str>) -> Outcome,
}

static BENCHES: [Bench; 10] = [
    Bench { name: "layer1", parts: &["heartbeat", "phi", "merge_rule", "publish"], measure: layer1 },
    Bench {
        name: "links",
        parts: &[
            "pool", "request", "messages", "bulk", "paths", "beside", "tcp", "thread", "latency", "memory", "lock",
        ],
        measure: |root, part| peers(root, &["links"], part),
    },
    Bench {
        name: "keys",
        parts: &["change", "traffic", "newcomer", "growth", "join"],
        measure: |root, part| peers(root, &["keys"], part),
    },
    Bench { name: "manager", parts: &WHOLE_NODES, measure: manager },
    Bench {
        name: "client",
        parts: &["restart", "kill", "faults", "cpu"],
        measure: |root, part| peers(root, &["client"], part),
    },
    Bench { name: "membership", parts: &[], measure: membership },
    Bench { name: "peers", parts: &OTHERS, measure: others },
    Bench {
        name: "raft",
        parts: &["writes", "path", "death", "snapshot"],
        measure: |root, part| peers(root, &["raft"], part),
    },
    Bench { name: "sim", parts: &["targets", "stack", "engine"], measure: worlds },
    Bench { name: "wire", parts: &["offloads", "software", "limited"], measure: wire },
];

const WHOLE_NODES: [&str; 10] =
    ["request", "grpc", "services", "tower", "load", "saturated", "calls", "threads", "life", "agents"];

/// Comparisons with other people's programs and crates.
const OTHERS: [&str; 5] = ["agents", "crash", "lifeguard", "rapid", "ping"];

/// Runs the named benchmark or one part of it; by default, the first one.
pub(crate) fn run(root: &Path, words: &[String]) -> Outcome {
    let (bench, part) = find(words)?;
    (bench.measure)(root, part)
}

/// Finds the benchmark and part that the words name; the error lists what exists.
pub(crate) fn find(words: &[String]) -> Result<(&'static Bench, Option<&str>), String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let (name, part) = match words[..] {
        [] => ("layer1", None),
        [name] => (name, None),
        [name, part] => (name, Some(part)),
        [_, _, further, ..] => return Err(format!("extra argument {further:?}: give a benchmark and one part")),
    };
    let Some(bench) = BENCHES.iter().find(|bench| bench.name == name) else {
        let names: Vec<&str> = BENCHES.iter().map(|bench| bench.name).collect();
        return Err(format!("there is no benchmark {name:?}: choose from {}", names.join(", ")));
    };
    match part {
        Some(part) if bench.parts.is_empty() => Err(format!("{name} has no parts, so no {part:?}")),
        Some(part) if !bench.parts.contains(&part) => {
            Err(format!("{name} has no part {part:?}: choose from {}", bench.parts.join(", ")))
        }
        _ => Ok((bench, part)),
    }
}

fn layer1(root: &Path, part: Option<&str>) -> Outcome {
    let base = ["bench", "--package", "core-benchmarks", "--bench", "layer1"];
    let part: Vec<&str> = part.into_iter().flat_map(|part| ["--", part]).collect();
    run_visibly(root, "cargo", &[&base[..], &part].concat())
}

fn membership(root: &Path, _part: Option<&str>) -> Outcome {
    run_visibly(root, "cargo", &["bench", "--package", "core-benchmarks", "--bench", "membership"])?;
    sim::run(root, &["memory".to_owned()])
}

fn worlds(root: &Path, part: Option<&str>) -> Outcome {
    let words: Vec<String> = ["speed"].into_iter().chain(part).map(str::to_owned).collect();
    sim::run(root, &words)
}

fn others(root: &Path, part: Option<&str>) -> Outcome {
    let wanted = |other: &&str| part.is_none_or(|part| part == *other);
    OTHERS.into_iter().filter(wanted).try_for_each(|other| match other {
        "agents" => peers(root, &[other, "--agent", &agent(root)?], None),
        _ => peers(root, &[other], None),
    })
}

fn manager(root: &Path, part: Option<&str>) -> Outcome {
    peers(root, &["manager", "--agent", &agent(root)?], part)
}

/// Runs the program in bench/wire, with the same program on the last release's crates as a further side.
fn wire(root: &Path, part: Option<&str>) -> Outcome {
    let (own, source) = (root.join("bench/wire"), target(root).join("releases/wire").join(LAST.name));
    let cargo = ["run", "--release", "--quiet", "--"];
    // What it needs is said before the second build.
    run_visibly(&own, "cargo", &[&cargo[..], &["check"]].concat())?;
    let copy = source.join("bench/wire");
    if !copy.exists() {
        LAST.extract(root, &source)?;
        std::fs::create_dir_all(&copy).map_err(|error| format!("{}: {error}", copy.display()))?;
    }
    run_visibly(&own, "cp", &["-Rp", "Cargo.toml", "Cargo.lock", "src", text_of(&copy)?])?;
    run_visibly(&copy, "cargo", &["build", "--release", "--quiet", "--target-dir", "target"])?;
    let released = copy.join("target/release/wire");
    let compare = ["compare", "--released", text_of(&released)?];
    run_visibly(&own, "cargo", &Vec::from_iter(cargo.into_iter().chain(compare).chain(part)))
}

/// Builds the agent as it is installed, and returns its path.
fn agent(root: &Path) -> Result<String, String> {
    run_visibly(root, "cargo", &["build", "--profile", "dist", "--quiet", "--package", "cluster-agent"])?;
    Ok(target(root).join("dist/cluster").display().to_string())
}

/// Runs the program in bench/peers, which is a separate workspace.
fn peers(root: &Path, what: &[&str], part: Option<&str>) -> Outcome {
    let part: Vec<&str> = part.into_iter().collect();
    let base = ["run", "--release", "--quiet", "--"];
    run_visibly(&root.join("bench/peers"), "cargo", &[&base[..], what, &part].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(words: &[&str]) -> Result<(&'static str, Option<String>), String> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        find(&words).map(|(bench, part)| (bench.name, part.map(str::to_owned)))
    }

    #[test]
    fn an_unknown_name_is_reported_with_the_known_ones() {
        assert_eq!(found(&[]), Ok(("layer1", None)));
        assert_eq!(found(&["links", "lock"]), Ok(("links", Some("lock".into()))));
        let why = found(&["tea"]).unwrap_err();
        assert!(why.contains("\"tea\"") && why.contains("layer1, links"), "{why}");
        let why = found(&["links", "tea"]).unwrap_err();
        assert!(why.contains("\"tea\"") && why.contains("latency, memory, lock"), "{why}");
        let why = found(&["membership", "tea"]).unwrap_err();
        assert!(why.contains("membership has no parts"), "{why}");
        let why = found(&["links", "lock", "pool"]).unwrap_err();
        assert!(why.contains("extra argument \"pool\""), "{why}");
    }

    /// The program in bench/peers chooses parts by name, from tables whose rows begin with the name.
    #[test]
    fn parts_are_those_that_the_program_knows() {
        for name in ["client", "keys", "links", "manager", "raft"] {
            let path = crate::root().join(format!("bench/peers/src/{name}.rs"));
            let text = std::fs::read_to_string(&path).unwrap();
            let rows = text.lines().filter_map(|line| line.trim_start().strip_prefix("(\""));
            let known: Vec<&str> = rows.filter_map(|row| row.split('"').next()).collect();
            let bench = BENCHES.iter().find(|bench| bench.name == name).unwrap();
            assert_eq!(bench.parts, known, "{}", path.display());
        }
    }
}
