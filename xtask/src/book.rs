//! Builds the manual and the API reference into one folder, and checks the links from the first to the second.
//!
//! In the repository, those links lead to source files. mdbook reads a copy of the pages, in which they lead to rustdoc.
//! The book lacks the repository's other files, so a link to one leaves only its path there.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use crate::tidy::{self, ApiLink};
use crate::{Outcome, build, markdown, shell};

/// `cargo xtask book`.
pub(crate) fn run(root: &Path) -> Outcome {
    if !shell::has_program("mdbook") {
        return Err("mdbook is not installed: run `cargo install --locked mdbook`".into());
    }
    check(root)
}

/// The gate's step, which checks the links even without mdbook.
pub(crate) fn check(root: &Path) -> Outcome {
    // After the gate's step `docs`, cargo finds nothing to do.
    rustdoc(root)?;
    let target = crate::target(root);
    if shell::has_program("mdbook") {
        mdbook(root, &target.join("book"))?;
    } else {
        println!(
            "\n=== mdbook is not installed: the book is not built here; its programs and links are checked all the same"
        );
    }
    let findings = tidy::api_links(root)?.into_iter().filter_map(|link| finding(&target.join("doc"), &link));
    tidy::report("book", &Vec::from_iter(findings))
}

/// The gate's step `docs`.
pub(crate) fn rustdoc(root: &Path) -> Outcome {
    // With the examples, cargo reuses what clippy has checked. Other programs share their names with libraries.
    let doc = ["doc", "--no-deps", "--lib", "--examples", "--bin=cluster", "--bin=xtask"];
    shell::run_with(root, &[("RUSTDOCFLAGS", "-Dwarnings")], "cargo", &[&doc[..], &build::selection()].concat())
}

fn mdbook(root: &Path, book: &Path) -> Outcome {
    let api = book.join("api");
    // mdbook empties its folder, and must not follow the link of the last build.
    if api.is_symlink() {
        fs::remove_file(&api).map_err(|e| format!("{}: {e}", api.display()))?;
    }
    let pages = tempfile::tempdir().map_err(|e| format!("no folder for a copy of the manual: {e}"))?;
    copy_pages(&root.join("docs"), pages.path(), "api").map_err(|e| format!("the manual cannot be copied: {e}"))?;
    shell::run(root, "mdbook", &["build", shell::text_of(pages.path())?, "--dest-dir", shell::text_of(book)?])?;
    symlink("../doc", &api).map_err(|e| format!("{}: {e}", api.display()))?;
    println!("the book begins at {}", book.join("index.html").display());
    Ok(())
}

/// Copies a folder of the manual. `api` is the way from that folder to rustdoc's in the built book.
fn copy_pages(from: &Path, to: &Path, api: &str) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            // `mdbook serve` writes its output there.
            if name != "book" {
                copy_pages(&from, &to, &format!("../{api}"))?;
            }
        } else if from.extension().is_some_and(|ending| ending == "md") {
            fs::write(to, with_links_of_book(&fs::read_to_string(from)?, api))?;
        } else {
            fs::copy(from, to)?;
        }
    }
    Ok(())
}

fn with_links_of_book(page: &str, api: &str) -> String {
    let mut lines = Vec::from_iter(page.split_inclusive('\n').map(str::to_owned));
    let to_root = api.replace("api", "../");
    for link in markdown::links(page) {
        let line = &mut lines[link.line - 1];
        if let Some(item) = link.rustdoc() {
            *line = line.replace(&format!("]({})", link.target), &format!("]({api}/{item})"));
        } else if let Some(path) = link.file.strip_prefix(&to_root) {
            *line = line.replace(&link.with_text(path), &format!("`{path}`"));
        }
    }
    lines.concat()
}

fn finding(rustdoc: &Path, ApiLink { place, file, anchor }: &ApiLink) -> Option<String> {
    let name = file.display();
    let Ok(html) = fs::read_to_string(rustdoc.join(file)) else {
        return Some(format!("{place} links to {name}, which rustdoc has not written"));
    };
    let missing = anchor.as_ref().filter(|anchor| !html.contains(&format!(" id=\"{anchor}\"")));
    missing.map(|anchor| format!("{place} links to {name}, which has no {anchor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_the_book_a_link_to_an_item_leads_to_rustdoc() {
        let (docs, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let source = r#"[`A::b`](../src/a.rs "a/struct.A.html#method.b")"#;
        let page = |link: &str| format!("# A\n\n{link}, [c](c.md \"C\") and {link}\n```\n{source}\n```\n");
        let cases = [("a.md", "api"), ("guide/a.md", "../api")];
        fs::create_dir(docs.path().join("guide")).unwrap();
        fs::write(docs.path().join("a.png"), [0xff]).unwrap();
        for (file, _) in cases {
            fs::write(docs.path().join(file), page(source)).unwrap();
        }
        copy_pages(docs.path(), copy.path(), "api").unwrap();
        for (file, api) in cases {
            let wanted = page(&format!("[`A::b`]({api}/a/struct.A.html#method.b)"));
            assert_eq!(fs::read_to_string(copy.path().join(file)).unwrap(), wanted);
        }
        assert_eq!(fs::read(copy.path().join("a.png")).unwrap(), [0xff]);
    }

    #[test]
    fn in_the_book_a_link_to_another_file_of_the_repository_is_its_path() {
        let page = "[`deploy/a.md`](../../deploy/a.md#b) and [`b.md`](../b.md)";
        assert_eq!(with_links_of_book(page, "../api"), "`deploy/a.md` and [`b.md`](../b.md)");
        assert_eq!(with_links_of_book("[`A.md`](../A.md)", "api"), "`A.md`");
    }

    #[test]
    fn a_link_to_an_item_needs_its_file_and_its_anchor() {
        let rustdoc = tempfile::tempdir().unwrap();
        fs::write(rustdoc.path().join("struct.A.html"), r#"<section id="method.watch">"#).unwrap();
        let found = |file: &str, anchor: Option<&str>| {
            finding(rustdoc.path(), &ApiLink { place: "a:1".into(), file: file.into(), anchor: anchor.map(Into::into) })
        };
        assert_eq!([found("struct.A.html", None), found("struct.A.html", Some("method.watch"))], [None, None]);
        assert_eq!(found("enum.A.html", None).unwrap(), "a:1 links to enum.A.html, which rustdoc has not written");
        assert_eq!(
            found("struct.A.html", Some("method.w")).unwrap(),
            "a:1 links to struct.A.html, which has no method.w"
        );
    }
}
