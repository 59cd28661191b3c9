//! The tasks of this project. `cargo xtask` lists them.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program for people at a terminal")]
#![expect(clippy::disallowed_methods, reason = "a program for people may look at the clock")]

mod api;
mod bench;
mod book;
mod build;
mod campaigns;
mod changes;
mod check;
mod ci;
mod cli;
mod coverage;
mod crates;
mod databases;
mod descriptors;
mod docker;
mod drift;
mod failed_tests;
#[cfg(test)]
mod features;
mod full_size;
mod idle;
mod integration;
mod interrupt;
mod kubernetes;
mod markdown;
mod mutants;
mod process_group;
mod release;
mod releases;
mod roll;
mod shell;
mod sim;
mod slowest_tests;
mod suite_task;
mod suites;
mod tests;
mod tidy;
mod tiers;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use cli::{Cli, Task};

/// The result of a task. The error is a sentence for the user.
type Outcome = Result<(), String>;

fn main() -> ExitCode {
    descriptors::raise_limit();
    let root = root();
    let outcome = match Cli::parse().task {
        Task::Test { args } => tests::test(&root, &args),
        Task::Campaigns { args } => campaigns::run(&root, &args),
        Task::Integration(args) => integration::run(&root, &args),
        Task::Bench { what } => bench::run(&root, &what),
        Task::Sim { args } => sim::run(&root, &args),
        Task::Mutants(args) => mutants::run(&root, &args),
        Task::Tidy { table } => tidy::run(&root, table),
        Task::Book => book::run(&root),
        Task::Release { checks } => release::run_all(&root, &checks),
        Task::Check { since } => check::run(&root, since.as_deref()),
        Task::Suite { suites, options } => suite_task::run(&root, &suites, &options),
        Task::Ci(args) => ci::gate(&root, &args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("error: {reason}");
            ExitCode::FAILURE
        }
    }
}

/// The workspace in which this program was built.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().map_or_else(PathBuf::new, Path::to_path_buf)
}

/// Cargo's target directory, however it is configured.
fn target(root: &Path) -> PathBuf {
    let told = shell::output(root, "cargo", &["metadata", "--format-version", "1", "--no-deps", "--offline"]).ok();
    let told = told.and_then(|told| serde_json::from_str::<serde_json::Value>(&told).ok());
    let dir = told.and_then(|told| told["target_directory"].as_str().map(PathBuf::from));
    dir.unwrap_or_else(|| root.join("target"))
}
