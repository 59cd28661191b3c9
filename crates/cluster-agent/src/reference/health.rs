//! The tables of `docs/reference/problems.md`.

use super::markdown::{assert_current, table};
use super::source;

#[test]
fn the_page_has_every_kind_of_problem_and_every_alert() {
    assert_current("docs/reference/problems.md", &[("problems", problems()), ("alerts", alerts())]);
}

fn problems() -> String {
    let source = source::read("crates/cluster-manager/src/problem.rs");
    let rows = source.lines().zip(source.lines().skip(1)).filter_map(|(doc, constant)| {
        let name = constant.split_once("= Self(\"")?.1.strip_suffix("\");")?;
        Some(vec![format!("`{name}`"), doc.trim_start_matches([' ', '/']).to_owned()])
    });
    table("kind | meaning", rows)
}

fn alerts() -> String {
    let rules = source::read("deploy/prometheus/alerts.yml");
    let rows = rules.split("- alert: ").skip(1).map(|rule| {
        let field = |key| rule.lines().find_map(|line| line.trim_start().strip_prefix(key));
        let name = rule.lines().next().expect("a name");
        let when = field("# Fires when ").unwrap_or_else(|| panic!("{name} lacks a comment `# Fires when ...`"));
        let urgent = if rule.contains("severity: page") { "**yes**" } else { "no" };
        let after = field("for: ").unwrap_or("at once");
        [&format!("`{name}`"), urgent, when.trim_end_matches('.'), after].map(str::to_owned).to_vec()
    });
    table("alert | urgent | fires when | after", rows)
}
