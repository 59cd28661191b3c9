//! `cargo xtask api`: every line of the public API that a release listed in `compat/` is still true, no new
//! method hides a released one, and rustdoc shows what users need.

mod docs;
mod examples;
mod front_page;
mod hidden;
mod implied;
mod listing;
mod methods;
mod rustdoc;
mod shadowing;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{Outcome, tidy};
use docs::{Docs, Item};
use listing::Scope;

/// Checks the listings of all releases; or, with `freeze`, writes what this tree adds to that directory.
pub(crate) fn run(root: &Path, freeze: Option<&Path>) -> Outcome {
    if let Some(dir) = freeze.filter(|dir| dir.exists()) {
        return Err(format!("{} exists: remove it first, or its lines would count as released", dir.display()));
    }
    let libraries: Vec<Value> = tidy::packages(root)?.into_iter().filter(is_published_library).collect();
    let documented = rustdoc::run(root)?;
    let docs = Docs::read(&documented.json, libraries.iter().map(crate_name))?;
    let named = hidden::named(&docs, &examples::in_files(root)?)?;
    let of = |package: &Value, scope| {
        let mut lines = listing::of(&docs, &crate_name(package), scope)?;
        lines.extend(features(package).map(|feature| format!("{}: feature {feature}", crate_name(package))));
        Ok::<_, String>(lines)
    };
    let released = listings(root)?;
    let new_pairs = |listings: &[(PathBuf, String)]| {
        let listed = listings.iter().flat_map(|(_, text)| text.lines());
        Ok::<_, String>(added(shadowing::pairs(&docs, listed, &documented.metadata)?, &frozen_pairs(root)?))
    };
    if let Some(dir) = freeze {
        let mut with_this = released.clone();
        for package in &libraries {
            let file = format!("{}.txt", package["name"].as_str().unwrap_or_default());
            let lines = added(of(package, Scope::Promised(&named.items))?, &released);
            write(dir, &file, &lines)?;
            with_this.push((dir.join(file), Vec::from_iter(lines).join("\n")));
        }
        return write(dir, shadowing::FILE, &new_pairs(&with_this)?);
    }
    let mut now = BTreeSet::new();
    for package in &libraries {
        now.extend(of(package, Scope::Everything)?);
    }
    let unlisted: Vec<&str> =
        released.iter().flat_map(|(_, text)| text.lines()).filter(|l| !now.contains(*l)).collect();
    let proven =
        implied::auto_traits(unlisted.iter().copied(), &documented.metadata).inspect_err(|why| println!("{why}"));
    let mut held = proven.unwrap_or_default();
    held.extend(unlisted.iter().filter(|line| implied::is_listed_under_its_type(line, &now)));
    now.extend(held.into_iter().map(str::to_owned));
    let mut findings = named.findings;
    for package in &libraries {
        let name = crate_name(package);
        let faults = front_page::check(docs.root(&name).map_or("", Item::docs), features(package));
        findings.extend(faults.iter().map(|fault| format!("the front page of {name} {fault}")));
    }
    compare(&released, &now).and(report_pairs(&new_pairs(&released)?)).and(report(&findings))
}

fn report_pairs(pairs: &BTreeSet<String>) -> Outcome {
    pairs.iter().for_each(|pair| println!("{pair}, which is released"));
    if pairs.is_empty() {
        return Ok(());
    }
    Err("a new method breaks the calls of a released one: give it another name, or leave out the new `impl`".into())
}

fn report(findings: &BTreeSet<String>) -> Outcome {
    findings.iter().for_each(|finding| println!("{finding}"));
    match findings.len() {
        0 => Ok(()),
        count => Err(format!("rustdoc has {count} gaps: see \"Changing the API\" in docs/dev/compatibility.md")),
    }
}

fn features(package: &Value) -> impl Iterator<Item = &str> {
    package["features"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
}

fn is_published_library(package: &Value) -> bool {
    package["publish"].is_null() && package["targets"][0]["kind"][0] == "lib"
}

fn crate_name(package: &Value) -> String {
    package["name"].as_str().unwrap_or_default().replace('-', "_")
}

/// The lines that no release has listed.
fn added(mut lines: BTreeSet<String>, released: &[(PathBuf, String)]) -> BTreeSet<String> {
    for line in released.iter().flat_map(|(_, text)| text.lines()) {
        lines.remove(line);
    }
    lines
}

fn write(dir: &Path, file: &str, lines: &BTreeSet<String>) -> Outcome {
    if lines.is_empty() {
        return Ok(());
    }
    let path = dir.join(file);
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    fs::create_dir_all(dir).and_then(|()| fs::write(&path, text)).map_err(|e| format!("{}: {e}", path.display()))
}

/// The files `compat/RELEASE/api/CRATE.txt`, each with its text.
pub(crate) fn listings(root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
    frozen(root, |path| !path.ends_with(shadowing::FILE))
}

fn frozen_pairs(root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
    frozen(root, |path| path.ends_with(shadowing::FILE))
}

fn frozen(root: &Path, is_wanted: fn(&Path) -> bool) -> Result<Vec<(PathBuf, String)>, String> {
    let within = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let files: BTreeSet<PathBuf> = within(root.join("compat")).flat_map(|dir| within(dir.join("api"))).collect();
    let read = |path: PathBuf| match fs::read_to_string(&path) {
        Ok(text) => Ok((path.strip_prefix(root).unwrap_or(&path).to_owned(), text)),
        Err(error) => Err(format!("{}: {error}", path.display())),
    };
    files.into_iter().filter(|path| is_wanted(path)).map(read).collect()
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
