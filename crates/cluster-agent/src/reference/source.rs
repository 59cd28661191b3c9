//! Reads the fields of a struct: their doc comments from its source, and their keys from serde.

use std::path::{Path, PathBuf};

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The name and doc comment of each field in the braces after `head`. It relies on rustfmt's layout.
pub(super) fn fields(path: &str, head: &str) -> Vec<(String, String)> {
    let source = read(path);
    let (_, body) = source.split_once(&format!("{head} {{\n")).unwrap_or_else(|| panic!("{path} has no {head}"));
    let mut fields = Vec::new();
    let mut doc = Vec::new();
    for line in body.lines().map(str::trim).take_while(|line| *line != "}") {
        if let Some(text) = line.strip_prefix("///") {
            doc.extend(text.split_whitespace());
        } else if let Some((name, _)) = line.trim_start_matches("pub ").split_once(": ")
            && !doc.is_empty()
        {
            fields.push((name.to_owned(), without_links(&doc.join(" "))));
            doc.clear();
        }
    }
    fields
}

/// Rustdoc's links lead nowhere in the manual.
fn without_links(doc: &str) -> String {
    let mut parts = doc.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once(')').expect("the end of a link").1));
    text.replace(['[', ']'], "")
}

/// The words between backticks.
pub(super) fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// The keys or variants that serde lists when it refuses an unknown one.
pub(super) fn expected_by(error: &str) -> Vec<&str> {
    quoted(error.split_once(", expected ").unwrap_or_else(|| panic!("no list in {error}")).1)
}
