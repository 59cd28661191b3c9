//! Changes to a small crate: those that break a program lose a line, the others lose none.

use std::process::Command;

use super::*;

const RELEASED: &str = "
    pub use inner::Node;
    mod inner {
        #[derive(Clone)] pub struct Node { name: String }
        impl Node { pub fn join(&self, port: u16) -> bool { true } }
    }
    pub enum Change { Came, Went { why: u8 } }
    #[non_exhaustive] pub enum Event { Joined }
    pub struct Config { pub port: u16 }
    pub struct Port(pub u16);
    pub trait Clock { fn now(&self) -> u64; fn step(&self) {} }
";

/// The docs of the crate `fabric`, which may use the crate `below`.
pub(super) fn documented(fabric: &str, below: Option<&str>) -> Docs {
    let dir = tempfile::tempdir().unwrap();
    let rustdoc = crate::root().join("xtask/rustdoc-json");
    let run = |program: &Path, name: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args([&format!("{name}.rs"), "--crate-name", name, "--crate-type", "lib", "--edition", "2024"]);
        let done = command.args(args).current_dir(dir.path()).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    };
    fs::write(dir.path().join("fabric.rs"), fabric).unwrap();
    let mut names = vec!["fabric".to_owned()];
    if let Some(below) = below {
        fs::write(dir.path().join("below.rs"), below).unwrap();
        run(Path::new("rustc"), "below", &["--emit", "metadata"]);
        run(&rustdoc, "below", &[]);
        names.push("below".to_owned());
    }
    run(&rustdoc, "fabric", &["--extern", "below=libbelow.rmeta"]);
    Docs::read(&dir.path().join("doc"), names.into_iter()).unwrap()
}

fn listed(fabric: &str, below: Option<&str>) -> BTreeSet<String> {
    listing::of(&documented(fabric, below), "fabric", Scope::Everything).unwrap()
}

fn promised(fabric: &str) -> BTreeSet<String> {
    let docs = documented(fabric, None);
    let named = hidden::named(&docs, &[]).unwrap();
    listing::of(&docs, "fabric", Scope::Promised(&named.items)).unwrap()
}

fn lost(released: &BTreeSet<String>, from: &str, to: &str) -> Vec<String> {
    assert!(RELEASED.contains(from), "{from}");
    released.difference(&listed(&RELEASED.replace(from, to), None)).cloned().collect()
}

#[test]
fn what_breaks_a_program_loses_a_line() {
    let released = promised(RELEASED);
    for (from, to, line) in [
        ("fn join", "fn enter", "fabric::Node: fn join(&self, u16) -> bool"),
        ("port: u16)", "port: u32)", "fabric::Node: fn join(&self, u16) -> bool"),
        ("#[derive(Clone)]", "", "fabric::Node: impl Clone for Node"),
        ("name: String", "name: std::sync::mpsc::Receiver<u8>", "fabric::Node: impl Sync for Node"),
        ("Came,", "Came, Moved,", "fabric::Change: has exactly the variants {Came, Went}"),
        ("why: u8", "why: u8, at: u8", "fabric::Change::Went: has exactly the fields {why}"),
        ("pub port: u16", "pub port: u16, secret: u8", "fabric::Config: has exactly the fields {port}"),
        ("pub struct Port", "#[non_exhaustive] pub struct Port", "fabric::Port: can be constructed"),
        ("fn step(&self) {}", "fn step(&self);", "fabric::Clock: requires exactly {now}"),
        ("fn step(&self) {}", "fn step(&self) {} fn any<T>(&self) {}", "fabric::Clock: can be `dyn`"),
    ] {
        let lost = lost(&released, from, to);
        assert!(lost.iter().any(|lost| lost == line), "{from} -> {to}: {lost:?}");
    }
}

#[test]
fn additions_hiding_and_moves_lose_nothing() {
    let released = promised(RELEASED);
    for (from, to) in [
        ("{ Joined }", "{ Joined, Left }"),
        ("pub fn join(&self, port", "pub fn leave(&self) {} #[deprecated] pub const fn join(&self, at"),
        ("pub use inner::Node;", "#[doc(hidden)] pub use inner::Node;"),
        ("pub trait", "#[doc(hidden)] pub trait"),
        ("inner", "elsewhere"),
    ] {
        assert_eq!(lost(&released, from, to), [""; 0], "{from} -> {to}");
    }
    for moved in ["pub use below::*;", "pub use below::{Change, Clock, Config, Event, Node, Port};"] {
        assert_eq!(released.difference(&listed(moved, Some(RELEASED))).next(), None, "{moved}");
    }
}

#[test]
fn the_never_type_has_the_name_under_which_releases_have_listed_it() {
    for name in ["std::convert::Infallible", "!"] {
        let lines = promised(&format!(
            "pub struct Empty; impl Iterator for Empty {{ type Item = {name}; fn next(&mut self) -> Option<{name}> {{ None }} }}"
        ));
        assert!(lines.contains("fabric::Empty: type Item = Infallible"), "{name}: {lines:?}");
    }
}

#[test]
fn a_lost_line_fails_and_so_does_having_no_listing() {
    let listing = [(PathBuf::from("a.txt"), "a: one\na: two\n".to_owned())];
    let now = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(compare(&listing, &now(&["a: one", "a: three", "a: two"])), Ok(()));
    assert!(compare(&listing, &now(&["a: one"])).is_err_and(|why| why.starts_with("1 lines")));
    assert!(compare(&[], &now(&["a: one"])).is_err());
}

#[test]
fn a_release_promises_the_hidden_items_that_users_are_led_to() {
    let lines = promised(
        "/// ```\n/// fabric::inner::tick();\n/// ```
        pub fn start() -> inner::Driver { inner::Driver }
        #[doc(hidden)] pub mod inner {
            pub struct Driver;
            impl Driver { pub fn poll(&self) -> Output { Output::Idle } #[doc(hidden)] pub fn internal(&self) {} }
            pub enum Output { Idle }
            pub fn tick() {}
            pub fn internal() {}
        }",
    );
    for line in [
        "fabric::inner::Driver: fn poll(&self) -> Output",
        "fabric::inner::Output: has exactly the variants {Idle}",
        "fabric::inner::tick: fn tick()",
    ] {
        assert!(lines.contains(line), "{line}: {lines:#?}");
    }
    assert_eq!(lines.iter().find(|line| line.contains("internal")), None);
}
