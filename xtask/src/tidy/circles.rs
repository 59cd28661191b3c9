//! Forbids cycles among the modules of a crate, so that one module can be read without first reading all others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::code::tokens::{Token, tokens};
use super::files::Source;

/// Which of a crate's top-level modules uses which others.
type Uses = BTreeMap<String, BTreeSet<String>>;

/// A finding for each crate with a cycle.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut crates: BTreeMap<String, Uses> = BTreeMap::new();
    for Source { path, text } in sources {
        if let Some((name, module)) = place(path) {
            // Unit tests may use any module.
            let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
            crates.entry(name).or_default().entry(module).or_default().extend(used(code));
        }
    }
    let mut findings = Vec::new();
    for (name, uses) in &crates {
        let Some(module) = uses.keys().find(|module| reaches(uses, module, module)) else { continue };
        let in_circle = |other: &&str| reaches(uses, module, other) && reaches(uses, other, module);
        let circle: Vec<&str> = uses.keys().map(String::as_str).filter(in_circle).collect();
        findings.push(format!("{name} has a circle of modules: {}", circle.join(", ")));
    }
    findings
}

/// The crate and the top-level module that a file belongs to; `None` for tests, and for the files that put the modules
/// together.
fn place(path: &Path) -> Option<(String, String)> {
    let parts: Vec<&str> = path.iter().filter_map(|part| part.to_str()).collect();
    let ["crates", name, "src", module, ..] = parts[..] else { return None };
    let module = module.trim_end_matches(".rs");
    let of_tests = parts.iter().any(|part| part.trim_end_matches(".rs") == "tests");
    (!of_tests && !matches!(module, "lib" | "main")).then(|| (name.to_owned(), module.to_owned()))
}

/// The modules named after `crate::`, either one or several in braces.
fn used(code: &str) -> BTreeSet<String> {
    let tokens = tokens(code);
    let mut named = BTreeSet::new();
    for (at, four) in tokens.windows(4).enumerate() {
        match four {
            [Token::Word("crate"), Token::Mark(':'), Token::Mark(':'), Token::Word(module)] => {
                named.insert((*module).to_owned());
            }
            [Token::Word("crate"), Token::Mark(':'), Token::Mark(':'), Token::Mark('{')] => {
                named.extend(heads(&tokens[at + 4..]));
            }
            _ => {}
        }
    }
    named
}

/// The first word of each item in a group, up to the closing brace.
fn heads(group: &[Token<'_>]) -> Vec<String> {
    let (mut heads, mut depth, mut begins) = (Vec::new(), 1, true);
    for token in group {
        match token {
            Token::Mark('{') => depth += 1,
            Token::Mark('}') => depth -= 1,
            Token::Word(word) if begins => heads.push((*word).to_owned()),
            _ => {}
        }
        if depth == 0 {
            break;
        }
        begins = depth == 1 && matches!(token, Token::Mark(','));
    }
    heads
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
        assert_eq!(check(&sources), ["x has a circle of modules: a, b, c"]);
    }
}
