//! The tests of the workspace, as its test programs list them, and the names by which a page can refer to each.

use std::collections::BTreeMap;

use crate::build::Built;

/// A test function.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Test {
    pub(crate) package: String,
    /// The file or folder in `tests`; empty for unit tests.
    pub(crate) target: String,
    /// Its modules and its name, as the test binary prints them.
    pub(crate) path: String,
    pub(crate) is_ignored: bool,
}

impl Test {
    /// The names that can refer to it, shortest first: its own, then with its module, and so on up to its crate.
    /// Modules called `tests` are left out.
    pub(crate) fn names(&self) -> Vec<String> {
        let package = self.package.replace('-', "_");
        let target = (!self.target.is_empty()).then_some(self.target.as_str());
        let path = self.path.split("::").filter(|part| *part != "tests");
        let parts: Vec<&str> = [package.as_str()].into_iter().chain(target).chain(path).collect();
        (0..parts.len()).rev().map(|from| parts[from..].join("::")).collect()
    }
}

/// All tests.
#[derive(Debug)]
pub(crate) struct TestList {
    tests: Vec<Test>,
    /// The indices of the tests with a given name.
    by_name: BTreeMap<String, Vec<usize>>,
}

impl TestList {
    pub(crate) fn of(builds: &[Built]) -> Result<Self, String> {
        let mut tests = Vec::new();
        for program in builds.iter().flat_map(Built::test_programs) {
            let ignored = program.names(&["--ignored"])?;
            tests.extend(program.names(&[])?.into_iter().map(|path| Test {
                package: program.package.to_owned(),
                target: program.target.to_owned(),
                is_ignored: ignored.contains(&path),
                path,
            }));
        }
        Ok(Self::new(tests))
    }

    pub(crate) fn new(mut tests: Vec<Test>) -> Self {
        tests.sort();
        let mut by_name = BTreeMap::<String, Vec<usize>>::new();
        for (at, test) in tests.iter().enumerate() {
            for name in test.names() {
                by_name.entry(name).or_default().push(at);
            }
        }
        Self { tests, by_name }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Test> {
        self.tests.iter()
    }

    /// The tests that a name refers to.
    pub(crate) fn named(&self, name: &str) -> Vec<&Test> {
        self.by_name.get(name).into_iter().flatten().map(|&at| &self.tests[at]).collect()
    }

    /// The shortest name that refers to this test only.
    pub(crate) fn name_of(&self, test: &Test) -> String {
        let names = test.names();
        names.iter().find(|name| self.named(name).len() == 1).or(names.last()).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_has_as_many_names_as_it_needs() {
        let test = |package: &str, target: &str, path: &str| Test {
            package: package.into(),
            target: target.into(),
            path: path.into(),
            is_ignored: false,
        };
        let list = TestList::new(vec![
            test("a-pool", "", "x::tests::same"),
            test("a-pool", "", "x::tests::own"),
            test("a-pool", "", "y::same"),
            test("b", "y", "same"),
        ]);
        let names: Vec<String> = list.iter().map(|test| list.name_of(test)).collect();
        assert_eq!(names, ["own", "x::same", "a_pool::y::same", "b::y::same"]);
        assert_eq!(list.named("same").len(), 3);
        assert_eq!(list.named("y::same").len(), 2);
        assert_eq!(list.named("x::tests::same").len(), 0);
        assert_eq!(list.named("a_pool::x::own")[0].path, "x::tests::own");
    }
}
