//! Checks that everything a crate exports at its root appears in an example that is compiled and run with the tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Used only by the testkit.
const INTERNAL: &str = "cluster-sites";

/// A finding for each exported name that no example uses.
pub(super) fn check(root: &Path) -> Result<Vec<String>, String> {
    let mut files = Vec::new();
    files_in(root, &mut files).map_err(|e| format!("{}: {e}", root.display()))?;
    let mut shown = BTreeSet::new();
    let mut roots = Vec::new();
    // A module is no export of its own, also where the root imports it from a group.
    let modules = files.iter().filter(|path| path.starts_with(root.join("crates")));
    let modules: BTreeSet<(String, String)> = modules.filter_map(|path| module_of(root, path)).collect();
    for path in files {
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let is_example = path.components().any(|part| part.as_os_str() == "examples");
        match path.extension().is_some_and(|ending| ending == "md") {
            true => shown.extend(words(&fenced(text.lines().map(Some)))),
            false if is_example => shown.extend(words(&text)),
            false => shown.extend(words(&fenced(text.lines().map(documented)))),
        }
        let crate_root = path.strip_prefix(root.join("crates")).ok().filter(|path| path.ends_with("src/lib.rs"));
        if let Some(name) = crate_root.and_then(|path| path.iter().next()).filter(|name| *name != INTERNAL) {
            roots.push((name.to_string_lossy().into_owned(), exported(&text)));
        }
    }
    roots.sort();
    let unshown = |(name, exported): &(String, Vec<String>)| {
        let missing = exported.iter().filter(|export| !shown.contains(*export));
        let missing = missing.filter(|export| !modules.contains(&(name.clone(), (*export).clone())));
        missing.map(|export| format!("{name} exports {export}, which no example shows")).collect::<Vec<_>>()
    };
    Ok(roots.iter().flat_map(unshown).collect())
}

/// The crate and the name of a module in `crates/CRATE/src/GROUP/NAME.rs`.
fn module_of(root: &Path, path: &Path) -> Option<(String, String)> {
    let parts: Vec<&str> = path.strip_prefix(root).ok()?.iter().filter_map(|part| part.to_str()).collect();
    let ["crates", name, "src", _, file] = parts[..] else { return None };
    Some((name.to_owned(), file.strip_suffix(".rs")?.to_owned()))
}

fn files_in(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let is_apart = ["target", "book", "tests", "bench", "fuzz", "compat"].iter().any(|apart| name == *apart);
        if path.is_dir() && !is_apart && !name.to_string_lossy().starts_with('.') {
            files_in(&path, files)?;
        } else if path.extension().is_some_and(|ending| ending == "md" || ending == "rs") {
            files.push(path);
        }
    }
    Ok(())
}

/// The documentation text in a line.
fn documented(line: &str) -> Option<&str> {
    let line = line.trim_start();
    line.strip_prefix("///").or_else(|| line.strip_prefix("//!"))
}

/// The code between fences; `None` ends an open fence.
fn fenced<'a>(lines: impl Iterator<Item = Option<&'a str>>) -> String {
    let (mut code, mut is_within) = (String::new(), false);
    for line in lines {
        match line {
            None => is_within = false,
            Some(line) if line.trim_start().starts_with("```") => is_within = !is_within,
            Some(line) if is_within => code += &format!("{line}\n"),
            Some(_) => {}
        }
    }
    code
}

fn words(text: &str) -> impl Iterator<Item = String> {
    let parts = text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    parts.map(str::to_owned).collect::<Vec<_>>().into_iter()
}

/// The names in `pub use` items, without whole crates and hidden items.
fn exported(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (at, _) in text.match_indices("\npub use ") {
        let is_hidden = text[..at].lines().next_back().is_some_and(|line| line.contains("doc(hidden)"));
        let statement = text[at + "\npub use ".len()..].split(';').next().unwrap_or_default();
        if is_hidden || statement.starts_with('{') {
            continue;
        }
        for item in statement.split([',', '{', '}']).map(str::trim).filter(|item| !item.ends_with("::")) {
            let name = item.rsplit([':', ' ']).next().unwrap_or_default();
            if !name.is_empty() {
                names.push(name.to_owned());
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_from_all_forms_of_exports() {
        let text = "//! x\npub use a::B;\npub use c::{D, e::F,\n    G as H};\n#[doc(hidden)]\npub use i::J;\npub use {k as l, m};\nuse n::O;\n";
        assert_eq!(exported(text), ["B", "D", "F", "H"]);
    }

    #[test]
    fn only_code_shows_something() {
        let text = "/// `Prose`\n/// ```\n/// Code::new()\n/// ```\n/// more\n/// ```\nstruct Not;\n/// Either\n";
        let code = fenced(text.lines().map(documented));
        assert_eq!(words(&code).collect::<Vec<_>>(), ["Code", "new"]);
    }
}
