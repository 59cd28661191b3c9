//! Finds the examples that users read.

use std::fs;
use std::path::Path;

use crate::{markdown, shell};

/// The examples outside rustdoc, as git's pathspecs.
const FILES: [&str; 6] = [
    "README.md",
    "docs/*.md",
    "crates/*/examples/*.rs",
    "examples/*/src/*.rs",
    "examples/guide/tests/programs/*.rs",
    "dev/wallet-trials/src/*.rs",
];

pub(super) struct Example {
    /// The file or item that has it.
    pub(super) place: String,
    pub(super) code: String,
}

/// The programs of the manual, of `examples/` and of the crates' own `examples/`.
pub(super) fn in_files(root: &Path) -> Result<Vec<Example>, String> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let files = shell::output(root, "git", &[&list[..], &FILES].concat())?;
    let mut examples = Vec::new();
    for file in files.lines().filter(|file| root.join(file).exists()) {
        let text = fs::read_to_string(root.join(file)).map_err(|e| format!("{file}: {e}"))?;
        if file.ends_with(".md") {
            // An excerpt's whole program is among the files.
            let whole = markdown::blocks(&text).into_iter().filter(|it| it.has_tag("rust") && it.source().is_none());
            examples.extend(whole.map(|block| Example { place: file.to_owned(), code: block.code.join("\n") }));
        } else {
            examples.push(Example { place: file.to_owned(), code: text });
        }
    }
    Ok(examples)
}

/// The examples in the docs of an item, where code is Rust unless it says otherwise.
pub(super) fn in_docs(place: &str, text: &str) -> Vec<Example> {
    let is_rust = |tag: &str| ["", "rust", "no_run", "ignore", "should_panic", "compile_fail"].contains(&tag);
    let blocks = text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    let rust = blocks.filter(|(tags, _)| tags.split(',').any(is_rust));
    rust.map(|(_, code)| Example { place: place.to_owned(), code: code.to_owned() }).collect()
}
