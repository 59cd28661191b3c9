//! `cargo xtask api`: every line of the public API that a release listed in `compat/` is still true, and
//! rustdoc shows no more than users need.

mod docs;
mod implied;
mod listing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::build::{self, Built};
use crate::{Outcome, tidy};
use docs::Docs;
use listing::Scope;

/// The programs whose docs are checked, as those of all libraries are.
const PROGRAMS: [&str; 4] = ["cluster", "cluster_sim", "xtask", "by_hand"];

/// The most items that rustdoc may show, so that a reader finds what is meant for applications.
const VISIBLE_MAX: usize = 350;

/// Checks the listings of all releases; or, with `freeze`, writes those of this tree to that directory.
pub(crate) fn run(root: &Path, freeze: Option<&Path>) -> Outcome {
    let libraries: Vec<Value> = tidy::packages(root)?.into_iter().filter(is_published_library).collect();
    let (docs, compiled) = document(root, &libraries)?;
    let of = |package: &Value, scope| {
        let mut lines = listing::of(&docs, &crate_name(package), scope)?;
        let features = package["features"].as_object().into_iter().flat_map(|features| features.keys());
        lines.extend(features.map(|feature| format!("{}: feature {feature}", crate_name(package))));
        Ok::<_, String>(lines)
    };
    if let Some(dir) = freeze {
        return libraries.iter().try_for_each(|package| write(dir, package, &of(package, Scope::Promised)?));
    }
    let mut now = BTreeSet::new();
    for package in &libraries {
        now.extend(of(package, Scope::Everything)?);
    }
    let released = listings(root)?;
    let unlisted: Vec<&str> =
        released.iter().flat_map(|(_, text)| text.lines()).filter(|l| !now.contains(*l)).collect();
    let proven = implied::auto_traits(unlisted.iter().copied(), &compiled).inspect_err(|why| println!("{why}"));
    let mut held = proven.unwrap_or_default();
    held.extend(unlisted.iter().filter(|line| implied::is_listed_under_its_type(line, &now)));
    now.extend(held.into_iter().map(str::to_owned));
    compare(&released, &now)?;
    let visible = listing::visible(&docs, libraries.iter().map(crate_name));
    println!("api: rustdoc shows {visible} items");
    if visible > VISIBLE_MAX {
        return Err(format!("at most {VISIBLE_MAX} may show: hide what only a sibling crate or a test needs"));
    }
    Ok(())
}

fn is_published_library(package: &Value) -> bool {
    package["publish"].is_null() && package["targets"][0]["kind"][0] == "lib"
}

fn crate_name(package: &Value) -> String {
    package["name"].as_str().unwrap_or_default().replace('-', "_")
}

/// Runs rustdoc on the workspace, which also fails on any warning in the docs. Also returns the metadata that was
/// compiled of each library.
fn document(root: &Path, libraries: &[Value]) -> Result<(Docs, BTreeMap<String, PathBuf>), String> {
    let (built, target) = (Built::workspace(root)?, crate::target(root));
    let names = tidy::packages(root)?.into_iter().map(|package| crate_name(&package));
    let compiled = BTreeMap::from_iter(names.filter_map(|name| built.metadata(&name).map(|file| (name, file))));
    let crates = compiled.keys().map(|name| (name.as_str(), "lib"));
    for (name, kind) in crates.chain(PROGRAMS.map(|name| (name, "bin"))) {
        build::document(root, &target, name, kind)?;
    }
    Ok((Docs::read(&target.join("doc"), libraries.iter().map(crate_name))?, compiled))
}

fn write(dir: &Path, package: &Value, lines: &BTreeSet<String>) -> Outcome {
    let path = dir.join(format!("{}.txt", package["name"].as_str().unwrap_or_default()));
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    fs::create_dir_all(dir).and_then(|()| fs::write(&path, text)).map_err(|e| format!("{}: {e}", path.display()))
}

/// The files `compat/RELEASE/api/*.txt`, each with its text.
fn listings(root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
    let within = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let files: BTreeSet<PathBuf> = within(root.join("compat")).flat_map(|dir| within(dir.join("api"))).collect();
    let read = |path: PathBuf| match fs::read_to_string(&path) {
        Ok(text) => Ok((path.strip_prefix(root).unwrap_or(&path).to_owned(), text)),
        Err(error) => Err(format!("{}: {error}", path.display())),
    };
    files.into_iter().map(read).collect()
}

fn compare(listings: &[(PathBuf, String)], now: &BTreeSet<String>) -> Outcome {
    let (mut kept, mut broken) = (0, 0);
    for (path, text) in listings {
        for (number, line) in (1..).zip(text.lines()) {
            if now.contains(line) {
                kept += 1;
            } else {
                broken += 1;
                println!("{}:{number}: gone or changed: {line}", path.display());
            }
        }
    }
    match (kept, broken) {
        (0, 0) => Err("compat/ has no listing of a released API".into()),
        (_, 0) => {
            println!("api: all {kept} released lines hold");
            Ok(())
        }
        _ => Err(format!("{broken} lines of a released API no longer hold: keep the old item, and add beside it")),
    }
}
