//! What the compiler does not check: the dependency rule, cycles among modules, file headers and sizes; that
//! guarantees name tests that run and commands that exist; that every snapshot belongs to a test, and that links lead
//! to files.

mod circles;
mod code;
mod deps;
mod files;
mod guarantees;
mod links;
mod logs;
mod selects;
mod snapshots;
mod test_list;
#[cfg(test)]
mod tests;
mod workspace;

use std::path::Path;

use crate::Outcome;
use crate::build::FEATURES;
use test_list::TestList;
pub(crate) use workspace::packages;

/// Runs all checks and prints every finding, not only the first.
pub(crate) fn run(root: &Path, table: bool) -> Outcome {
    let sources = files::sources(root)?;
    if table {
        print!("{}", files::table(&sources));
    }
    let findings = check(root)?;
    if findings.is_empty() {
        println!("tidy: {} source files, dependency rule, guarantees, snapshots: ok", sources.len());
        return Ok(());
    }
    for finding in &findings {
        println!("tidy: {finding}");
    }
    Err(format!("tidy: {} findings", findings.len()))
}

fn check(root: &Path) -> Result<Vec<String>, String> {
    let sources = files::sources(root)?;
    let packages = packages(root)?;
    let [_, features] = FEATURES;
    let tests = TestList::of(&sources, &workspace::features(&packages, features));
    let mut findings = deps::check(&packages);
    findings.extend(circles::check(&sources));
    findings.extend(files::check(&sources));
    findings.extend(selects::check(&sources));
    findings.extend(logs::check(&sources));
    findings.extend(guarantees::check(root, &sources, &tests)?);
    findings.extend(snapshots::check(root, &sources)?);
    findings.extend(links::check(root)?);
    Ok(findings)
}
