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
    assert_eq!(findings(docs, &[]), expected.collect());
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
    let example = r#"[doc = "```\nfabric::internal::run();\n```"]"#;
    let prose = r#"[doc = "`fabric::internal`\n```text\nfabric::internal\n```"]"#;
    let methods =
        format!("#{example} pub fn f() {{}} #{example} #[doc(hidden)] pub fn g() {{}} #{prose} pub fn h() {{}}");
    let code = format!("#!{example} {HIDING} impl Open {{ {methods} }}");
    let expected =
        ["fabric", "fabric::Open::f"].map(|place| format!("an example in {place} names the module `internal`"));
    check(&documented(&code, None), &expected.each_ref().map(String::as_str));
}

#[test]
fn the_hidden_module_is_found_however_an_example_imports_it() {
    let docs = documented(HIDING, None);
    for (code, count) in [
        ("use fabric::Open; let internal = Open::run();", 0),
        ("use fabric::internal as own;", 1),
        ("use fabric::{Open, internal::Driver};", 1),
        ("use fabric::*; internal::run();", 1),
    ] {
        assert_eq!(findings(&docs, &[Example { place: "a.rs".into(), code: code.into() }]).len(), count, "{code}");
    }
}
