//! What the compiler does not check: the dependency rule, imports and cycles among modules, file headers, hidden items; that
//! guarantees name tests that run and commands that exist; that every snapshot belongs to a test, and that links, paths
//! and the code map lead to files and headings, and that excerpts match their programs.

mod causes;
mod circles;
mod code;
mod code_map;
mod deps;
mod excerpts;
mod files;
mod guarantees;
mod hidden;
mod imports;
mod links;
mod paths;
mod selects;
mod snapshots;
mod test_list;
#[cfg(test)]
mod tests;
mod texts;
mod watches;
mod workspace;

use std::path::Path;

use crate::Outcome;
use crate::build::Built;
pub(crate) use links::ApiLink;
pub(crate) use test_list::{Test, TestList};
pub(crate) use workspace::{default_members, packages};

/// Runs the checks that need no build.
pub(crate) fn run(root: &Path, table: bool) -> Outcome {
    let sources = files::sources(root)?;
    if table {
        print!("{}", files::table(&sources));
    }
    report("tidy", &check(root)?)
}

/// Checks the guarantees and the invariants against the tests that were built.
pub(crate) fn guarantees(root: &Path) -> Outcome {
    let tests = TestList::of(&[Built::campaigns(root)?, Built::workspace(root)?])?;
    let plain = TestList::of(&[Built::plain(root)?])?;
    report("guarantees", &guarantees::check(root, &files::sources(root)?, &tests, &plain)?)
}

/// The links from the manual to rustdoc, which only a build can check.
pub(crate) fn api_links(root: &Path) -> Result<Vec<ApiLink>, String> {
    Ok(links::to_api(&texts::read(root)?))
}

/// Prints every finding, not only the first.
pub(crate) fn report(check: &str, findings: &[String]) -> Outcome {
    if findings.is_empty() {
        println!("{check}: ok");
        return Ok(());
    }
    for finding in findings {
        println!("{check}: {finding}");
    }
    Err(format!("{check}: {} findings", findings.len()))
}

fn check(root: &Path) -> Result<Vec<String>, String> {
    let sources = files::sources(root)?;
    let packages = packages(root)?;
    let mut findings = deps::check(&packages);
    findings.extend(circles::check(&sources));
    findings.extend(imports::check(&sources));
    findings.extend(files::check(&sources));
    findings.extend(hidden::check(&sources));
    findings.extend(selects::check(&sources));
    findings.extend(watches::check(&sources));
    findings.extend(causes::check(&sources));
    findings.extend(snapshots::check(root, &sources)?);
    let texts = texts::read(root)?;
    findings.extend(links::check(root, &texts));
    findings.extend(paths::check(root, &texts));
    findings.extend(excerpts::check(&texts));
    findings.extend(code_map::check(root)?);
    Ok(findings)
}
