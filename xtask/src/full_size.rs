//! Runs the full form of the tests that have a short one, on the optimised stack. See `outside_tools::sized`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use syn::visit::{self, Visit};

use crate::tests::{self, Doctests};
use crate::{Outcome, build, shell, tidy};

const HELPERS: [&str; 2] = ["sized", "first_of"];

/// The tests that one command of cargo can build without building others.
#[derive(Debug, Default, PartialEq, Eq)]
struct Batch {
    packages: BTreeSet<String>,
    tests: BTreeSet<String>,
}

/// Runs those of the packages that `is_selected` accepts.
pub(crate) fn run(root: &Path, variables: &[(&str, &str)], is_selected: impl Fn(&str) -> bool) -> Outcome {
    let variables = [variables, &[build::FULL_SIZE]].concat();
    let mut outcome = Ok(());
    for (target, Batch { mut packages, tests }) in batches(root)? {
        packages.retain(|package| is_selected(package));
        if packages.is_empty() {
            continue;
        }
        let selection = build::selection_of(&packages.iter().map(String::as_str).collect());
        let mut args = Vec::from_iter(selection.iter().map(String::as_str));
        args.extend([&target, "--"]);
        args.extend(tests.iter().map(String::as_str));
        outcome = outcome.and(tests::run(root, &variables, &args, Doctests::Skip));
    }
    outcome
}

/// The packages that have such tests.
pub(crate) fn packages(root: &Path) -> Result<BTreeSet<String>, String> {
    Ok(batches(root)?.into_values().flat_map(|batch| batch.packages).collect())
}

/// By the flag that selects their target.
fn batches(root: &Path) -> Result<BTreeMap<String, Batch>, String> {
    let listed = shell::output(
        root,
        "git",
        &["ls-files", "--cached", "--others", "--exclude-standard", "crates/*.rs", "dev/*.rs", "examples/*.rs"],
    )?;
    let packages = tidy::packages(root)?;
    let mut batches = BTreeMap::<String, Batch>::new();
    for file in listed.lines().filter(|file| !file.starts_with("dev/outside-tools/")) {
        let text = fs::read_to_string(root.join(file)).unwrap_or_default();
        let imports_helper =
            |line: &str| line.contains("outside_tools::") && HELPERS.iter().any(|it| line.contains(it));
        if !text.lines().any(imports_helper) {
            continue;
        }
        let tests = tests_in(&text).map_err(|why| format!("{file}: {why}"))?;
        let [within, package, folder, first, ..] = file.split('/').collect::<Vec<_>>()[..] else { continue };
        let first = first.trim_end_matches(".rs");
        let src = root.join(within).join(package).join("src");
        let is_in_program =
            fs::read_to_string(src.join("main.rs")).is_ok_and(|it| it.contains(&format!("mod {first};")));
        let target = match folder {
            "tests" => format!("--test={first}"),
            _ if src.join("lib.rs").exists() && !is_in_program => "--lib".into(),
            _ => "--bins".into(),
        };
        let manifest = root.join(within).join(package).join("Cargo.toml");
        let package = packages.iter().find(|it| it["manifest_path"].as_str() == manifest.to_str());
        let batch = batches.entry(target).or_default();
        batch.packages.extend(package.and_then(|package| package["name"].as_str()).map(str::to_owned));
        batch.tests.extend(tests);
    }
    Ok(batches)
}

fn tests_in(source: &str) -> Result<Vec<String>, String> {
    let mut finder = Finder::default();
    finder.visit_file(&syn::parse_file(source).map_err(|error| error.to_string())?);
    match finder.helpers.first() {
        Some(helper) => Err(format!("`{helper}` chooses a size but is no test, so its full form would never run")),
        None if finder.tests.is_empty() => Err("it chooses a size, but in no function that is a test".into()),
        None => Ok(finder.tests),
    }
}

/// The functions that choose a size.
#[derive(Default)]
struct Finder {
    tests: Vec<String>,
    helpers: Vec<String>,
}

impl Visit<'_> for Finder {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        // In the text, since the call may stand within a macro.
        let body = syn::spanned::Spanned::span(&function.block).source_text().unwrap_or_default();
        let is_in_word = |before: &str| before.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let calls = |helper: &str| body.match_indices(&format!("{helper}(")).any(|(at, _)| !is_in_word(&body[..at]));
        let is_test =
            function.attrs.iter().any(|it| it.path().segments.last().is_some_and(|last| last.ident == "test"));
        if HELPERS.into_iter().any(calls) {
            if is_test { &mut self.tests } else { &mut self.helpers }.push(function.sig.ident.to_string());
        }
        visit::visit_item_fn(self, function);
    }
}

#[cfg(test)]
mod finding {
    use super::*;

    #[test]
    fn a_test_that_chooses_a_size_is_found_and_a_helper_that_does_is_refused() {
        let source = "#[test] fn a() { run(0..sized(1, 9)) }\n#[test] fn b() { resized(1) }\n\
                      mod m { #[tokio::test] async fn c() { assert!(first_of(1, [2]).all(f)) } }";
        assert_eq!(tests_in(source).unwrap(), ["a", "c"]);
        assert!(tests_in("fn d() { sized(1, 9); }").unwrap_err().contains("`d`"));
    }

    #[test]
    fn the_long_tests_of_this_tree_are_found_with_their_targets() {
        let batches = batches(&crate::root()).unwrap();
        let Batch { packages, tests } = &batches["--test=it"];
        assert!(packages.contains("systems") && tests.contains("no_number_is_given_twice"));
        assert!(batches["--lib"].tests.contains("five_voters_never_elect_two"));
        assert!(batches["--bins"].packages.contains("cluster-sim"), "it has a library too");
    }
}
