//! Commands as evidence for a guarantee. Each is parsed as the program itself would parse it, including the names that
//! it is given.

use std::iter::once;

use clap::Parser;
use proc_macro2::TokenTree;

use super::super::code;
use super::super::files::Source;
use super::super::test_list::{Test, TestList};
use crate::cli::{Cli, Task};
use crate::{bench, integration, mutants, sim};

/// Where the names of the simulated scenarios are defined.
const SCENARIOS: &str = "dev/sim/src/catalogue.rs";

/// Permitted commands other than our own tasks, word for word.
const OTHERS: [&str; 3] = [
    "cargo deny check",
    "cargo deny check licenses bans sources",
    "cargo run --release --quiet -- demo --nodes 16 --json",
];

/// Why a command would not run, if so.
pub(super) fn judge(line: &str, sources: &[Source], tests: &TestList) -> Option<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let ["cargo", "xtask", words @ ..] = &words[..] else {
        let known = OTHERS.contains(&words.join(" ").as_str());
        return (!known).then(|| format!("is not one of our commands: `cargo xtask ..`, `{}`", OTHERS.join("`, `")));
    };
    let read = Cli::try_parse_from(once("cargo xtask").chain(words.iter().copied()));
    let outcome = match read {
        Ok(cli) => check(&cli.task, sources, tests),
        Err(error) => Err(error.to_string().lines().next().unwrap_or_default().to_owned()),
    };
    outcome.err().map(|why| format!("does not run: {}", why.trim_start_matches("error: ")))
}

fn check(task: &Task, sources: &[Source], tests: &TestList) -> Result<(), String> {
    match task {
        Task::Bench { what } => bench::find(what).map(|_| ()),
        Task::Sim { args } => sim::check(args, |name| is_scenario(name, sources)),
        Task::Mutants(args) => mutants::check(args),
        Task::Integration(args) => {
            let full: Vec<String> = tests.iter().filter_map(full_name).collect();
            let unknown = args.filter.iter().find(|part| !full.iter().any(|name| name.contains(part.as_str())));
            unknown.map_or(Ok(()), |part| Err(format!("none of its tests has {part:?} in its name")))
        }
        Task::Test { args } | Task::Campaigns { args } => match args.first() {
            Some(word) => Err(format!("{word:?} goes to the test runner: name the tests themselves")),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// The name that a filter of the integration tests matches.
fn full_name(test: &Test) -> Option<String> {
    let stage = integration::stage_of(&test.package, &test.target, &test.path)?;
    Some(format!("{stage}::{}", test.path))
}

/// The catalogue defines scenarios as `("name", "what happens in it", ..)`.
fn is_scenario(name: &str, sources: &[Source]) -> bool {
    let quoted = format!("{name:?}");
    let is_entry = |three: &[TokenTree]| match three {
        [TokenTree::Literal(first), TokenTree::Punct(_), TokenTree::Literal(second)] => {
            first.to_string() == quoted && second.to_string().starts_with('"')
        }
        _ => false,
    };
    let mut catalogue = sources.iter().filter(|source| source.path.starts_with(SCENARIOS));
    catalogue.any(|source| source.text.contains(&quoted) && code::has::<3>(&source.text, is_entry))
}
