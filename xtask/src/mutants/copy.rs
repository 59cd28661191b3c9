//! The woven copy of the workspace. It is built again and again, each time without the mutants that did not compile.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::constants::{self, Constants};
use super::listed::{Mutant, packages};
use super::process::Test;
use super::record::{Fate, Record};
use super::weave::{Expressions, Woven};
use crate::shell::{command, output, text_of};
use crate::{Outcome, interrupt};

const FEATURES: &str = "cluster-agent/process-tests,cluster-agent/full,cluster-testkit/mocks,cluster-sim/planted,cluster-pool/lz4,cluster-pool/zstd";

/// A Rust file of the crates.
struct Source {
    path: String,
    text: String,
    expressions: Expressions,
}

/// Builds the copy and lists its tests. Records the mutants that are not in it.
pub(super) fn build(root: &Path, dir: &Path, mutants: &[Mutant], record: &mut Record) -> Result<Vec<Test>, String> {
    let copy = dir.join("workspace");
    let sources = read(root, &copy)?;
    loop {
        interrupt::check()?;
        let woven: BTreeMap<&str, Woven> = sources.iter().map(|s| (&*s.path, s.weave(mutants, record))).collect();
        woven.iter().try_for_each(|(path, woven)| write(&copy.join(path), woven.text.as_bytes()))?;
        let left_out = record.fates.values().filter(|fate| matches!(fate, Fate::Unviable | Fate::Fixed)).count();
        println!("building {} mutants, less {left_out} that do not compile or cannot be switched", mutants.len());
        let messages = compile(&copy)?;
        let errors: Vec<&Value> = messages.iter().map(|m| &m["message"]).filter(|m| m["level"] == "error").collect();
        let Some(first) = errors.first() else { return tests_in(&messages) };
        let blamed: Vec<_> = errors.iter().filter_map(|error| blame(error, &woven)).collect();
        // An error outside the code of a mutant is often the consequence of one inside.
        let is_clear = blamed.iter().any(|(fate, _)| **fate == Fate::Unviable);
        if blamed.is_empty() {
            return Err(format!("the copy in {} does not build:\n{}", copy.display(), text(&first["rendered"])));
        }
        for (fate, ids) in blamed.into_iter().filter(|(fate, _)| !is_clear || **fate == Fate::Unviable) {
            record.fates.extend(ids.iter().map(|id| (*id, fate.clone())));
        }
    }
}

impl Source {
    fn weave(&self, mutants: &[Mutant], record: &mut Record) -> Woven {
        let mut here: Vec<&Mutant> = mutants.iter().filter(|mutant| mutant.file == self.path).collect();
        record.fates.extend(here.iter().filter_map(|m| Some((m.id, self.expressions.rule_out(&self.text, m)?))));
        here.retain(|mutant| !matches!(record.fates.get(&mutant.id), Some(Fate::Unviable | Fate::Fixed)));
        let mut woven = Woven::new(&self.text, &self.expressions, &here);
        let is_root =
            |package| ["lib", "main"].iter().any(|root| self.path == format!("crates/{package}/src/{root}.rs"));
        if packages().into_iter().any(is_root) {
            woven.text += include_str!("switch.rs.in");
        }
        woven
    }
}

/// Reads the Rust files of the crates, and copies all other files.
fn read(root: &Path, copy: &Path) -> Result<Vec<Source>, String> {
    let mut parsed = Vec::new();
    for path in output(root, "git", &["ls-files", "--cached", "--others", "--exclude-standard"])?.lines() {
        // A file may be deleted and still in the index.
        let Ok(bytes) = std::fs::read(root.join(path)) else { continue };
        if path == "dev/sim/Cargo.toml" {
            // The campaigns detect mutants like any other test.
            write(&copy.join(path), String::from_utf8_lossy(&bytes).replace("test = false", "").as_bytes())?;
            continue;
        }
        // The catalogue's constant functions call those of the crates, which must then stay constant.
        if !((path.starts_with("crates/") || path.starts_with("dev/sim/")) && path.ends_with(".rs")) {
            write(&copy.join(path), &bytes)?;
            continue;
        }
        let text = String::from_utf8(bytes).map_err(|e| format!("{path}: {e}"))?;
        let file = syn::parse_file(&text).map_err(|e| format!("{path}: {e}"))?;
        parsed
            .push((Source { path: path.to_owned(), text, expressions: Expressions::of(&file) }, Constants::of(&file)));
    }
    let needed = constants::needed(&parsed.iter().map(|(source, found)| (&*source.text, found)).collect::<Vec<_>>());
    Ok(parsed
        .into_iter()
        .map(|(source, found)| Source { text: found.strip(&source.text, &needed), ..source })
        .collect())
}

/// Leaves a file alone if it is up to date, so that cargo does not build it again.
fn write(path: &Path, bytes: &[u8]) -> Outcome {
    if std::fs::read(path).is_ok_and(|there| there == bytes) {
        return Ok(());
    }
    let parent = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    parent.and_then(|()| std::fs::write(path, bytes)).map_err(|e| format!("{}: {e}", path.display()))
}

/// Builds the tests, and returns cargo's messages.
fn compile(copy: &Path) -> Result<Vec<Value>, String> {
    let mut cargo = command("cargo");
    cargo.args(["build", "--tests", "--keep-going", "--message-format=json", "--target-dir=target"]);
    cargo.args(["--profile=test", crate::build::OPTIMISED]);
    cargo.args(["--features", FEATURES, "--package", "cluster-testkit", "--package", "cluster-identity"]);
    cargo.args(["--package", "cluster-sim"]);
    cargo.args(packages().into_iter().flat_map(|package| ["--package", package]));
    // The copy of the wrapper cannot be run, and here the tests are worth optimising.
    cargo
        .env("RUSTC_WRAPPER", "")
        .env("RUSTFLAGS", "--allow=warnings --cfg=long_tests")
        .env("CARGO_PROFILE_DEV_DEBUG", "0");
    let built = cargo.current_dir(copy).output().map_err(|e| format!("cargo cannot be started: {e}"))?;
    let messages: Vec<Value> = built.stdout.split(|b| *b == b'\n').flat_map(serde_json::from_slice).collect();
    if built.status.success() || messages.iter().any(|message| message["message"]["level"] == "error") {
        return Ok(messages);
    }
    Err(format!("cargo failed in {}: {}", copy.display(), String::from_utf8_lossy(&built.stderr)))
}

fn blame<'a>(error: &Value, woven: &'a BTreeMap<&str, Woven>) -> Option<(&'a Fate, &'a [u32])> {
    let mut spans: Vec<&Value> = error["spans"].as_array()?.iter().collect();
    spans.sort_by_key(|span| span["is_primary"] != true);
    // From inside a macro to where it is used.
    let uses = |span| std::iter::successors(Some(span), |span: &&Value| span["expansion"].get("span"));
    let at = |span: &Value| woven.get(text(&span["file_name"]))?.blame(span["byte_start"].as_u64()? as usize);
    spans.into_iter().flat_map(uses).find_map(at)
}

fn tests_in(messages: &[Value]) -> Result<Vec<Test>, String> {
    let mut tests = Vec::new();
    for built in messages.iter().filter(|m| m["profile"]["test"] == true && m["executable"].is_string()) {
        let program = PathBuf::from(text(&built["executable"]));
        let dir = Path::new(text(&built["manifest_path"])).with_file_name("");
        let suite = format!("{}::{}", dir.file_name().unwrap_or_default().display(), text(&built["target"]["name"]));
        for name in output(&dir, text_of(&program)?, &["--list"])?.lines().filter_map(|l| l.strip_suffix(": test")) {
            let (title, name) = (format!("{suite} {name}"), name.to_owned());
            tests.push(Test { title, name, program: program.clone(), dir: dir.clone() });
        }
    }
    Ok(tests)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
