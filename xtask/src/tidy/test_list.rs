//! The tests of the workspace: everything in the module trees of its crates, each with its path, whether it runs, and
//! if not, why. Files that no `mod` refers to, benchmarks, examples and fuzz targets contain no tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::code::attributes::Marks;
use super::code::items::{Kind, items};
use super::files::Source;
use super::workspace::Features;

/// A test function.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Test {
    pub(super) package: String,
    /// The file or folder in `tests`; empty for unit tests.
    pub(super) target: String,
    /// Its modules and its name, as the test binary prints them.
    pub(super) path: String,
    /// Why it is ignored by default, as given in its attribute.
    pub(super) ignored: Option<String>,
    /// The unmet condition for which it is not built.
    pub(super) left_out: Option<String>,
}

impl Test {
    /// The names that can refer to it, shortest first: its own, then with its module, and so on up to its crate.
    /// Modules called `tests` are left out.
    pub(super) fn names(&self) -> Vec<String> {
        let package = self.package.replace('-', "_");
        let target = (!self.target.is_empty()).then_some(self.target.as_str());
        let path = self.path.split("::").filter(|part| *part != "tests");
        let parts: Vec<&str> = [package.as_str()].into_iter().chain(target).chain(path).collect();
        (0..parts.len()).rev().map(|from| parts[from..].join("::")).collect()
    }
}

/// All tests.
#[derive(Debug)]
pub(super) struct TestList {
    tests: Vec<Test>,
    /// The indices of the tests with a given name.
    by_name: BTreeMap<String, Vec<usize>>,
}

impl TestList {
    /// For crates that are built with these features.
    pub(super) fn of(sources: &[Source], features: &Features) -> Self {
        let mut reader = Reader {
            texts: sources.iter().map(|source| (source.path.as_path(), source.text.as_str())).collect(),
            features,
            found: BTreeSet::new(),
        };
        for source in sources {
            if let Some(root) = Root::of(&source.path) {
                let beside = source.path.parent().unwrap_or(Path::new(""));
                reader.read(&root, &source.path, beside, &[], None);
            }
        }
        let tests: Vec<Test> = reader.found.into_iter().collect();
        let mut by_name = BTreeMap::<String, Vec<usize>>::new();
        for (at, test) in tests.iter().enumerate() {
            for name in test.names() {
                by_name.entry(name).or_default().push(at);
            }
        }
        Self { tests, by_name }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Test> {
        self.tests.iter()
    }

    /// The tests that a name refers to.
    pub(super) fn named(&self, name: &str) -> Vec<&Test> {
        self.by_name.get(name).into_iter().flatten().map(|&at| &self.tests[at]).collect()
    }

    /// The shortest name that refers to this test only.
    pub(super) fn name_of(&self, test: &Test) -> String {
        let names = test.names();
        names.iter().find(|name| self.named(name).len() == 1).or(names.last()).cloned().unwrap_or_default()
    }
}

/// The root file of a target.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Root {
    package: String,
    target: String,
}

impl Root {
    fn of(path: &Path) -> Option<Self> {
        let parts: Vec<&str> = path.iter().filter_map(|part| part.to_str()).collect();
        // Each crate has the same name as its folder.
        let (package, within) = match &parts[..] {
            ["crates" | "examples", package, within @ ..] | [package @ "xtask", within @ ..] => (*package, within),
            _ => return None,
        };
        let target = match within {
            ["src", "lib.rs" | "main.rs"] | ["src", "bin", _] => "",
            ["tests", file] => file.strip_suffix(".rs")?,
            ["tests", target, "main.rs"] => target,
            _ => return None,
        };
        Some(Self { package: package.to_owned(), target: target.to_owned() })
    }
}

#[derive(Debug)]
struct Reader<'a> {
    texts: BTreeMap<&'a Path, &'a str>,
    features: &'a Features,
    /// A set, because a file that belongs to two trees of a crate is read twice.
    found: BTreeSet<Test>,
}

impl Reader<'_> {
    /// Reads a file and its modules. `folder` contains the modules, `modules` is the path so far, and `left_out` is the
    /// unmet condition for building it.
    fn read(&mut self, root: &Root, file: &Path, folder: &Path, modules: &[String], left_out: Option<&str>) {
        // Most files hold neither a test nor a module, and need no parsing.
        let may_matter = |text: &&str| ["test", "mod "].iter().any(|word| text.contains(word));
        let Some(text) = self.texts.get(file).copied().filter(may_matter) else { return };
        let none = BTreeSet::new();
        let features = self.features.get(&root.package).unwrap_or(&none);
        for item in items(text) {
            let marks = Marks::of(&item.attributes, features);
            let left_out = left_out.or(marks.left_out.as_deref());
            let path = [modules, &item.path].concat();
            if item.kind == Kind::File {
                let below = folder.join(PathBuf::from_iter(&item.path));
                for file in [below.with_extension("rs"), below.join("mod.rs")] {
                    self.read(root, &file, &below, &path, left_out);
                }
            } else if marks.is_test {
                self.found.insert(Test {
                    package: root.package.clone(),
                    target: root.target.clone(),
                    path: path.join("::"),
                    ignored: marks.ignored,
                    left_out: left_out.map(str::to_owned),
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(files: &[(&str, &str)]) -> TestList {
        let source = |(path, text): &(&str, &str)| Source { path: path.into(), text: (*text).to_owned() };
        let sources: Vec<Source> = files.iter().map(source).collect();
        let features = Features::from([("a-pool".to_owned(), BTreeSet::from(["on".to_owned()]))]);
        TestList::of(&sources, &features)
    }

    #[test]
    fn the_tree_of_modules_is_followed() {
        let list = list(&[
            ("crates/a-pool/src/lib.rs", "mod deep; #[cfg(feature = \"off\")] mod off; mod old;"),
            ("crates/a-pool/src/deep.rs", "mod deeper; mod tests { mod more; #[test] fn here() {} } fn helper() {}"),
            ("crates/a-pool/src/deep/deeper.rs", "#[ignore = \"slow\"] #[test] fn one() {}"),
            ("crates/a-pool/src/deep/tests/more.rs", "#[test] fn two() {}"),
            ("crates/a-pool/src/off.rs", "#[test] fn three() {}"),
            ("crates/a-pool/src/old/mod.rs", "mod sub;"),
            ("crates/a-pool/src/old/sub.rs", "#[test] fn four() {}"),
            ("crates/a-pool/src/stray.rs", "#[test] fn stray() {}"),
            ("crates/a-pool/benches/b.rs", "#[test] fn bench() {}"),
            ("crates/a-pool/tests/it/main.rs", "mod links;"),
            ("crates/a-pool/tests/it/links.rs", "#[test] fn five() {}"),
            ("crates/a-pool/tests/runner.rs", "#[cfg(feature = \"on\")] #[test] fn six() {}"),
            ("xtask/src/main.rs", "#[test] fn seven() {}"),
            ("bench/peers/src/main.rs", "#[test] fn eight() {}"),
        ]);
        let show = |test: &Test| {
            let why = [test.ignored.as_deref(), test.left_out.as_deref()].into_iter().flatten();
            let words = [test.package.as_str(), &test.target, &test.path].into_iter().chain(why);
            words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            list.iter().map(show).collect::<Vec<_>>(),
            [
                "a-pool deep::deeper::one slow",
                "a-pool deep::tests::here",
                "a-pool deep::tests::more::two",
                "a-pool off::three feature = \"off\"",
                "a-pool old::sub::four",
                "a-pool it links::five",
                "a-pool runner six",
                "xtask seven",
            ]
        );
    }

    #[test]
    fn a_test_has_as_many_names_as_it_needs() {
        let list = list(&[
            ("crates/a-pool/src/lib.rs", "mod x { mod tests { #[test] fn same() {} #[test] fn own() {} } } mod y;"),
            ("crates/a-pool/src/y.rs", "#[test] fn same() {}"),
            ("crates/b/tests/y.rs", "#[test] fn same() {}"),
        ]);
        let names: Vec<String> = list.iter().map(|test| list.name_of(test)).collect();
        assert_eq!(names, ["own", "x::same", "a_pool::y::same", "b::y::same"]);
        assert_eq!(list.named("same").len(), 3);
        assert_eq!(list.named("y::same").len(), 2);
        assert_eq!(list.named("x::tests::same").len(), 0);
        assert_eq!(list.named("a_pool::x::own")[0].path, "x::tests::own");
    }
}
