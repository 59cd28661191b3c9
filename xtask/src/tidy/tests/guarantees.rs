//! Invalid evidence for guarantees: each kind is planted, and must be reported with the right reason.

use crate::tidy::test_list::{Test, TestList};
use crate::tidy::{files, guarantees};

const PAGE: &str = "docs/evaluation/guarantees.md";

/// Begins a table for planted rows.
const HEAD: &str = "\n| guarantee | exception | tests |\n|---|---|---|\n";

/// The findings for a page with these rows, in a workspace with five tests.
fn findings(rows: &str) -> Vec<String> {
    let test = |package: &str, target: &str, path: &str, is_ignored| Test {
        package: package.into(),
        target: target.into(),
        path: path.into(),
        is_ignored,
    };
    let tests = TestList::new(vec![
        test("cluster-types", "", "planted_well", false),
        test("cluster-types", "", "planted_and_ignored", true),
        test("cluster-agent", "it", "soak::soak", true),
        test("cluster-gossip", "", "datagram::tests::golden_bytes", false),
        test("cluster-pool", "", "hello::tests::golden_bytes", false),
    ]);
    let root = crate::root();
    let page = format!("{HEAD}| It holds. | | `planted_well` |\n{rows}");
    guarantees::check_page(PAGE, &page, &root, &files::sources(&root).unwrap(), &tests)
}

/// The findings for a page with one additional row for each piece of evidence.
fn found_for(evidence: &[&str]) -> Vec<String> {
    let rows: String = evidence.iter().map(|evidence| format!("| It holds. | | {evidence} |\n")).collect();
    findings(&rows)
}

/// Puts each name in a row of its own, which must yield exactly one finding with these words.
fn assert_found(planted: &[(&str, &str)]) {
    // Next to a valid test, so that the name itself is the only problem.
    let evidence: Vec<String> = planted.iter().map(|(name, _)| format!("`planted_well` `{name}`")).collect();
    let evidence: Vec<&str> = evidence.iter().map(String::as_str).collect();
    let found = found_for(&evidence);
    assert_eq!(found.len(), planted.len(), "{found:#?}");
    for ((name, why), finding) in planted.iter().zip(&found) {
        let is_about_name = finding.starts_with(PAGE) && finding.contains(&format!(" names `{name}`, which "));
        assert!(is_about_name && finding.contains(why), "{finding} should say {why:?}");
    }
}

#[test]
fn a_planted_name_of_what_is_no_test_or_does_not_run_is_found() {
    assert_found(&[
        ("planted_and_ignored", "is ignored: name the command that runs it"),
        ("soak", "name the command that runs it, `cargo xtask integration soak`"),
        ("cluster_types::elsewhere::planted_well", "is not there: write `planted_well`"),
        ("planted_nowhere", "is not a test"),
        ("", "is not a test"),
    ]);
}

#[test]
fn a_planted_name_of_several_tests_is_found() {
    assert_found(&[("golden_bytes", "places: write `datagram::golden_bytes` or `hello::golden_bytes`")]);
}

#[test]
fn a_planted_command_that_is_not_there_is_found() {
    assert_found(&[
        ("cargo xtask bench nothing", "there is no benchmark \"nothing\""),
        ("cargo xtask bench links nothing", "links has no part \"nothing\""),
        ("cargo xtask tea", "does not run"),
        ("cargo xtask tidy --tea", "does not run"),
        ("cargo xtask sim tea", "there is no scenario \"tea\""),
        ("cargo xtask sim --tea", "the runner has no option --tea"),
        ("cargo xtask integration no_such_test", "none of its tests has \"no_such_test\" in its name"),
        ("cargo xtask mutants -p cluster-tea", "\"cluster-tea\" has no threshold"),
        ("cargo xtask test tea", "name the tests themselves"),
        ("cargo make tea", "is not one of our commands"),
        ("cargo", "is not one of our commands"),
    ]);
}

#[test]
fn a_planted_path_of_no_file_is_found() {
    assert_found(&[
        ("/etc/passwd", "is not a path within the repository"),
        ("docs/../../secret.md", "is not a path within the repository"),
        ("docs/", "is not a file in the repository"),
        ("docs/tea.md", "is not a file in the repository"),
        ("crates", "is not a test"),
    ]);
}

#[test]
fn a_planted_row_that_is_none_is_found() {
    let rows = "| | | `planted_well` |\n| It holds. | `planted_well` |\nIt holds. | | `planted_well`\n";
    let found = findings(rows);
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found.iter().all(|finding| finding.contains("is not a whole row")), "{found:?}");
}

#[test]
fn a_planted_guarantee_that_a_page_alone_holds_is_found() {
    let found = found_for(&["`docs/dev/wire.md`", "`docs/dev/wire.md` `planted_well`"]);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("is held by nothing that runs"), "{found:?}");
}

#[test]
fn what_runs_and_what_is_there_is_accepted() {
    let found = found_for(&[
        "`planted_well` `cluster_types::planted_well` `hello::golden_bytes` `docs/dev/wire.md`",
        "`cargo xtask bench` `cargo xtask bench links lock` `cargo xtask sim halves --seeds 500` `cargo xtask ci`",
        "`cargo xtask integration soak --soak=1h` `cargo xtask check --since HEAD` `cargo xtask mutants -p pool`",
        "`cargo run --release --quiet -- demo --nodes 16 --json`",
    ]);
    assert_eq!(found, Vec::<String>::new());
}
