//! `cargo xtask check`: the short loop. Format and tidy of everything, lints of what a change can affect, and the short
//! tests of what has changed.

use std::path::Path;

use crate::changes::Changes;
use crate::ci::{self, Scope};
use crate::cli::Step;
use crate::tests::{self, Doctests};
use crate::{Outcome, build};

/// Without `since`: what is not committed, or else the last commit.
pub(crate) fn run(root: &Path, since: Option<&str>) -> Outcome {
    let mut changes = Changes::since(root, since.unwrap_or("HEAD"))?;
    if changes.is_empty() && since.is_none() {
        changes = Changes::since(root, "HEAD~1")?;
    }
    ci::run(root, &[Step::Format, Step::Tidy], &Scope::default())?;
    let (linted, tested) = (changes.affected(), changes.edited());
    if linted.is_empty() {
        println!("\n=== no package has changed: nothing is built");
        return Ok(());
    }
    let selection = build::selection_of(&linted);
    let has_campaigns = changes.any_of(&linted, |it| it.has_campaigns);
    ci::lints(root, &Vec::from_iter(selection.iter().map(String::as_str)), has_campaigns)?;
    if tested.is_empty() {
        return Ok(());
    }
    let doctests = if changes.any_of(&tested, |it| it.has_library) { Doctests::Run } else { Doctests::Skip };
    let quiet = [("NEXTEST_NO_TESTS", "pass"), ("NEXTEST_STATUS_LEVEL", "fail")];
    let selection = build::plain_selection_of(&tested);
    tests::run_as_given(root, &quiet, &Vec::from_iter(selection.iter().map(String::as_str)), doctests)
}
