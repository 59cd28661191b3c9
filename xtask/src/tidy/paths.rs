//! Checks the paths that are no links: those of pages in any file, and those of the repository in a page's backticks.

use std::path::Path;

use super::texts::{self, Texts};
use crate::markdown;

/// The changelog describes earlier trees, and the tests of these checks make paths up.
const EXEMPT: [&str; 2] = ["CHANGELOG.md", "xtask/src/tidy"];

pub(super) fn check(root: &Path, texts: &Texts) -> Vec<String> {
    let mut findings = Vec::new();
    for (file, text) in texts.iter().filter(|(file, _)| !EXEMPT.iter().any(|exempt| file.starts_with(exempt))) {
        let mut found = |line: usize, what: String| findings.push(format!("{}:{line} names {what}", file.display()));
        for mention in mentions(text) {
            if let Some(fault) = mention.fault(texts) {
                found(mention.before.matches('\n').count() + 1, fault);
            }
        }
        for (line, path) in quoted_paths(text).filter(|_| texts::is_page(file)) {
            let is_ours = path.split_once('/').is_some_and(|(top, _)| top != "target" && root.join(top).is_dir());
            let is_page = path.starts_with("docs/") && texts::is_page(Path::new(path));
            if is_ours && !is_page && !root.join(path).exists() && !root.join(texts::resolve(file, path)).exists() {
                found(line, format!("{path}, which is not there"));
            }
        }
    }
    findings
}

/// A path such as `docs/dev/wire.md`, or `docs/dev/wire.md#facts`.
struct Mention<'a> {
    /// The file's text up to the path.
    before: &'a str,
    page: &'a str,
    anchor: Option<&'a str>,
}

fn is_in_path(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '/' | '.' | '-' | '_')
}

fn mentions(text: &str) -> impl Iterator<Item = Mention<'_>> {
    text.match_indices("docs/").filter_map(|(at, _)| {
        let (before, rest) = text.split_at(at);
        let path = rest.split(|c| !is_in_path(c) && c != '#').next()?.trim_end_matches('.');
        let (page, anchor) = path.split_once('#').map_or((path, None), |(page, anchor)| (page, Some(anchor)));
        // Anything else is the end of a URL, or a link, which has its own check.
        let is_from_root = before.ends_with("../") || !before.ends_with(is_in_path);
        let is_link = before.trim_end_matches("../").ends_with("](");
        (is_from_root && !is_link && texts::is_page(Path::new(page))).then_some(Mention { before, page, anchor })
    })
}

impl Mention<'_> {
    fn fault(&self, texts: &Texts) -> Option<String> {
        let page = self.page;
        let Some(text) = texts.get(Path::new(page)) else { return Some(format!("{page}, which is not there")) };
        if let Some(anchor) = self.anchor.filter(|anchor| !markdown::anchors(text).contains(*anchor)) {
            return Some(format!("{page}#{anchor}, which is no heading"));
        }
        let missing = self.heading().filter(|heading| !markdown::headings(text).any(|it| it == heading));
        missing.map(|heading| format!("{heading:?} in {page}, which is no heading"))
    }

    /// The words in `"A heading" in PAGE`, also where a string or a comment continues on the next line.
    fn heading(&self) -> Option<String> {
        let is_filler = |c: char| c.is_whitespace() || matches!(c, '`' | '\\' | '/' | '!' | '#');
        let before = self.before.trim_end_matches(is_filler).strip_suffix("in")?;
        let (_, quoted) = before.trim_end_matches(is_filler).strip_suffix('"')?.rsplit_once('"')?;
        let words = quoted.trim_end_matches('\\').split_whitespace().filter(|word| !word.chars().all(is_filler));
        Some(Vec::from_iter(words).join(" "))
    }
}

/// What stands in backticks and can only be a path. A word in capitals, as in `dev/stored/RELEASE`, is a placeholder.
fn quoted_paths(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_placeholder = |word: &str| word.len() > 1 && word != "README" && word.chars().all(char::is_uppercase);
    let quoted =
        markdown::prose(page).flat_map(|(line, text)| text.split('`').skip(1).step_by(2).map(move |it| (line, it)));
    quoted.filter(move |(_, path)| {
        path.starts_with(char::is_alphabetic)
            && path.chars().all(is_in_path)
            && !path.split(['/', '.']).any(is_placeholder)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(file: &str, text: &str) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("deploy/helm")).unwrap();
        check(root.path(), &texts::of(&[("docs/a.md", "# A\n## Going back"), (file, text)]))
    }

    #[test]
    fn a_page_that_code_names_must_have_the_heading() {
        for good in [
            "See docs/a.md.",
            "`docs/a.md#going-back`, docs/{b,c}.md and https://example.org/docs/b.md",
            "\"see \\\"Going back\\\" \\\n    in docs/a.md\"",
            "/// \"Going\n/// back\" in `docs/a.md`",
        ] {
            assert_eq!(found("a.rs", good), [""; 0], "{good}");
        }
        for (bad, finding) in [
            ("\nSee docs/b.md.", "a.rs:2 names docs/b.md, which is not there"),
            ("include_str!(\"../docs/old.md\")", "a.rs:1 names docs/old.md, which is not there"),
            ("docs/a.md#going", "a.rs:1 names docs/a.md#going, which is no heading"),
            ("\\\"Going\\\" in docs/a.md", "a.rs:1 names \"Going\" in docs/a.md, which is no heading"),
        ] {
            assert_eq!(found("a.rs", bad), [finding]);
        }
    }

    #[test]
    fn a_path_in_backticks_must_exist_if_it_begins_at_the_root() {
        assert_eq!(
            found("a.md", "`deploy/helm/`, `deploy/NAME.yaml`, `deploy/*.sh`, `src/main.rs`, `/ready`"),
            [""; 0]
        );
        assert_eq!(found("a.md", "`deploy/README.md`"), ["a.md:1 names deploy/README.md, which is not there"]);
    }
}
