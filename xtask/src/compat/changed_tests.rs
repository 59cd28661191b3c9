//! Finds the released tests that differ from today's. The others would repeat what the gate runs.
//!
//! The unit is a top-level module of a test program, with its file and its folder. It differs if one of its files does,
//! or a module that it names through `crate` or `super`, or a file outside that it names by a relative path. Any other
//! file of the program, such as `main.rs` or a snapshot, counts for all its modules. A file that has been added since
//! the release counts for none.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Component, Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};

use crate::shell;

/// The tests of one program that differ.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Changed {
    All,
    Modules(BTreeSet<String>),
}

/// What has become of the files of a release.
pub(super) struct Changes {
    /// The release's files.
    copy: PathBuf,
    today: PathBuf,
    /// The files of `copy` that have been edited or deleted.
    files: Vec<PathBuf>,
}

/// What some source files rely on.
#[derive(Default)]
struct Uses {
    /// The names after `crate::` or `super::`, among them those of modules.
    names: BTreeSet<String>,
    /// The string literals that may be paths out of their folder.
    paths: BTreeSet<String>,
}

impl Changes {
    pub(super) fn since(root: &Path, commit: &str, copy: &Path) -> Result<Self, String> {
        let diff = ["diff", "--name-only", "--no-renames", "--diff-filter=a", "-z", commit, "--"];
        let files = shell::output(root, "git", &diff)?.split_terminator('\0').map(|file| copy.join(file)).collect();
        Ok(Self { copy: copy.into(), today: root.into(), files })
    }

    /// `package` is the folder of the program's package in the copy, and `main` its main file there.
    pub(super) fn of_program(&self, package: &Path, main: &Path) -> Result<Changed, String> {
        let Some(folder) = main.parent().filter(|_| main.ends_with("main.rs")) else {
            let differs = self.has_changed(main) || self.reads_changed(package, main, &Uses::of(&read(main)?, main)?);
            return Ok(if differs { Changed::All } else { Changed::Modules(BTreeSet::new()) });
        };
        let released_main = read(main)?;
        let todays_main = main.strip_prefix(&self.copy).ok().and_then(|main| read(&self.today.join(main)).ok());
        let (modules, rest) = split_modules(&released_main);
        let (todays_modules, todays_rest) = split_modules(todays_main.as_deref().unwrap_or_default());
        let module_of = |file: &Path| {
            let first = file.strip_prefix(folder).ok()?.iter().next()?.to_str()?;
            modules.get(first.trim_end_matches(".rs")).copied()
        };
        let is_shared = |file: &&PathBuf| file.starts_with(folder) && *file != main && module_of(file).is_none();

        let mut changed = BTreeSet::from_iter(modules.difference(&todays_modules).copied());
        changed.extend(self.files.iter().filter_map(|file| module_of(file)));
        let mut used = BTreeMap::<&str, BTreeSet<String>>::new();
        for file in sources_in(folder)? {
            let Some(module) = module_of(&file) else { continue };
            let uses = Uses::of(&read(&file)?, &file)?;
            changed.extend(self.reads_changed(package, &file, &uses).then_some(module));
            used.entry(module).or_default().extend(uses.names);
        }
        while let Some((user, _)) =
            used.iter().find(|(user, names)| !changed.contains(*user) && names.iter().any(|it| changed.contains(&**it)))
        {
            changed.insert(user);
        }

        // The main file names its modules without `crate`.
        let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
        let main_differs = rest != todays_rest
            || words.any(|word| changed.contains(word))
            || self.reads_changed(package, main, &Uses::of(&released_main, main)?);
        if main_differs || self.files.iter().any(|file| is_shared(&file)) {
            return Ok(Changed::All);
        }
        Ok(Changed::Modules(changed.into_iter().map(str::to_owned).collect()))
    }

    /// Whether the file, or one in the folder, has changed.
    fn has_changed(&self, path: &Path) -> bool {
        self.files.iter().any(|file| file.starts_with(path))
    }

    /// A path begins at the file's folder, as that of `include_str!` does, or at the package's.
    fn reads_changed(&self, package: &Path, file: &Path, uses: &Uses) -> bool {
        let bases = [package, file.parent().unwrap_or(package)];
        let mut paths = uses.paths.iter().flat_map(|path| bases.map(|base| resolve(base, path)));
        paths.any(|path| path.starts_with(&self.copy) && self.has_changed(&path))
    }
}

impl Uses {
    fn of(source: &str, file: &Path) -> Result<Self, String> {
        let mut uses = Self::default();
        uses.add(source.parse().map_err(|error| format!("{}: {error}", file.display()))?, false);
        Ok(uses)
    }

    /// It reads tokens, since a path may stand within a macro. `is_imported` says that they are the list in `crate::{…}`.
    fn add(&mut self, tokens: TokenStream, is_imported: bool) {
        let mut follows_root = false;
        for token in tokens {
            let counts = is_imported || follows_root;
            follows_root = match token {
                TokenTree::Ident(word) if word == "crate" || word == "super" => true,
                TokenTree::Punct(mark) => follows_root && mark.as_char() == ':',
                TokenTree::Ident(word) => {
                    self.names.extend(counts.then(|| word.to_string()));
                    false
                }
                TokenTree::Group(group) => {
                    self.add(group.stream(), counts);
                    false
                }
                TokenTree::Literal(text) => {
                    let text = text.to_string();
                    let path = text.trim_matches('"').trim_start_matches('/');
                    // What a format string puts in may be any file of the folder before it.
                    let fixed =
                        path.split_once('{').map_or(path, |(fixed, _)| fixed.rsplit_once('/').unzip().0.unwrap_or(""));
                    self.paths.extend(fixed.starts_with("../").then(|| fixed.to_owned()));
                    false
                }
            };
        }
    }
}

/// The modules that a main file declares in plain lines, and its other code.
fn split_modules(main: &str) -> (BTreeSet<&str>, String) {
    let (mut modules, mut rest) = (BTreeSet::new(), String::new());
    for line in main.lines().filter(|line| !line.starts_with("//")) {
        match line.strip_prefix("mod ").and_then(|line| line.strip_suffix(';')) {
            Some(module) => _ = modules.insert(module),
            None => rest.extend([line, "\n"]),
        }
    }
    (modules, rest)
}

/// Without looking at the disk, where the file may be missing.
fn resolve(base: &Path, relative: &str) -> PathBuf {
    Path::new(relative).components().fold(base.to_owned(), |mut path, part| {
        match part {
            Component::ParentDir => _ = path.pop(),
            part => path.push(part),
        }
        path
    })
}

fn sources_in(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |error| format!("{}: {error}", folder.display());
    let mut sources = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        match entry.map_err(failed)?.path() {
            inner if inner.is_dir() => sources.extend(sources_in(&inner)?),
            file if file.extension().is_some_and(|extension| extension == "rs") => sources.push(file),
            _ => {}
        }
    }
    Ok(sources)
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAIN: &str = "//! Tests.\nmod alone;\nmod page;\nmod rig;\nmod uses_rig;\nmod uses_user;\n";

    const RELEASE: [(&str, &str); 8] = [
        ("it/main.rs", MAIN),
        ("it/alone.rs", "fn a(rig: u8) { other::rig::b() }"),
        ("it/page.rs", r#"const A: &str = include_str!("../../../pages/a.txt"); fn b() { read("/../data/{n}.txt") }"#),
        ("it/rig.rs", "mod part;"),
        ("it/rig/part.rs", ""),
        ("it/uses_rig.rs", "use crate::{rig::{self, Rig}, Other};"),
        ("it/uses_user.rs", "fn a() { assert!(super::uses_rig::b()) }"),
        ("single.rs", ""),
    ];

    /// The changed tests of a program of the package `p`.
    fn after(program: &str, edited: &[&str], todays_main: &str) -> Changed {
        let dir = tempfile::tempdir().unwrap();
        let (copy, today) = (dir.path().join("copy"), dir.path().join("today"));
        let released = RELEASE.map(|(file, text)| (copy.join("p/tests").join(file), text));
        for (file, text) in released.into_iter().chain([(today.join("p/tests/it/main.rs"), todays_main)]) {
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, text)).unwrap();
        }
        let changes = Changes { files: edited.iter().map(|file| copy.join(file)).collect(), copy: copy.clone(), today };
        changes.of_program(&copy.join("p"), &copy.join("p/tests").join(program)).unwrap()
    }

    fn modules(names: &[&str]) -> Changed {
        Changed::Modules(names.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn a_module_differs_with_its_files_its_helpers_and_its_data() {
        let of = |edited| after("it/main.rs", &[edited], MAIN);
        assert_eq!(of("p/tests/it/alone.rs"), modules(&["alone"]));
        assert_eq!(of("p/tests/it/uses_user.rs"), modules(&["uses_user"]));
        assert_eq!(of("p/tests/it/rig/part.rs"), modules(&["rig", "uses_rig", "uses_user"]));
        assert_eq!([of("pages/a.txt"), of("data/7.txt")], [modules(&["page"]), modules(&["page"])]);
        assert_eq!([of("pages/b.txt"), of("p/src/lib.rs")], [modules(&[]), modules(&[])]);
        assert_eq!(of("p/tests/it/snapshots/a.snap"), Changed::All);
    }

    #[test]
    fn a_main_file_may_gain_modules_but_no_other_code() {
        let of = |main: &str| after("it/main.rs", &["p/tests/it/main.rs"], main);
        assert_eq!(of(&format!("{MAIN}mod new;\n")), modules(&[]));
        assert_eq!(of(&MAIN.replace("mod alone;\n", "")), modules(&["alone"]));
        assert_eq!(of(&MAIN.replace("mod alone;", "#[cfg(any())]\nmod alone;")), Changed::All);
    }

    #[test]
    fn a_program_of_one_file_differs_as_a_whole() {
        assert_eq!(after("single.rs", &["p/tests/single.rs"], MAIN), Changed::All);
        assert_eq!(after("single.rs", &["p/tests/it/rig.rs"], MAIN), modules(&[]));
    }
}
