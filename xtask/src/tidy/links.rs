//! Checks that the links of pages lead to files of the workspace, and to headings in them.
//!
//! A link to an item of the API leads to its source file, and has rustdoc's page as its title. So it works in the
//! repository, and the book can lead to the exact item.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::texts::{self, Texts};
use crate::markdown::{self, Link};

const CONTENTS: &str = "docs/SUMMARY.md";

/// A link from a page to an item of the API.
pub(crate) struct ApiLink {
    /// The page and the line that have it.
    pub(crate) place: String,
    /// The item's page, relative to rustdoc's folder.
    pub(crate) file: PathBuf,
    pub(crate) anchor: Option<String>,
}

/// A finding for each link to a missing file, heading or item, and for each other link from a page of the book to a
/// file outside it, unless that link shows the file's path.
pub(super) fn check(root: &Path, texts: &Texts) -> Vec<String> {
    let book = book(texts);
    let mut findings = Vec::new();
    for (page, text) in texts::pages(texts) {
        for link in markdown::links(text) {
            let Link { line, file, anchor, .. } = link;
            let to = texts::resolve(page, file);
            let linked = texts.get(&to);
            let lacks = |anchor: &&str| linked.is_some_and(|text| !markdown::anchors(text).contains(*anchor));
            let shows_path = !to.starts_with("docs") && text.contains(&link.with_text(&to.to_string_lossy()));
            let why = if linked.is_none() && !root.join(&to).exists() {
                format!("{file}, which is not there")
            } else if let Some(item) = link.rustdoc() {
                match definition(item) {
                    Some(words) if !linked.is_some_and(|source| has_words(source, &words)) => {
                        format!("{file}, which has no `{words}`")
                    }
                    _ => continue,
                }
            } else if book.contains(page) && !book.contains(&to) && !shows_path {
                format!("{file}, which is not in the book: list it in {CONTENTS}, or make its path the link's text")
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

/// The words that define the item on a page of rustdoc, such as `fn watch`. A module's file does not name the module.
fn definition(item: &str) -> Option<String> {
    let (page, anchor) = markdown::split_anchor(item);
    let of_page = || page.rsplit('/').next()?.strip_suffix(".html")?.split_once('.');
    let (kind, name) = anchor.and_then(|anchor| anchor.split_once('.')).or_else(of_page)?;
    Some(match kind {
        "method" | "tymethod" => format!("fn {name}"),
        "constant" | "associatedconstant" => format!("const {name}"),
        "structfield" => format!("pub {name}"),
        "enum" | "fn" | "struct" | "trait" | "type" => format!("{kind} {name}"),
        _ => name.to_owned(),
    })
}

fn has_words(source: &str, words: &str) -> bool {
    let goes_on = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    source.split(words).skip(1).any(|rest| !goes_on(rest))
}

pub(super) fn to_api(texts: &Texts) -> Vec<ApiLink> {
    let mut links = Vec::new();
    for (page, text) in texts::pages(texts) {
        for link in markdown::links(text) {
            if let Some((file, anchor)) = link.rustdoc().map(markdown::split_anchor) {
                let place = format!("{}:{}", page.display(), link.line);
                links.push(ApiLink { place, file: file.into(), anchor: anchor.map(str::to_owned) });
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
            ("src/a.rs", "pub struct A { pub size: u8 } impl A { const MAX: u8 = 1; pub fn begin() {} }"),
        ])
    }

    #[test]
    fn the_title_of_a_link_to_an_item_is_left_to_the_build() {
        let texts = texts(r#"[b](../b.md "B") [`A::begin`](../../src/a.rs "a/struct.A.html#method.begin")"#);
        let [link] = &to_api(&texts)[..] else { panic!("one link is expected") };
        assert_eq!((link.file.to_str(), link.anchor.as_deref()), (Some("a/struct.A.html"), Some("method.begin")));
    }

    #[test]
    fn a_link_to_an_item_needs_the_file_that_defines_it() {
        let root = tempfile::tempdir().unwrap();
        let found = |file: &str, item: &str| check(root.path(), &texts(&format!("[a]({file} \"a/{item}\")")));
        for anchor in ["", "#examples", "#method.begin", "#structfield.size", "#associatedconstant.MAX"] {
            assert_eq!(found("../../src/a.rs", &format!("struct.A.html{anchor}")), [""; 0]);
        }
        assert_eq!(found("../../src/a.rs", "index.html"), [""; 0]);
        for (file, item, why) in [
            ("../../src/b.rs", "struct.A.html", "is not there"),
            ("../../src/b.rs", "index.html", "is not there"),
            ("../../src/a.rs", "enum.A.html", "has no `enum A`"),
            ("../../src/a.rs", "struct.A.html#method.beg", "has no `fn beg`"),
        ] {
            assert_eq!(found(file, item), [format!("docs/guide/a.md:2 links to {file}, which {why}")]);
        }
    }

    #[test]
    fn a_link_needs_its_file_its_heading_and_a_place_in_the_book() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(check(root.path(), &texts("[a](#here) [b](../b.md) [c](../b.md#over-there)")), [""; 0]);
        assert_eq!(check(root.path(), &texts("[`README.md`](../../README.md)")), [""; 0]);
        for (link, why) in [
            ("#over-there", "is no heading"),
            ("../b.md#here", "is no heading"),
            ("b.md", "is not there"),
            ("../api/a/index.html", "is not there"),
            ("../../src/a.rs", "is not in the book"),
            ("../../README.md", "is not in the book"),
        ] {
            let found = check(root.path(), &texts(&format!("[a]({link})")));
            let wanted = format!("docs/guide/a.md:2 links to {link}, which {why}");
            assert!(matches!(&found[..], [only] if only.starts_with(&wanted)), "{found:?}");
        }
    }
}
