//! Methods added to a small released crate.

use std::fs;

use super::*;
use crate::api::listing::{self, Scope};
use crate::api::tests::documented;
use crate::api::{added, frozen_pairs, listings, report_pairs, write};
use crate::shell::{output, text_of};

const RELEASED: &str = "
    pub trait Store { fn read(&self); fn poll(&self) {} /* Store */ }
    pub trait Clock { const LIMIT: u8 = 0; fn now(&self) {} /* Clock */ }
    pub trait Timer: Clock { /* Timer */ }
    #[derive(Clone, Debug)] pub struct Disk;
    impl Disk { pub fn open() {} pub fn size(&self) {} pub fn close(self) {} }
    impl Store for Disk { fn read(&self) {} }
    impl Clock for Disk {}
    impl IntoIterator for &Disk { type Item = u8; type IntoIter = std::ops::Range<u8>; fn into_iter(self) -> Self::IntoIter { 0..1 } }
    pub struct Lease(Disk);
    impl std::ops::Deref for Lease { type Target = Disk; fn deref(&self) -> &Disk { &self.0 } }
    pub struct Owned(Lease);
    impl std::ops::Deref for Owned { type Target = Lease; fn deref(&self) -> &Lease { &self.0 } }
";

fn promised(docs: &Docs) -> Vec<String> {
    let none = Default::default();
    docs.roots().flat_map(|root| listing::of(docs, root.name(), Scope::Promised(&none)).unwrap()).collect()
}

fn found(released: &Docs, now: &Docs, crates: &Metadata) -> Vec<String> {
    Vec::from_iter(pairs(now, promised(released).iter().map(String::as_str), crates).unwrap())
}

#[track_caller]
fn check(now: &str, expected: &[&str]) {
    assert_eq!(found(&documented(RELEASED, None), &documented(now, None), &Metadata::default()), expected);
}

#[test]
fn an_inherent_method_hides_that_of_any_released_trait() {
    let new = "
        impl Disk {
            pub const LIMIT: u8 = 1;
            pub fn clone(&self) {} pub fn clone_from(&self) {} pub fn into_iter(&self) {} pub fn now() {}
            #[doc(hidden)] pub fn poll(&self) {} pub fn read(&self) {} pub fn to_owned(&self) {}
        }";
    let expected = [
        "Disk: `Disk::LIMIT` hides `Clock::LIMIT`",
        "Disk: `Disk::clone_from` hides `Clone::clone_from`",
        "Disk: `Disk::clone` hides `Clone::clone`",
        "Disk: `Disk::into_iter` hides `IntoIterator::into_iter`",
        "Disk: `Disk::now` hides `Clock::now`",
        "Disk: `Disk::poll` hides `Store::poll`",
        "Disk: `Disk::read` hides `Store::read`",
        "Disk: `Disk::to_owned` hides `ToOwned::to_owned`",
    ];
    check(&format!("{RELEASED}{new}"), &expected);
}

#[test]
fn the_trait_may_be_in_a_crate_above_the_type() {
    let above = "pub trait Store { fn read(&self) {} } impl Store for below::Sim<u8> {}";
    let [released, now] = ["", "impl<T> Sim<T> { pub fn read(&self) {} }"]
        .map(|new| documented(above, Some(&format!("pub struct Sim<T>(T); {new}"))));
    assert_eq!(found(&released, &now, &Metadata::default()), ["Sim: `Sim::read` hides `Store::read`"]);
    assert_eq!(found(&now, &now, &Metadata::default()), [""; 0], "a release had both");
}

#[test]
fn a_method_hides_those_behind_deref() {
    let new = "impl Lease { pub fn size(&self) {} } impl Owned { pub fn poll(&self) {} } impl Clock for Owned {}";
    let expected = [
        "Lease: `Lease::size` hides `Disk::size` behind `Deref`",
        "Owned: `Clock::now` hides `Clock::now` behind `Deref`",
        "Owned: `Owned::poll` hides `Store::poll` behind `Deref`",
    ];
    check(&format!("{RELEASED}{new}"), &expected);
}

#[test]
fn the_compiler_says_what_a_foreign_target_has() {
    let released = "pub struct List<'a, T>(&'a Vec<T>);
        impl<T: Copy> std::ops::Deref for List<'_, T> { type Target = Vec<T>; fn deref(&self) -> &Vec<T> { self.0 } }";
    let now = format!(
        "{released} impl<T> List<'_, T> {{ pub fn first(&self) {{}} pub fn len(&self) {{}} pub fn own(&self) {{}} }}"
    );
    let dir = tempfile::tempdir().unwrap();
    let [source, built] = ["fabric.rs", "libfabric.rmeta"].map(|name| dir.path().join(name));
    fs::write(&source, &now).unwrap();
    let args = [text_of(&source).unwrap(), "--crate-type=lib", "--emit=metadata", "-o", text_of(&built).unwrap()];
    output(&crate::root(), "rustc", &args).unwrap();
    let (released, now) = (documented(released, None), documented(&now, None));
    let expected =
        ["first", "len"].map(|name| format!("List: `List::{name}` hides a foreign type's `{name}` behind `Deref`"));
    let crates = Metadata { crates: [("fabric".to_owned(), built)].into(), ..Metadata::default() };
    assert_eq!(found(&released, &now, &crates), expected);
    let without_crates = pairs(&now, promised(&released).iter().map(String::as_str), &Metadata::default());
    assert!(without_crates.is_err(), "another error is no answer");
}

#[test]
fn a_new_method_of_a_trait_competes_with_the_others() {
    let now = RELEASED
        .replace("/* Clock */", "fn clone(&self) {} fn read(&self) {} fn size(&mut self) {}")
        .replace("/* Timer */", "fn now(&self) {}");
    let expected = [
        "Disk: `Clock::clone` is ambiguous with `Clone::clone`",
        "Disk: `Clock::read` is ambiguous with `Store::read`",
        "Disk: `Clock::size` hides `Disk::size`",
        "Timer: `Timer::now` is ambiguous with `Clock::now`",
    ];
    check(&now, &expected);
}

#[test]
fn a_shared_name_is_allowed_if_released_calls_keep_their_meaning() {
    let new = "
        impl Disk { fn read(&self) {} pub fn flush(&self) {} pub fn to_string(&self) {} }
        impl std::fmt::Display for Disk { fn fmt(&self, _: &mut std::fmt::Formatter) -> std::fmt::Result { Ok(()) } }
        impl Lease { pub fn size(_: &Self) {} pub fn open(&self) {} pub fn flush(&self) {} }
        pub struct Tape;
        impl Tape { pub fn now(&self) {} pub fn into(self) {} }
        impl Clock for Tape {}";
    let provided = "fn size(&self) {} fn open(&self) {} fn close(&self) {} fn flush(&self) {}";
    check(&format!("{}{new}", RELEASED.replace("/* Store */", provided)), &[]);
}

#[test]
fn a_frozen_pair_with_a_hidden_half_is_allowed_and_no_promise() {
    let docs = documented(&format!("{RELEASED} impl Disk {{ #[doc(hidden)] pub fn read(&self) {{}} }}"), None);
    let pairs = BTreeSet::from_iter(found(&docs, &docs, &Metadata::default()));
    let root = tempfile::tempdir().unwrap();
    let outcome = || report_pairs(&added(pairs.clone(), &frozen_pairs(root.path()).unwrap()));
    assert!(outcome().is_err_and(|why| why.contains("another name")));
    write(&root.path().join("compat/1.0.0/api"), FILE, &pairs).unwrap();
    assert_eq!(outcome(), Ok(()));
    assert_eq!(listings(root.path()), Ok(Vec::new()));
}
