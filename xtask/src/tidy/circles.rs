//! Forbids cycles among sibling modules, at every depth, so that one can be read without first reading all others.
//!
//! A module counts together with the files below it. These may use their parent: that is how Rust spreads one type over
//! several files. Only paths are followed, so a method call on that type, or a name that the parent re-exports, is no
//! edge. A module that the root imports from its group counts as that of the group. In the layered crates, so
//! does a type, and a glob is an edge too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proc_macro2::TokenTree;

use super::code;
use super::files::Source;

/// The crates whose folders are layers.
pub(super) const LAYERED: [&str; 3] = ["cluster-pool", "cluster-manager", "cluster-durable"];

/// Which of the modules with one parent uses which others.
type Uses = BTreeMap<String, BTreeSet<String>>;

/// The path of a module or an item, beginning with its crate.
pub(super) type Place = Vec<String>;

/// A finding for each cycle.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut parents: BTreeMap<String, Uses> = BTreeMap::new();
    let imported: Vec<Place> = sources.iter().flat_map(imported_by_root).collect();
    for source in sources {
        let Some(module) = place(&source.path) else { continue };
        // Unit tests may use any module.
        for item in used(&module, source.without_tests()) {
            if item.last().is_some_and(|name| name == "*") && !LAYERED.contains(&module[0].as_str()) {
                continue;
            }
            let item = true_path(item, &imported);
            let Some(fork) = module.iter().zip(&item).position(|(a, b)| a != b) else { continue };
            let siblings = parents.entry(module[..fork].join("::")).or_default();
            siblings.entry(module[fork].clone()).or_default().insert(item[fork].clone());
        }
    }
    let mut findings = BTreeSet::new();
    for (parent, uses) in &parents {
        for module in uses.keys().filter(|module| reaches(uses, module, module)) {
            let in_circle = |other: &&str| reaches(uses, module, other) && reaches(uses, other, module);
            let circle: Vec<&str> = uses.keys().map(String::as_str).filter(in_circle).collect();
            findings.insert(format!("{parent} has a module cycle: {}", circle.join(", ")));
        }
    }
    findings.into_iter().collect()
}

/// The module in a file; `None` for tests, and for the root of a crate.
pub(super) fn place(path: &Path) -> Option<Place> {
    let parts: Vec<&str> = path.iter().filter_map(|part| Some(part.to_str()?.trim_end_matches(".rs"))).collect();
    let (["crates", name, "src", modules @ ..]
    | ["dev", name @ "sim", "src", modules @ ..]
    | [name @ "xtask", "src", modules @ ..]) = &parts[..]
    else {
        return None;
    };
    let place = [name].into_iter().chain(modules).map(|part| (*part).to_owned());
    (!modules.contains(&"tests") && !matches!(modules, ["lib" | "main"])).then(|| place.collect())
}

/// What the root of a crate imports.
fn imported_by_root(source: &Source) -> Vec<Place> {
    let parts: Vec<&str> = source.path.iter().filter_map(|part| part.to_str()).collect();
    let ["crates", name, "src", "lib.rs"] = parts[..] else { return Vec::new() };
    let (tokens, mut found) = (Vec::from_iter(code::tokens(&source.text)), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        if matches!(token, TokenTree::Ident(word) if word == "use") {
            read_path(&tokens[at + 1..], vec![name.to_owned()], &mut found);
        }
    }
    // A function may have the name of its module, which it must not hide.
    found.retain(|path| path.len() > 2 && path.get(1) != path.last());
    // Modules, unlike types, are in lower case.
    found.retain(|path| LAYERED.contains(&name) || path.last().is_some_and(|it| it.starts_with(char::is_lowercase)));
    found
}

/// Follows the root's imports to where an item lies. One import may build on another.
fn true_path(mut item: Place, imported: &[Place]) -> Place {
    let mut unused = Vec::from_iter(imported);
    while let Some(at) = unused.iter().position(|path| path[0] == item[0] && item.get(1) == path.last()) {
        item.splice(..2, unused.swap_remove(at).iter().cloned());
    }
    item
}

/// Everything that a module names by a path that begins with `crate` or `super`.
pub(super) fn used(module: &Place, text: &str) -> Vec<Place> {
    let mut found = Vec::new();
    // Comments would become attributes, which take most of the time.
    let text = Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with("//"))).join("\n");
    code::each_level(code::tokens(&text), &mut |mut rest| {
        while let [first, others @ ..] = rest {
            rest = match first {
                TokenTree::Ident(word) if begins_path(word) => read_path(rest, module.clone(), &mut found),
                _ => others,
            };
        }
    });
    found
}

fn begins_path(word: &proc_macro2::Ident) -> bool {
    word == "crate" || word == "super"
}

/// Reads one path, which may branch in braces. Returns the tokens after it.
fn read_path<'t>(tokens: &'t [TokenTree], mut place: Place, found: &mut Vec<Place>) -> &'t [TokenTree] {
    let [first, rest @ ..] = tokens else { return tokens };
    match first {
        TokenTree::Ident(word) if word == "crate" => place.truncate(1),
        TokenTree::Ident(word) if word == "super" => drop(place.pop()),
        TokenTree::Ident(name) => place.push(name.to_string()),
        TokenTree::Punct(glob) if glob.as_char() == '*' => place.push("*".into()),
        TokenTree::Group(branches) => {
            let branches = Vec::from_iter(branches.stream());
            let mut left = &branches[..];
            while !left.is_empty() {
                left = read_path(left, place.clone(), found);
            }
            return rest;
        }
        _ => return rest,
    }
    match rest {
        [TokenTree::Punct(a), TokenTree::Punct(b), rest @ ..] if [a.as_char(), b.as_char()] == [':'; 2] => {
            read_path(rest, place, found)
        }
        // In `<A as crate::Trait>`, another path follows the `as`.
        [TokenTree::Ident(word), TokenTree::Ident(alias), rest @ ..] if word == "as" && !begins_path(alias) => {
            found.push(place);
            rest
        }
        _ => {
            found.push(place);
            rest
        }
    }
}

/// Whether one module uses another, directly or through others.
fn reaches(uses: &Uses, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        for used in uses.get(module).into_iter().flatten() {
            // Skips a module's use of itself, and names that are not modules.
            if used == module || !uses.contains_key(used) {
                continue;
            }
            if used == to {
                return true;
            }
            if seen.insert(used) {
                next.push(used);
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source { path: path.into(), text: text.to_owned() }
    }

    #[test]
    fn a_circle_is_named_and_comments_and_tests_make_none() {
        let a = source(
            "crates/x/src/a/deep.rs",
            "//! See [`crate::c`].\nuse crate::b::B;\n#[cfg(test)]\nmod tests { use crate::c; }",
        );
        let b = source("crates/x/src/b.rs", "use crate::c;\nuse crate::b::own;");
        assert_eq!(check(&[a, b, source("crates/x/src/c.rs", "")]), Vec::<String>::new());
        let sources = [
            source("crates/x/src/a.rs", "use crate::b::B;"),
            source("crates/x/src/b.rs", "fn f() { crate::c::g() }"),
            source("crates/x/src/c.rs", "use crate::{E, e::{F, b}, a};"),
            source("crates/x/src/d.rs", "use crate::a;"),
        ];
        assert_eq!(check(&sources), ["x has a module cycle: a, b, c"]);
    }

    #[test]
    fn files_within_a_module_may_use_their_parent_but_not_each_other_in_a_circle() {
        let sources = [
            source("crates/x/src/m.rs", "use crate::m::a::A;"),
            source("crates/x/src/m/a.rs", "#[cfg(test)]\nmod tests;\nuse super::{M, b::B};"),
            source("crates/x/src/m/b/deep.rs", "pub(super) fn f() { super::super::c::g() }"),
            source("crates/x/src/m/c.rs", "use crate::m::{self, a};"),
        ];
        assert_eq!(check(&sources[..3]), Vec::<String>::new());
        assert_eq!(check(&sources), ["x::m has a module cycle: a, b, c"]);
    }

    #[test]
    fn a_type_that_the_root_exports_leads_to_its_module() {
        let sources = [
            ("lib", "pub use handle::Handle; pub use report::layers; pub use layers::Layers;"),
            ("handle", "use crate::Layers;"),
            ("report/layers", "use crate::Handle;"),
        ];
        let sources = sources.map(|(file, text)| source(&format!("crates/cluster-manager/src/{file}.rs"), text));
        assert_eq!(check(&sources), ["cluster-manager has a module cycle: handle, report"]);
    }

    #[test]
    fn a_short_path_leads_into_its_group() {
        let sources = [
            source("crates/x/src/lib.rs", "mod high; mod low; pub use low::{a, b};"),
            source("crates/x/src/high/a.rs", ""),
            source("crates/x/src/low/a.rs", "fn f() { m!(crate::b::B) }"),
            source("crates/x/src/low/b.rs", "use crate::{a, high};"),
            source("crates/x/src/high.rs", "use crate::a::A;"),
        ];
        assert_eq!(check(&sources), ["x has a module cycle: high, low", "x::low has a module cycle: a, b"]);
    }
}
