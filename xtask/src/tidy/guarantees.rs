//! The pages of guarantees and invariants have one row for each. The last cell of a row names something that runs and
//! would fail if the guarantee were broken.

mod commands;
mod evidence;

use std::path::Path;

use super::files::Source;
use super::test_list::TestList;
use evidence::Evidence;

/// The guarantees that decide a user's design.
const GUARANTEES: &str = "docs/evaluation/guarantees.md";

/// All others.
const INVARIANTS: &str = "docs/dev/invariants.md";

/// The title of the last column of each table.
const TESTS: &str = "tests";

/// The headings below which each guarantee needs a test in plain `cargo test`, since most tests of these layers are long.
const WITH_SHORT_TESTS: [&str; 2] = ["Shards", "Durable state"];

/// Findings about both pages. `plain` has the tests of plain `cargo test`.
pub(super) fn check(
    root: &Path,
    sources: &[Source],
    tests: &TestList,
    plain: &TestList,
) -> Result<Vec<String>, String> {
    let text = |path: &str| std::fs::read_to_string(root.join(path)).map_err(|e| format!("{path}: {e}"));
    let (guarantees, invariants) = (text(GUARANTEES)?, text(INVARIANTS)?);
    let pages = [(GUARANTEES, guarantees.as_str()), (INVARIANTS, invariants.as_str())];
    let is_short = |name: &str| plain.named(name).iter().any(|test| !test.is_ignored);
    let of_rows = pages.iter().flat_map(|(path, page)| check_page(path, page, root, sources, tests));
    Ok(of_rows.chain(without_short_test(&pages, is_short)).collect())
}

/// `pages` has the path and the text of each.
fn without_short_test(pages: &[(&str, &str)], is_short: impl Fn(&str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for heading in WITH_SHORT_TESTS {
        let mut has_section = false;
        for (path, page) in pages {
            let mut lines = (1..).zip(page.lines()).skip_while(|(_, line)| line.strip_prefix("## ") != Some(heading));
            has_section |= lines.next().is_some();
            for (number, line) in lines.take_while(|(_, line)| !line.starts_with("## ")) {
                if matches!(read(line), Line::Row { evidence, .. } if !names(evidence).any(&is_short)) {
                    findings
                        .push(format!("{path}:{number} names no test that plain `cargo test` runs: keep one short"));
                }
            }
        }
        if !has_section {
            findings.push(format!("no page of guarantees has a section {heading:?}"));
        }
    }
    findings
}

pub(super) fn check_page(path: &str, page: &str, root: &Path, sources: &[Source], tests: &TestList) -> Vec<String> {
    let evidence = Evidence { root, sources, tests };
    findings(path, page, |name| evidence.judge(name))
}

/// Findings about the text of a page. `judge` returns why a name does not count as evidence, if so.
fn findings(path: &str, page: &str, judge: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let mut findings = Vec::new();
    let mut columns = 0;
    let mut has_rows = false;
    for (number, line) in (1..).zip(page.lines()) {
        let mut found = |finding: &str| findings.push(format!("{path}:{number} {finding}"));
        match read(line) {
            Line::Text => {}
            Line::Head { cells } => columns = cells,
            Line::Hidden => found("can hide rows: leave out comments and code blocks"),
            Line::Row { cells, evidence } if cells == columns => {
                has_rows = true;
                if names(evidence).all(evidence::is_page) {
                    found("is held by nothing that runs: name its tests");
                }
                for (name, why) in names(evidence).filter_map(|name| Some((name, judge(name)?))) {
                    found(&format!("names `{name}`, which {why}"));
                }
            }
            Line::Row { .. } | Line::Broken => found(&format!("is not a whole row of a table that ends in {TESTS:?}")),
        }
    }
    if !has_rows && path == GUARANTEES {
        findings.push(format!("{path} states no guarantee"));
    }
    findings
}

/// The kinds of lines on the page.
#[derive(Debug, PartialEq, Eq)]
enum Line<'a> {
    /// Text for people, or the rule below the head of a table.
    Text,
    /// The head of a table.
    Head { cells: usize },
    /// A guarantee, with its last cell.
    Row { cells: usize, evidence: &'a str },
    /// Looks like a row, but is not a valid one.
    Broken,
    /// A comment or a code block: rows in it would not be rendered as rows.
    Hidden,
}

fn read(line: &str) -> Line<'_> {
    let line = line.trim();
    if line.contains("<!--") || line.contains("```") {
        return Line::Hidden;
    }
    if !line.starts_with('|') {
        return if line.matches('|').count() < 2 { Line::Text } else { Line::Broken };
    }
    let within = line.strip_prefix('|').and_then(|line| line.strip_suffix('|')).unwrap_or_default();
    let cells: Vec<&str> = within.split('|').map(str::trim).collect();
    match cells[..] {
        _ if cells.iter().all(|cell| is_rule(cell)) => Line::Text,
        [_, .., TESTS] => Line::Head { cells: cells.len() },
        [claim, .., evidence] if !claim.is_empty() => Line::Row { cells: cells.len(), evidence },
        _ => Line::Broken,
    }
}

/// The line between the head of a table and its rows.
fn is_rule(cell: &str) -> bool {
    cell.contains("--") && cell.chars().all(|c| c == '-' || c == ':')
}

/// Everything in backticks.
fn names(evidence: &str) -> impl Iterator<Item = &str> {
    evidence.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(rows: &str) -> Vec<String> {
        let judge = |name: &str| (name == "bad").then(|| "is bad".to_owned());
        findings(GUARANTEES, &format!("| guarantee | exception | tests |\n|---|---|---|\n{rows}"), judge)
    }

    #[test]
    fn a_row_is_distinguished_from_text_that_looks_like_one() {
        assert_eq!(read("| It holds. | | `a` `b` |"), Line::Row { cells: 3, evidence: "`a` `b`" });
        assert_eq!(read("| subject | tests |"), Line::Head { cells: 2 });
        for text in ["", "# Guarantees", "One row, `a | b`.", "|---|:--|--:|"] {
            assert_eq!(read(text), Line::Text, "{text}");
        }
        for broken in ["| It holds. |", "| It holds. | | `a`", "It holds. | | `a`", "| | | `a` |", "||||", "|"] {
            assert_eq!(read(broken), Line::Broken, "{broken}");
        }
        assert_eq!(read("<!-- | It holds. | | `a` | -->"), Line::Hidden);
        assert_eq!(read("```md"), Line::Hidden);
    }

    #[test]
    fn the_last_cell_names_something_that_runs() {
        assert_eq!(found("| `bad` holds. | Not for `bad`. | `good`, see `docs/page.md` |"), [""; 0]);
        let unheld = ["docs/evaluation/guarantees.md:3 is held by nothing that runs: name its tests"];
        assert_eq!(found("| It holds. | | good |"), unheld);
        assert_eq!(found("| It holds. | | `docs/page.md` |"), unheld);
        assert_eq!(
            found("| It holds. | | `good` `bad` |"),
            ["docs/evaluation/guarantees.md:3 names `bad`, which is bad"]
        );
    }

    /// A cell too many is not rendered, and would keep the tests before it from being checked.
    #[test]
    fn a_row_has_as_many_cells_as_its_head() {
        let found = found("| It holds. | | `good` |\n| It holds. | | `bad` | `good` |");
        assert_eq!(found, ["docs/evaluation/guarantees.md:4 is not a whole row of a table that ends in \"tests\""]);
    }

    #[test]
    fn a_guarantee_of_shards_needs_a_short_test() {
        let page = "| a | `long` |\n## Shards\n| b | `long` `short` |\n| c | `long` |\n## Keys\n| d | `long` |";
        let findings = without_short_test(&[(GUARANTEES, page), (INVARIANTS, "## Shards\n| e | `long` |")], |name| {
            name == "short"
        });
        assert!(findings[0].starts_with("docs/evaluation/guarantees.md:4 names no test"), "{findings:?}");
        assert!(findings[1].starts_with("docs/dev/invariants.md:2 names no test"), "{findings:?}");
        assert_eq!(findings[2..], ["no page of guarantees has a section \"Durable state\""]);
    }

    #[test]
    fn a_page_without_rows_does_not_pass() {
        assert_eq!(found(""), ["docs/evaluation/guarantees.md states no guarantee"]);
    }
}
