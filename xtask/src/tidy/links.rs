//! Checks that links from pages to other files of the workspace lead somewhere.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

/// A finding for each link to a missing file, and for each link from a page of the guide to a file outside it.
pub(super) fn check(root: &Path) -> Result<Vec<String>, String> {
    let mut pages = Vec::new();
    pages_in(root, &mut pages).map_err(|e| format!("{}: {e}", root.display()))?;
    pages.sort();
    let book = book(root)?;
    let mut findings = Vec::new();
    for page in pages {
        let text = fs::read_to_string(&page).map_err(|e| format!("{}: {e}", page.display()))?;
        let here = page.parent().unwrap_or(root);
        let is_in_book = book.contains(&plain(&page));
        for (line, link) in links(&text) {
            let to = here.join(link);
            let why = match is_in_book && !book.contains(&plain(&to)) {
                _ if !to.exists() => "which is not there",
                true => "which is not in the book: list it in docs/SUMMARY.md, or name it without a link",
                false => continue,
            };
            let page = page.strip_prefix(root).unwrap_or(&page).display();
            findings.push(format!("{page}:{line} links to {link}, {why}"));
        }
    }
    Ok(findings)
}

/// The pages that the guide is built from.
fn book(root: &Path) -> Result<BTreeSet<PathBuf>, String> {
    let contents = root.join("docs/SUMMARY.md");
    let text = fs::read_to_string(&contents).map_err(|e| format!("{}: {e}", contents.display()))?;
    Ok(links(&text).map(|(_, page)| plain(&root.join("docs").join(page))).collect())
}

/// The path without `..`.
fn plain(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut plain, part| {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
        plain
    })
}

/// All Markdown pages except generated ones.
fn pages_in(dir: &Path, pages: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let is_hidden = name.to_string_lossy().starts_with('.');
        if path.is_dir() && !is_hidden && name != "target" && name != "book" {
            pages_in(&path, pages)?;
        } else if path.extension().is_some_and(|ending| ending == "md") {
            pages.push(path);
        }
    }
    Ok(())
}

/// Links to files, with their line numbers; skips external links, links within a page, and code.
fn links(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    let lines = text.lines().enumerate().filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    });
    lines.flat_map(|(number, line)| {
        let linked = line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        let is_file = |link: &&str| !link.is_empty() && !link.contains([':', ' ', '`']);
        linked.filter(is_file).map(move |link| (number + 1, link))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_distinguished_from_what_looks_like_them() {
        let text = "[a](a.md) and [b](sub/b.md#part), [c](https://example.org/c.md), [d](#here)\n```\n[e](e.md)\n```\n[f](f.md)";
        assert_eq!(links(text).collect::<Vec<_>>(), [(1, "a.md"), (1, "sub/b.md"), (5, "f.md")]);
    }
}
