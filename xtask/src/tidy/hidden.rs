//! Keeps `#[doc(hidden)]` to one module in each library, `internal`, so that a reader finds in one place what is no API.
//!
//! Rust cannot put two things into a module: an exported macro, and a member of a trait. Only those may be hidden too.

use super::files::Source;

/// A finding for each other hidden item. It relies on rustfmt's layout.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let mut findings = Vec::new();
    for Source { path, text } in sources.iter().filter(|source| source.path.starts_with("crates")) {
        let lines: Vec<&str> = text.lines().collect();
        for (at, line) in lines.iter().enumerate() {
            if !is_attribute(line) || !line.contains("doc(hidden)") {
                continue;
            }
            let item = lines[at..].iter().find(|line| !is_attribute(line)).copied().unwrap_or_default();
            let is_internal = item == "pub mod internal;" && path.ends_with("src/lib.rs");
            // Unlike an inherent method, a trait's member has no `pub`.
            let is_exempt =
                ["macro_rules! ", "    fn ", "    async fn ", "    type "].iter().any(|it| item.starts_with(it));
            if !is_internal && !is_exempt {
                findings.push(format!(
                    "{}:{} hides an item: export it from `internal` instead",
                    path.display(),
                    at + 1
                ));
            }
        }
    }
    findings
}

fn is_attribute(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_one_module_macros_and_members_of_traits_may_be_hidden() {
        for (file, text, count) in [
            ("lib.rs", "#[doc(hidden)]\npub mod internal;", 0),
            ("lib.rs", "#[doc(hidden)]\n#[macro_export]\nmacro_rules! mark {}", 0),
            ("link.rs", "pub trait Link {\n    #[doc(hidden)]\n    fn hint(&self) {}\n}", 0),
            ("link.rs", "/// Not `#[doc(hidden)]`.\npub struct Link;", 0),
            ("link.rs", "#[doc(hidden)]\npub mod internal;", 1),
            ("lib.rs", "#[doc(hidden)]\npub mod wire;", 1),
            ("lib.rs", "#[cfg_attr(unix, doc(hidden))]\npub use wire::Frame;", 1),
            ("link.rs", "impl Link {\n    #[doc(hidden)]\n    #[must_use]\n    pub fn age(&self) {}\n}", 1),
        ] {
            let source = Source { path: format!("crates/cluster-pool/src/{file}").into(), text: text.into() };
            assert_eq!(check(&[source]).len(), count, "{text}");
        }
    }
}
