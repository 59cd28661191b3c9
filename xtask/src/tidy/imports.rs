//! Forbids imports through `lib.rs`. Its re-exports are for users: inside a crate, they hide the folder that an item lies
//! in, and the layer that the import depends on. Also forbids a layer of the pool to use one above it.

use std::collections::BTreeSet;

use super::circles::{LAYERED, Place, place, used};
use super::files::Source;

/// The layers of the pool from the lowest up, as its front page lists them.
const POOL_LAYERS: &str =
    "sync message flow wire link pool handler router peer resolver client typed service calls traits";

/// How high in the pool's layers a module or an item lies.
fn height(place: &Place) -> Option<usize> {
    let [package, layer, ..] = &place[..] else { return None };
    POOL_LAYERS.split(' ').position(|name| package == "cluster-pool" && name == layer)
}

/// A finding for each name that a file takes from a higher layer, or from the root of its crate unless it is a module
/// with a file there.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let is_layered = |module: &Place| LAYERED.contains(&module[0].as_str());
    let files = Vec::from_iter(sources.iter().filter_map(|it| Some((it, place(&it.path).filter(is_layered)?))));
    let modules = BTreeSet::from_iter(files.iter().map(|(_, module)| &module[..]));
    let mut findings = BTreeSet::new();
    for (source, module) in &files {
        for item in used(module, source.without_tests()) {
            let Some(first @ [_, name]) = item.get(..2) else { continue };
            let path = source.path.display();
            if !modules.contains(first) {
                findings.insert(format!("{path} takes `{name}` from lib.rs: name the module or crate that it lies in"));
            } else if height(module).zip(height(&item)).is_some_and(|(user, used)| user < used) {
                findings.insert(format!("{path} uses the higher layer `{name}`: move what both need to a lower one"));
            }
        }
    }
    findings.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names that are refused in a file `src/high.rs`, beside `src/low.rs` and `src/low/deep.rs`.
    fn refused(name: &str, text: &str) -> Vec<String> {
        let files = [("high", text), ("low", ""), ("low/deep", "")];
        let sources =
            files.map(|(file, text)| Source { path: format!("crates/{name}/src/{file}.rs").into(), text: text.into() });
        check(&sources).iter().filter_map(|finding| Some(finding.split('`').nth(1)?.to_owned())).collect()
    }

    #[test]
    fn a_name_from_the_root_is_found_however_it_is_written() {
        for (text, name) in [
            ("use crate::deep::Item;", "deep"),
            ("use crate::{Item, low::deep};", "Item"),
            ("use super::Item;", "Item"),
            ("use crate::*;", "*"),
            ("fn f() { <crate::low::T as crate::Trait>::g() }", "Trait"),
            ("fn f() { m!(crate::transport::g()) }", "transport"),
        ] {
            assert_eq!(refused("cluster-pool", text), [name]);
            assert_eq!(refused("cluster-types", text), [""; 0]);
        }
    }

    #[test]
    fn a_layer_of_the_pool_may_use_only_those_below_it() {
        let findings = |pool: &str, handler: &str| {
            check(&[("pool", pool), ("handler", handler)].map(|(file, text)| Source {
                path: format!("crates/cluster-pool/src/{file}.rs").into(),
                text: text.into(),
            }))
        };
        assert_eq!(findings("", "use crate::pool::Item;"), [""; 0]);
        let upward = findings("use crate::handler::Item;", "");
        assert!(matches!(&upward[..], [one] if one.contains("pool.rs uses the higher layer `handler`")), "{upward:?}");
    }

    #[test]
    fn true_paths_aliases_comments_and_tests_pass() {
        let text = "/// See [`crate::Item`].\npub(crate) use crate::low::deep::Item;\nuse crate::{low as other};\n\
                    #[cfg(test)]\nmod tests { use crate::Item; }";
        assert_eq!(refused("cluster-manager", text), [""; 0]);
    }
}
