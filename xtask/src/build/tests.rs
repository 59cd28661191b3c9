//! Plants mistakes in a small package, and builds it as the workspace is built.

use std::fs;

use super::*;

struct Package(tempfile::TempDir);

impl Package {
    fn with(files: &[(&str, &str)]) -> Self {
        let dir = tempfile::Builder::new().prefix("a space").tempdir().unwrap();
        for (path, text) in [("Cargo.toml", "[package]\nname = 'small'\nedition = '2024'\n")].iter().chain(files) {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        Self(dir)
    }

    fn build(&self, opt_level: &str) -> Result<Built, String> {
        let mut cargo = shell::command("cargo");
        cargo.args(["build", "--quiet", "--target-dir=target"]).env("CARGO_PROFILE_DEV_OPT_LEVEL", opt_level);
        Built::by(cargo.envs(wrappers(&crate::root())).current_dir(self.0.path()))
    }

    fn document(&self, kind: &str) -> Outcome {
        document(self.0.path(), &self.0.path().join("target"), "small", kind)
    }
}

#[test]
fn a_lint_fails_in_every_kind_of_target_and_again_when_nothing_is_rebuilt() {
    let program = "fn one() -> u8 { return 1; } fn main() { one(); } #[test] fn test() { main() }";
    let mut files = vec![("src/lib.rs", "#[cfg(not(test))] pub fn one() -> u8 { return 1; }")];
    files
        .extend(["build.rs", "src/main.rs", "tests/a.rs", "examples/b.rs", "benches/c.rs"].map(|path| (path, program)));
    let package = Package::with(&files);
    for _ in 0..2 {
        let why = package.build("0").unwrap().lints().unwrap_err();
        for (path, _) in &files {
            assert!(why.contains(&format!("unneeded `return` statement\n --> {path}:1")), "{path}: {why}");
        }
    }
}

#[test]
fn an_error_of_rustc_fails_the_build_and_one_of_clippy_only_the_lints() {
    let build = |source| Package::with(&[("src/lib.rs", source)]).build("0");
    assert!(build("#[cfg(not(test))] pub fn a() -> u8 {}").unwrap_err().contains("E0308"));
    assert!(build("pub fn a(b: u8) -> u8 { b * 0 }").unwrap().lints().unwrap_err().contains("always return zero"));
}

#[test]
fn a_broken_link_fails_the_docs() {
    let lib = "/// See [`u8`].\npub const NAME: &str = env!(\"CARGO_PKG_NAME\");";
    let package = Package::with(&[("src/lib.rs", lib), ("src/main.rs", "/// See [`small::GONE`].\nfn main() {}")]);
    assert_eq!(package.build("0").unwrap().lints(), Ok(()));
    assert_eq!(package.document("lib"), Ok(()));
    assert!(package.document("bin").unwrap_err().contains("unresolved link to `small::GONE`"));
}

#[test]
fn debug_assertions_and_overflow_checks_stay_on() {
    let lib = "#[inline(never)] pub fn take(n: usize) -> usize { debug_assert!(n < 2, \"too many\"); n - 2 }";
    let main = "fn main() { small::take(std::env::args().count()); }";
    let package = Package::with(&[("src/lib.rs", lib), ("src/main.rs", main)]);
    for opt_level in ["0", "2"] {
        let built = package.build(opt_level).unwrap();
        let panic = |args| shell::output(Path::new("."), built.program("small").unwrap(), args).unwrap_err();
        assert!(panic(&[]).contains("subtract with overflow"), "{opt_level}");
        assert!(panic(&["another"]).contains("too many"), "{opt_level}");
    }
}
