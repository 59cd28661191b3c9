//! Each way to hide an item and each place to name it, planted in small crates.

use super::*;
use crate::api::tests::documented;

const HIDING: &str = "
    #[doc(hidden)] pub struct Marked;
    #[doc(hidden)] pub trait Bound {}
    #[doc(hidden)] pub mod inner { pub struct InModule; pub struct Lifted; }
    pub use inner::Lifted;
    mod private { pub struct Reexported; }
    #[doc(hidden)] pub use private::Reexported;
    pub struct Open { #[doc(hidden)] pub bug: Marked }
    impl Open { pub fn run(&self) {} #[doc(hidden)] pub fn peek(&self, _: Marked) {} }
    impl From<Marked> for Open { fn from(bug: Marked) -> Self { Self { bug } } }
    impl Bound for Open {}
";

#[track_caller]
fn check(docs: &Docs, expected: &[&str]) {
    let expected = expected.iter().map(|finding| format!("{finding}, which rustdoc does not show"));
    assert_eq!(findings(docs, &[]).unwrap(), expected.collect());
}

#[test]
fn hidden_items_may_name_each_other() {
    check(&documented(&format!("{HIDING} pub fn f(_: inner::Lifted, _: String) {{}}"), None), &[]);
}

#[test]
fn every_part_of_a_signature_is_read() {
    let (code, expected): (String, Vec<&str>) = [
        ("pub fn takes(_: &[Marked]) {}", "fabric::takes names fabric::Marked"),
        ("impl Open { pub fn get() -> Option<Marked> { None } }", "fabric::Open::get names fabric::Marked"),
        ("pub struct Plain { pub x: Marked, y: Marked }", "fabric::Plain::x names fabric::Marked"),
        ("pub struct Tuple(pub Marked);", "fabric::Tuple::0 names fabric::Marked"),
        ("pub enum E { V(Marked) }", "fabric::E::V::0 names fabric::Marked"),
        ("pub enum F { V { x: Marked } }", "fabric::F::V::x names fabric::Marked"),
        ("pub fn bounded<T>() where T: Bound {}", "fabric::bounded names fabric::Bound"),
        ("pub struct G<T>(T); impl<T: Bound> G<T> { pub fn f() {} }", "fabric::G names fabric::Bound"),
        ("pub trait Sub: Bound {}", "fabric::Sub names fabric::Bound"),
        ("pub trait Seam { fn f(_: Marked); }", "fabric::Seam::f names fabric::Marked"),
        ("pub type Alias = Box<dyn Bound>;", "fabric::Alias names fabric::Bound"),
        ("pub const ONE: Marked = Marked;", "fabric::ONE names fabric::Marked"),
        (
            "impl Iterator for Open { type Item = Marked; fn next(&mut self) -> Option<Self::Item> { None } }",
            "fabric::Open::Item names fabric::Marked",
        ),
        ("mod m { pub struct Lost; } pub fn lost(_: m::Lost) {}", "fabric::lost names fabric::m::Lost"),
    ]
    .into_iter()
    .unzip();
    check(&documented(&format!("{HIDING}{code}"), None), &expected);
}

#[test]
fn every_way_to_hide_is_seen_within_a_crate_and_from_above() {
    let function = "pub fn f(_: Marked, _: inner::InModule, _: Reexported, _: Lifted) {}";
    for (owner, docs) in [
        ("fabric", documented(&format!("{HIDING}{function}"), None)),
        ("below", documented(&format!("use below::*; {function}"), Some(HIDING))),
    ] {
        let hidden = ["Marked", "inner::InModule", "private::Reexported"];
        let expected = hidden.map(|path| format!("fabric::f names {owner}::{path}"));
        check(&docs, &expected.each_ref().map(String::as_str));
    }
}

#[test]
fn a_page_in_the_crate_above_does_not_help_the_crate_below() {
    let below = format!("{HIDING} pub fn f(_: inner::InModule) {{}}");
    let docs = documented("pub use below::inner::InModule; pub fn g(_: InModule) {}", Some(&below));
    check(&docs, &["below::f names below::inner::InModule"]);
}

#[test]
fn examples_are_read_on_front_pages_and_visible_items() {
    let example = r#"[doc = "`fabric::Bound`\n```\nfabric::Marked;\n```\n```text\nfabric::Bound\n```"]"#;
    let code = format!(
        "#!{example} {HIDING} impl Open {{ #{example} pub fn f() {{}} #{example} #[doc(hidden)] pub fn g() {{}} }}"
    );
    let expected = ["an example in fabric names fabric::Marked", "an example in fabric::Open::f names fabric::Marked"];
    check(&documented(&code, None), &expected);
}

#[test]
fn names_in_examples_are_followed_through_imports() {
    let docs = documented(&format!("{HIDING} pub use below;"), Some("#[doc(hidden)] pub struct Deep;"));
    for (code, hidden) in [
        ("use fabric::{Lifted, Open}; struct Marked; open.run(); self.peek(); // fabric::Marked", &[][..]),
        ("use fabric::{Open, Reexported as R};", &["fabric::Reexported"]),
        ("use fabric::{inner::{self, Lifted}};", &["fabric::inner", "fabric::inner::Lifted"]),
        ("use fabric::*; assert!(matches!(x, Marked));", &["fabric::Marked"]),
        ("use fabric::Open as O; O::peek(a, b);", &["fabric::Open::peek"]),
        ("fabric::Open { bug: x };", &["fabric::Open::bug"]),
        ("open.peek(open.bug);", &[".peek", ".bug"]),
        ("use fabric::below as b; b::Deep;", &["fabric::below::Deep"]),
    ] {
        let findings = findings(&docs, &[Example { place: "a.rs".into(), code: code.into() }]).unwrap();
        let found =
            findings.iter().filter_map(|line| line.strip_prefix("an example in a.rs names ")?.split(',').next());
        assert_eq!(BTreeSet::from_iter(found), hidden.iter().copied().collect(), "{code}");
    }
}
