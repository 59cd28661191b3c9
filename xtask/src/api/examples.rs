//! Finds the examples that users read, and the names in them. They are read as tokens, so the arguments of macros count.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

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
            // The brackets of an excerpt need not match, so its program is read instead.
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

/// What an example names.
#[derive(Default)]
pub(super) struct Names {
    written: BTreeSet<Vec<String>>,
    /// The path behind each imported name.
    imports: BTreeMap<String, Vec<String>>,
    globs: Vec<Vec<String>>,
    /// Methods and fields. Only the compiler knows their types.
    pub(super) members: BTreeSet<String>,
}

impl Names {
    pub(super) fn of(example: &Example) -> Result<Self, String> {
        let tokens = example.code.parse().map_err(|e| format!("{}: an example is not Rust: {e}", example.place))?;
        let mut names = Self::default();
        names.read(tokens, None);
        Ok(names)
    }

    /// Each path as written, and as the imports may complete it.
    pub(super) fn paths(&self) -> Vec<Vec<String>> {
        let mut paths = Vec::from_iter(self.written.iter().cloned());
        for path in &self.written {
            match self.imports.get(&path[0]) {
                Some(import) => paths.push([import, &path[1..]].concat()),
                None => paths.extend(self.globs.iter().map(|glob| [glob, &path[..]].concat())),
            }
        }
        paths
    }

    /// Within a `use`, `importing` is the path that stands before the braces.
    fn read(&mut self, tokens: TokenStream, mut importing: Option<&[String]>) {
        let tokens = Vec::from_iter(tokens);
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            match rest {
                [TokenTree::Ident(word), ..] if word == "use" => importing = Some(&[]),
                [end, ..] if is(end, ';') => importing = None,
                [first, second, ..] if is(first, '.') && is(second, '.') => rest = &rest[1..],
                // `self` is of one of the example's own types.
                [TokenTree::Ident(word), dot, _, ..] if word == "self" && is(dot, '.') => rest = &rest[2..],
                [dot, TokenTree::Ident(member), ..] if is(dot, '.') => {
                    self.members.insert(member.to_string());
                    rest = &rest[1..];
                }
                [star, ..] if is(star, '*') => self.globs.extend(importing.map(<[String]>::to_vec)),
                [TokenTree::Group(group), ..] => self.read(group.stream(), importing),
                [TokenTree::Ident(_), ..] => {
                    rest = self.read_path(rest, importing);
                    continue;
                }
                _ => {}
            }
            rest = &rest[1..];
        }
    }

    /// Returns the tokens after the path.
    fn read_path<'t>(&mut self, mut rest: &'t [TokenTree], importing: Option<&[String]>) -> &'t [TokenTree] {
        let mut path = importing.unwrap_or_default().to_vec();
        while let [TokenTree::Ident(name), after @ ..] = rest {
            if name != "self" || path.is_empty() {
                path.push(name.to_string());
            }
            rest = after;
            match after {
                [first, second, after @ ..] if is(first, ':') && is(second, ':') => rest = after,
                _ => break,
            }
        }
        self.written.insert(path.clone());
        match rest {
            [TokenTree::Group(fields), ..] if importing.is_none() && fields.delimiter() == Delimiter::Brace => {
                // Perhaps a struct's literal or pattern.
                let names = fields.stream().into_iter().filter(|token| matches!(token, TokenTree::Ident(_)));
                self.written.extend(names.map(|name| [&path[..], &[name.to_string()]].concat()));
                rest
            }
            _ if importing.is_none() => rest,
            [TokenTree::Group(group), after @ ..] => {
                self.read(group.stream(), Some(&path));
                after
            }
            [star, after @ ..] if is(star, '*') => {
                self.globs.push(path);
                after
            }
            [TokenTree::Ident(word), alias, after @ ..] if word == "as" => {
                self.imports.insert(alias.to_string(), path);
                after
            }
            _ => {
                self.imports.insert(path[path.len() - 1].clone(), path);
                rest
            }
        }
    }
}

fn is(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == sign)
}
