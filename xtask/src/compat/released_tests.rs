//! Runs the last release's integration tests, unchanged, on today's crates.
//!
//! They run in a copy of the release, whose documents and data they read. Its packages are replaced by links to today's,
//! so the build of today's tests is reused. The release's `tests` become `released`.
//!
//! Each test program keeps its name, which shows in type names, log targets and snapshots. It is declared as a `[[bench]]`,
//! which cargo tests in the same way, and keeps apart from today's test of that name.
//!
//! All are compiled. Unless all are to run, those that [are the same today](super::changed_tests) are left to the gate.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::changed_tests::{Changed, Changes};
use super::{Release, exceptions};
use crate::tests::{self, Doctests};
use crate::{Outcome, build, shell, tidy};

const LIBRARIES: [&str; 5] = ["cluster-pool", "cluster-manager", "cluster-shards", "cluster-durable", "cluster-grpc"];

/// The integration tests of `cluster-admin` are these modules of the agent's.
const AGENT: &str = "cluster-agent";
const OF_ADMIN: [&str; 13] = [
    "admin::",
    "applications::",
    "doctor::",
    "durable::",
    "kv::",
    "locks::clients::",
    "locks::requests::",
    "origins::",
    "output::",
    "programs::",
    "shards::",
    "verbs::",
    "ways::",
];

/// A test program of the release.
struct Program {
    package: &'static str,
    name: String,
    /// The prefixes of the tests to run; `None` if all of them run.
    filters: Option<Vec<String>>,
}

pub(super) fn run(root: &Path, release: &Release, copy: &Path, runs_all: bool) -> Outcome {
    release.extract(root, copy)?;
    let programs = programs(root, release, copy, runs_all)?;
    let excepted = exceptions::read(root)?;
    for exception in &excepted {
        exception.cut(&copy.join("crates"))?;
    }
    link_workspace(root, copy, &member_folders(root)?).map_err(|error| format!("{}: {error}", copy.display()))?;
    // The copy is to find all else built, and a test of admin runs an example.
    build::Built::workspace(root)?;
    test(copy, &crate::target(root), &programs)
        .map_err(|why| format!("{why}\ntests of {} no longer build or pass: see {}", release.name, exceptions::FILE))?;
    let which = if runs_all { "all" } else { "those that differ from today's" };
    let exceptions = format!("{} exceptions in {}", excepted.len(), exceptions::FILE);
    println!("\nthe tests of {} build, and {which} pass, with {exceptions}", release.name);
    Ok(())
}

/// It reads `copy` as it was extracted.
fn programs(root: &Path, release: &Release, copy: &Path, runs_all: bool) -> Result<Vec<Program>, String> {
    let changes = Changes::since(root, release.commit, copy)?;
    let mut programs = Vec::new();
    for package in LIBRARIES.into_iter().chain([AGENT]) {
        let folder = copy.join("crates").join(package);
        let found = test_programs(&folder.join("tests")).map_err(|error| format!("{}: {error}", folder.display()))?;
        for (name, main) in found {
            let changed = if runs_all { Changed::All } else { changes.of_program(&folder, &main)? };
            programs.push(Program { package, name, filters: filters(package, changed) });
        }
    }
    Ok(programs)
}

fn filters(package: &str, changed: Changed) -> Option<Vec<String>> {
    let prefixes = match changed {
        Changed::All => None,
        Changed::Modules(modules) => Some(Vec::from_iter(modules.iter().map(|module| format!("{module}::")))),
    };
    if package != AGENT {
        return prefixes;
    }
    let is_changed = |admin: &&str| prefixes.as_ref().is_none_or(|all| all.iter().any(|it| admin.starts_with(it)));
    Some(OF_ADMIN.into_iter().filter(is_changed).map(str::to_owned).collect())
}

/// Builds all programs, and then runs their chosen tests.
fn test(copy: &Path, target: &Path, programs: &[Program]) -> Outcome {
    let variables = [
        ("CARGO_TARGET_DIR", shell::text_of(target)?),
        ("INSTA_UPDATE", "no"),
        ("CLUSTER_REQUIRE_TOOLS", "1"),
        // A module that has changed may hold only helpers.
        ("NEXTEST_NO_TESTS", "pass"),
    ];
    let selection = |programs: &[Program]| {
        let targets = BTreeSet::from_iter(programs.iter().map(|program| format!("--bench={}", program.name)));
        [build::selection_of(&programs.iter().map(|program| program.package).collect()), Vec::from_iter(targets)]
            .concat()
    };
    let all = selection(programs);
    let build = ["test", "--no-run", build::OPTIMISED].into_iter().chain(all.iter().map(String::as_str));
    shell::run_with(copy, &variables, "cargo", &Vec::from_iter(build))?;
    let mut outcome = Ok(());
    for program in programs.iter().filter(|program| program.filters.as_ref().is_none_or(|it| !it.is_empty())) {
        let selection = selection(std::slice::from_ref(program));
        let filters = program.filters.iter().flatten().map(String::as_str);
        let args = selection.iter().map(String::as_str).chain(["--no-fail-fast", "--"]).chain(filters);
        outcome = outcome.and(tests::run(copy, &variables, &Vec::from_iter(args), Doctests::Skip));
    }
    outcome
}

/// Relative to the root.
fn member_folders(root: &Path) -> Result<Vec<PathBuf>, String> {
    let folder = |package: &serde_json::Value| {
        Some(Path::new(package["manifest_path"].as_str()?).parent()?.strip_prefix(root).ok()?.to_owned())
    };
    Ok(tidy::packages(root)?.iter().filter_map(folder).collect())
}

fn link_workspace(root: &Path, copy: &Path, members: &[PathBuf]) -> io::Result<()> {
    for shared in ["Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo", ".config"] {
        replace_by_link(&copy.join(shared), &root.join(shared))?;
    }
    remove_moved_packages(copy, members)?;
    for member in members {
        if LIBRARIES.iter().chain(&[AGENT]).any(|name| member.ends_with(name)) {
            link_beside_tests(&copy.join(member), &root.join(member))?;
        } else {
            replace_by_link(&copy.join(member), &root.join(member))?;
        }
    }
    Ok(())
}

/// A package that is in another folder today would be in the workspace twice.
fn remove_moved_packages(copy: &Path, members: &[PathBuf]) -> io::Result<()> {
    for folder in ["crates", "examples"] {
        for entry in fs::read_dir(copy.join(folder))? {
            let package = entry?.path();
            if package.is_dir() && !members.iter().any(|member| copy.join(member) == package) {
                fs::remove_dir_all(package)?;
            }
        }
    }
    Ok(())
}

fn replace_by_link(path: &Path, today: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if path.is_dir() {
        fs::remove_dir_all(path)?;
    } else if path.exists() {
        fs::remove_file(path)?;
    }
    symlink(today, path)
}

fn link_beside_tests(package: &Path, today: &Path) -> io::Result<()> {
    let released = package.join("released");
    fs::rename(package.join("tests"), &released)?;
    for entry in fs::read_dir(today)? {
        let name = entry?.file_name();
        if name != "Cargo.toml" {
            replace_by_link(&package.join(&name), &today.join(&name))?;
        }
    }
    if !package.ends_with(AGENT) {
        // The tests of one library include files of another's. The agent's manifest names today's programs there.
        fs::remove_file(package.join("tests"))?;
        symlink(&released, package.join("tests"))?;
    }
    let mut manifest = fs::read_to_string(today.join("Cargo.toml"))?;
    for (name, main) in test_programs(&released)? {
        manifest += &format!("\n[[bench]]\nname = {name:?}\npath = {main:?}\n");
    }
    fs::write(package.join("Cargo.toml"), manifest)
}

/// The name and the main file of each program in a folder of tests, except for the campaigns, which take minutes.
fn test_programs(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut programs = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?.path();
        let main = if entry.is_dir() { entry.join("main.rs") } else { entry.clone() };
        if main.extension().is_some_and(|extension| extension == "rs") && main.exists() && !entry.ends_with("campaigns")
        {
            programs.push((entry.file_stem().unwrap_or_default().display().to_string(), main));
        }
    }
    Ok(programs)
}
