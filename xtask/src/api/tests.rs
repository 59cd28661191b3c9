//! Changes to a small crate: each that users can see changes its snapshot, and no other does.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use super::*;

const CRATE: &str = "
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
    let names = below.map(|_| "below").into_iter().chain(["fabric"]).map(str::to_owned);
    Docs::read(&run_rustdoc(fabric, below).path().join("doc"), names).unwrap()
}

fn run_rustdoc(fabric: &str, below: Option<&str>) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let rustdoc = crate::root().join("xtask/rustdoc-json");
    let run = |program: &Path, name: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command.args([&format!("{name}.rs"), "--crate-name", name, "--crate-type", "lib", "--edition", "2024"]);
        let done = command.args(args).current_dir(dir.path()).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    };
    fs::write(dir.path().join("fabric.rs"), fabric).unwrap();
    if let Some(below) = below {
        fs::write(dir.path().join("below.rs"), below).unwrap();
        run(Path::new("rustc"), "below", &["--emit", "metadata"]);
        run(&rustdoc, "below", &[]);
    }
    run(&rustdoc, "fabric", &["--extern", "below=libbelow.rmeta"]);
    dir
}

fn listing(fabric: &str) -> String {
    snapshot::listing(&run_rustdoc(fabric, None).path().join("doc/fabric.json"), ["fast"].into_iter()).unwrap()
}

fn listing_with(from: &str, to: &str) -> String {
    assert!(CRATE.contains(from), "{from}");
    listing(&CRATE.replace(from, to))
}

#[test]
fn a_change_that_can_break_a_program_changes_the_listing() {
    let before = listing(CRATE);
    assert!(before.starts_with("feature fast\n"), "{before}");
    for (from, to) in [
        ("fn join", "fn enter"),
        ("port: u16)", "port: u32)"),
        ("#[derive(Clone)]", ""),
        ("name: String", "name: std::cell::Cell<u8>"),
        ("Came,", "Came, Moved,"),
        ("why: u8", "why: u8, at: u8"),
        ("pub port: u16", "pub port: u16, secret: u8"),
        ("fn step(&self) {}", "fn step(&self);"),
        ("pub struct Port", "#[non_exhaustive] pub struct Port"),
        ("fn step(&self) {}", "fn step(&self) {} fn any<T>(&self) {}"),
        ("pub use inner::Node;", "#[doc(hidden)] pub use inner::Node;"),
        ("pub fn join", "#[doc(hidden)] pub fn join"),
    ] {
        assert_ne!(listing_with(from, to), before, "{from} -> {to}");
    }
}

#[test]
fn private_and_hidden_items_leave_the_listing_as_it_is() {
    let before = listing(CRATE);
    for (from, to) in [
        ("inner", "elsewhere"),
        ("name: String", "name: std::sync::Arc<dyn Fn() + Send + Sync>"),
        ("pub fn join", "#[doc(hidden)] pub fn peek(&self) {} fn own(&self) {} pub fn join"),
        ("pub trait", "#[doc(hidden)] pub mod internal { pub struct Driver; } pub trait"),
        (
            "pub trait",
            "#[doc(hidden)] pub mod internal { pub use crate::own::Peek; }
             mod own { pub trait Peek { fn peek(&self) {} } impl Peek for crate::Node {} } pub trait",
        ),
    ] {
        assert_eq!(listing_with(from, to), before, "{from} -> {to}");
    }
}
