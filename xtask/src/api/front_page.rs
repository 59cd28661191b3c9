//! Checks that a crate's front page has the sections that a newcomer looks for, and that links work in rustdoc.

/// What is missing from a front page, or wrong with it.
pub(super) fn check<'a>(page: &str, features: impl Iterator<Item = &'a str>) -> Vec<String> {
    let sections = || page.split("\n#").map(|part| part.trim_start_matches(['#', ' ']));
    let section = |title: &str| sections().find_map(|part| part.strip_prefix(title)?.strip_prefix('\n'));
    let missing = ["When to use it", "Entry points", "Features"].into_iter().filter(|title| section(title).is_none());
    let mut findings = Vec::from_iter(missing.map(|title| format!("has no section \"{title}\"")));
    let listed = section("Features").unwrap_or_default();
    let unlisted = features.filter(|feature| *feature != "default" && !listed.contains(&format!("`{feature}`")));
    findings.extend(unlisted.map(|feature| format!("does not list the feature {feature}")));
    findings.extend(file_links(page).map(|link| format!("links to the file {link}, which rustdoc does not have")));
    findings
}

/// rustdoc itself checks the links to items.
fn file_links(page: &str) -> impl Iterator<Item = &str> {
    let prose = page.split("```").step_by(2);
    let starts = prose.flat_map(|text| text.split("](").skip(1).chain(text.split("]: ").skip(1)));
    let links = starts.filter_map(|rest| rest.split([')', '#', ' ', '\n']).next());
    links.filter(|link| link.contains(['/', '.']) && !link.contains("://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "Clocks, on [tokio](https://docs.rs/tokio).\n## When to use it\n[Alone](#features), or `fast`.\n\
        ## Entry points\n[`Clock`](crate::Clock)\n```\ncalls[0](a.b);\n```\n## Features\n`fast` is faster.\n";

    #[test]
    fn a_front_page_needs_its_sections_its_features_and_working_links() {
        let findings = |page: &str| check(page, ["default", "fast"].into_iter());
        assert_eq!(findings(PAGE), [""; 0]);
        for (from, to, finding) in [
            ("## Entry points", "Entry points", "has no section \"Entry points\""),
            ("`fast` is", "It is", "does not list the feature fast"),
            ("crate::Clock", "../a.md#b", "links to the file ../a.md, which rustdoc does not have"),
            ("(crate::Clock)", ": a.md", "links to the file a.md, which rustdoc does not have"),
        ] {
            assert_eq!(findings(&PAGE.replace(from, to)), [finding]);
        }
    }
}
