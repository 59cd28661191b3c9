//! What the attributes of a function say: whether it is a test, is ignored, or is not even built.

use std::collections::BTreeSet;

use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ExprLit, Lit, Meta, MetaList, Token};

/// What is known about a function from its attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub(crate) is_test: bool,
    /// Why the test is ignored by default.
    pub(crate) ignored: Option<String>,
    /// The condition under which it would be built, if that does not hold.
    pub(crate) left_out: Option<String>,
}

impl Marks {
    /// For a crate that is built with these features.
    pub(crate) fn of(attributes: &[Attribute], features: &BTreeSet<String>) -> Self {
        let mut marks = Self::default();
        attributes.iter().for_each(|attribute| marks.read(&attribute.meta, features));
        marks
    }

    fn read(&mut self, meta: &Meta, features: &BTreeSet<String>) {
        match (name(meta).as_str(), meta) {
            ("cfg" | "cfg_attr", Meta::List(list)) => match &parts(list)[..] {
                [condition, given @ ..] if holds(condition, features) => {
                    given.iter().for_each(|meta| self.read(meta, features));
                }
                [condition] => drop(self.left_out.get_or_insert_with(|| written(condition))),
                _ => {}
            },
            ("ignore", _) => self.ignored = Some(value(meta)),
            ("test", _) => self.is_test = true,
            _ => {}
        }
    }
}

/// Whether a condition holds where the gate runs its tests. Unknown conditions do not.
fn holds(condition: &Meta, features: &BTreeSet<String>) -> bool {
    let each = |list| parts(list).into_iter().map(|part| holds(&part, features));
    match (name(condition).as_str(), condition) {
        ("test" | "unix" | "debug_assertions", _) => true,
        ("target_os", _) => value(condition) == "linux",
        ("feature", _) => features.contains(&value(condition)),
        ("not", Meta::List(list)) => !each(list).any(|holds| holds),
        ("all", Meta::List(list)) => each(list).all(|holds| holds),
        ("any", Meta::List(list)) => each(list).any(|holds| holds),
        _ => false,
    }
}

/// The last word of its path: `test` for `tokio::test(start_paused = true)`.
fn name(meta: &Meta) -> String {
    meta.path().segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default()
}

/// The text in `name = "text"`; otherwise empty.
fn value(meta: &Meta) -> String {
    match meta.require_name_value().map(|pair| &pair.value) {
        Ok(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) => text.value(),
        _ => String::new(),
    }
}

fn parts(list: &MetaList) -> Vec<Meta> {
    list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).into_iter().flatten().collect()
}

fn written(meta: &Meta) -> String {
    match meta {
        Meta::Path(_) => name(meta),
        Meta::NameValue(_) => format!("{} = {:?}", name(meta), value(meta)),
        Meta::List(list) => format!("{}({})", name(meta), Vec::from_iter(parts(list).iter().map(written)).join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::items::items;
    use super::*;

    /// The marks of a function with these attributes.
    fn marks(attributes: &str) -> Marks {
        let text = format!("{attributes} fn f() {{}}");
        Marks::of(&items(&text)[0].attributes, &BTreeSet::from(["on".to_owned()]))
    }

    #[test]
    fn tests_are_distinguished_from_other_functions() {
        let is_test = ["#[test]", "#[tokio::test]", "#[tokio::test(start_paused = true)]", "#[should_panic] #[test]"];
        let is_none = ["", "#[cfg(test)]", "#[bench]", "#[doc = \"#[test]\"]", "#[expect(test)]", "// #[test]\n"];
        assert!(is_test.iter().all(|attributes| marks(attributes).is_test));
        assert!(is_none.iter().all(|attributes| !marks(attributes).is_test));
    }

    #[test]
    fn what_is_ignored_says_why() {
        assert_eq!(marks("#[test] #[ignore]").ignored.as_deref(), Some(""));
        assert_eq!(marks("#[test] #[ignore = \"slow\"]").ignored.as_deref(), Some("slow"));
        assert_eq!(marks("#[test] #[cfg_attr(unix, ignore = \"why\")]").ignored.as_deref(), Some("why"));
        assert_eq!(marks("#[test] #[cfg_attr(miri, ignore)]").ignored, None);
        assert!(marks("#[cfg_attr(all(unix, feature = \"on\"), test, should_panic)]").is_test);
    }

    #[test]
    fn what_is_not_built_says_what_it_waits_for() {
        for built in [
            "#[cfg(test)]",
            "#[cfg(feature = \"on\")]",
            "#[cfg(not(feature = \"off\"))]",
            "#[cfg(any(miri, unix,))]",
            "#[cfg(all(test, target_os = \"linux\"))]",
        ] {
            assert_eq!(marks(built).left_out, None, "{built}");
        }
        let left_out = |attributes| marks(attributes).left_out.unwrap_or_default();
        assert_eq!(left_out("#[cfg(feature = \"off\")]"), "feature = \"off\"");
        assert_eq!(left_out("#[cfg(all(test, feature = \"off\"))]"), "all(test, feature = \"off\")");
        assert_eq!(left_out("#[cfg(not(feature = \"on\"))]"), "not(feature = \"on\")");
        assert_eq!(left_out("#[cfg(windows)]"), "windows");
    }
}
