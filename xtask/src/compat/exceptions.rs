//! The tests of the last release that are allowed not to build or pass. Each reason is checked.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Component, Path, PathBuf};

use syn::Item;
use syn::spanned::Spanned as _;

use crate::Outcome;

pub(super) const FILE: &str = "compat/exceptions.txt";

const FORM: &str = "write `FILE NAME hidden TYPE::ITEM` or `FILE NAME wrong FIVE WORDS OF THE CHANGELOG`";

/// Fewer would be found in any changelog.
const QUOTE_WORDS_MIN: usize = 5;

/// A test, or a module of tests.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Exception {
    /// Below `crates`.
    file: PathBuf,
    name: String,
    /// The hidden item that its file must name.
    hidden: Option<String>,
}

/// What the reasons are checked against.
struct Evidence {
    /// The changelog's part for the next release, in one line.
    unreleased: String,
    /// The listings of the released API.
    api: String,
}

pub(super) fn read(root: &Path) -> Result<Vec<Exception>, String> {
    let text = |path: &str| fs::read_to_string(root.join(path)).map_err(|error| format!("{path}: {error}"));
    let api = crate::api::listings(root)?.into_iter().map(|(_, listing)| listing).collect();
    let [.., last] = &super::RELEASES;
    parse(&text(FILE)?, &Evidence::new(&text("CHANGELOG.md")?, last.name, api))
}

fn parse(text: &str, evidence: &Evidence) -> Result<Vec<Exception>, String> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| Exception::parse(line, evidence).map_err(|why| format!("{FILE}:{number}: {why}")))
        .collect()
}

impl Evidence {
    fn new(changelog: &str, last_release: &str, api: String) -> Self {
        // The next release's entry gets its number and date before that release is frozen.
        let (unreleased, _) = changelog.split_once(&format!("\n## {last_release} ")).unwrap_or_default();
        Self { unreleased: Vec::from_iter(unreleased.split_whitespace()).join(" "), api }
    }

    fn is_released(&self, owner: &str, item: &str) -> bool {
        let has = |line: &str, word| line.split(|c: char| !c.is_alphanumeric() && c != '_').any(|found| found == word);
        self.api.lines().any(|line| has(line, owner) && has(line, item))
    }
}

impl Exception {
    fn parse(line: &str, evidence: &Evidence) -> Result<Self, String> {
        let words = Vec::from_iter(line.split_whitespace());
        let [file, name, reason @ ..] = &words[..] else { return Err(FORM.into()) };
        if !Path::new(file).components().all(|part| matches!(part, Component::Normal(_))) {
            return Err("name the file by its path below crates/".into());
        }
        let mut hidden = None;
        match reason {
            ["hidden", path] => {
                let (owner, item) = path.split_once("::").ok_or(FORM)?;
                if evidence.is_released(owner, item) {
                    return Err(format!("{path} is part of a released API: keep it"));
                }
                hidden = Some(item.to_owned());
            }
            ["wrong", quote @ ..] if quote.len() >= QUOTE_WORDS_MIN => {
                if !evidence.unreleased.contains(&quote.join(" ")) {
                    return Err("CHANGELOG.md does not have these words in the entry of the next release".into());
                }
            }
            _ => return Err(FORM.into()),
        }
        Ok(Self { file: file.into(), name: (*name).to_owned(), hidden })
    }

    /// Removes the test from a copy of the release's `crates`.
    pub(super) fn cut(&self, crates: &Path) -> Outcome {
        let path = crates.join(&self.file);
        let failed = |why: &dyn std::fmt::Display| format!("{FILE} names {}: {why}", self.file.display());
        let source = fs::read_to_string(&path).map_err(|error| failed(&error))?;
        // A module's text is in a file of its own.
        let modules = [path.with_file_name(&self.name), path.with_extension("").join(&self.name)];
        let of_module = modules.iter().filter_map(|module| fs::read_to_string(module.with_extension("rs")).ok());
        let mut texts = of_module.chain([source.clone()]);
        if let Some(item) = self.hidden.as_ref().filter(|item| !texts.any(|text| text.contains(*item))) {
            return Err(failed(&format!("it does not use `{item}`")));
        }
        let rest = without(&source, &self.name).map_err(|why| failed(&why))?;
        fs::write(&path, rest).map_err(|error| failed(&error))
    }
}

/// The lines of a function or module become empty, so the others keep their numbers.
fn without(source: &str, name: &str) -> Result<String, String> {
    let file = syn::parse_file(source).map_err(|error| error.to_string())?;
    let cut = lines_of(&file.items, name).ok_or_else(|| format!("it has no function or module `{name}`"))?;
    let kept = (1..).zip(source.lines()).map(|(number, line)| if cut.contains(&number) { "" } else { line });
    Ok(kept.flat_map(|line| [line, "\n"]).collect())
}

fn lines_of(items: &[Item], name: &str) -> Option<RangeInclusive<usize>> {
    items.iter().find_map(|item| {
        let lines = || item.span().start().line..=item.span().end().line;
        match item {
            Item::Fn(function) if function.sig.ident == name => Some(lines()),
            Item::Mod(module) if module.ident == name => Some(lines()),
            Item::Mod(module) => lines_of(&module.content.as_ref()?.1, name),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hidden_item_or_a_result_that_the_next_changelog_names_is_a_reason() {
        let changelog = "# Changelog\n\n## Unreleased\n\n- A sum was\n  too low.\n\n## 1.0 (2020-01-01)\n\n- A name was cut short.\n";
        let evidence = Evidence::new(changelog, "1.0", "a::Pool: fn open(&self)\n".into());
        let parsed = |reason: &str| parse(&format!("# Why.\n\na/tests/b.rs c {reason}\n"), &evidence);
        for good in ["hidden Pool::plant", "wrong A sum was too low"] {
            let [Exception { file, name, .. }] = &parsed(good).unwrap()[..] else { panic!("{good}") };
            assert_eq!((file.to_str(), &**name), (Some("a/tests/b.rs"), "c"));
        }
        for (bad, words) in [
            ("hidden Pool::open", "part of a released API"),
            ("wrong A name was cut short", "does not have these words"),
            ("wrong A sum", "write `FILE"),
            ("hidden plant", "write `FILE"),
            ("flaky", "write `FILE"),
        ] {
            let error = parsed(bad).unwrap_err();
            assert!(error.starts_with("compat/exceptions.txt:3: ") && error.contains(words), "{bad}: {error}");
        }
    }

    #[test]
    fn a_dated_entry_counts_until_its_release_is_frozen() {
        let changelog = "# Changelog\n\n## 1.1 (2020-02-01)\n\n- A sum was too low.\n\n## 1.0 (2020-01-01)\n";
        let counts =
            |last| parse("a.rs b wrong A sum was too low", &Evidence::new(changelog, last, String::new())).is_ok();
        assert_eq!(["1.0", "1.1", "unknown"].map(counts), [true, false, false]);
    }

    #[test]
    fn a_test_goes_with_its_attributes_and_the_rest_stays_in_its_place() {
        let source = "mod a;\n#[test]\nfn b() {\n}\nmod c {\n    fn d() {}\n}\n";
        assert_eq!(without(source, "b").unwrap(), "mod a;\n\n\n\nmod c {\n    fn d() {}\n}\n");
        assert_eq!(without(source, "a").unwrap(), "\n#[test]\nfn b() {\n}\nmod c {\n    fn d() {}\n}\n");
        assert_eq!(without(source, "d").unwrap(), "mod a;\n#[test]\nfn b() {\n}\nmod c {\n\n}\n");
        assert!(without(source, "e").is_err());
    }

    #[test]
    fn the_reasons_in_this_tree_hold() {
        read(&crate::root()).unwrap();
    }
}
