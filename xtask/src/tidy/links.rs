//! Checks that the links of pages lead to files of the workspace, and to headings in them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::texts::{self, Texts};
use crate::markdown::{self, Link};

const CONTENTS: &str = "docs/SUMMARY.md";

/// Where rustdoc's pages are in the built book.
const API: &str = "docs/api";

/// A link from a page of the book to a page of rustdoc.
pub(crate) struct ApiLink {
    /// The page and the line that have it.
    pub(crate) place: String,
    /// Relative to rustdoc's folder.
    pub(crate) file: PathBuf,
    pub(crate) anchor: Option<String>,
}

/// A finding for each link to a missing file or heading, and for each link from a page of the book to a file outside it.
pub(super) fn check(root: &Path, texts: &Texts) -> Vec<String> {
    let book = book(texts);
    let mut findings = Vec::new();
    for (page, text) in texts::pages(texts) {
        for Link { line, file, anchor } in markdown::links(text) {
            let to = texts::resolve(page, file);
            if to.starts_with(API) && book.contains(page) {
                continue;
            }
            let linked = texts.get(&to);
            let lacks = |anchor: &&str| linked.is_some_and(|text| !markdown::anchors(text).contains(*anchor));
            let why = if linked.is_none() && !root.join(&to).exists() {
                format!("{file}, which is not there")
            } else if book.contains(page) && !book.contains(&to) {
                format!("{file}, which is not in the book: list it in {CONTENTS}, or name it without a link")
            } else if let Some(anchor) = anchor.filter(|_| texts::is_page(&to)).filter(lacks) {
                format!("{file}#{anchor}, which is no heading")
            } else {
                continue;
            };
            findings.push(format!("{}:{line} links to {why}", page.display()));
        }
    }
    findings
}

pub(super) fn to_api(texts: &Texts) -> Vec<ApiLink> {
    let mut links = Vec::new();
    for (page, text) in texts::pages(texts) {
        for Link { line, file, anchor } in markdown::links(text) {
            if let Ok(file) = texts::resolve(page, file).strip_prefix(API) {
                let place = format!("{}:{line}", page.display());
                links.push(ApiLink { place, file: file.to_owned(), anchor: anchor.map(str::to_owned) });
            }
        }
    }
    links
}

/// The pages that the book is built from.
fn book(texts: &Texts) -> BTreeSet<PathBuf> {
    let contents = Path::new(CONTENTS);
    let links = texts.get(contents).into_iter().flat_map(|text| markdown::links(text));
    links.map(|link| texts::resolve(contents, link.file)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(links: &str) -> Texts {
        texts::of(&[
            (CONTENTS, "[A](guide/a.md) [B](b.md)"),
            ("docs/guide/a.md", &format!("# Here\n{links}")),
            ("docs/b.md", "# B\n## Over there"),
            ("README.md", "[A](docs/guide/a.md#here)"),
        ])
    }

    #[test]
    fn a_link_to_rustdoc_is_left_to_the_build() {
        let texts = texts("[`A::b`](../api/a/struct.A.html#method.b)");
        assert_eq!(check(tempfile::tempdir().unwrap().path(), &texts), [""; 0]);
        let [link] = &to_api(&texts)[..] else { panic!("one link is expected") };
        assert_eq!((link.file.to_str(), link.anchor.as_deref()), (Some("a/struct.A.html"), Some("method.b")));
    }

    #[test]
    fn a_link_needs_its_file_its_heading_and_a_place_in_the_book() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(check(root.path(), &texts("[a](#here) [b](../b.md) [c](../b.md#over-there)")), [""; 0]);
        for (link, why) in [
            ("#over-there", "is no heading"),
            ("../b.md#here", "is no heading"),
            ("b.md", "is not there"),
            ("api/a/index.html", "is not there"),
            ("../../README.md", "is not in the book"),
        ] {
            let found = check(root.path(), &texts(&format!("[a]({link})")));
            let wanted = format!("docs/guide/a.md:2 links to {link}, which {why}");
            assert!(matches!(&found[..], [only] if only.starts_with(&wanted)), "{found:?}");
        }
    }
}
