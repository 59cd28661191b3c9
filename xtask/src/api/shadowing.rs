//! Finds a new method that takes the calls of a released one with the same name, or makes them ambiguous. Such an
//! addition breaks programs although every released line still holds.
//!
//! A call tries the type, and then each target of `Deref`. At each of these it takes the method whose `self` fits best,
//! and among those an inherent one before that of a trait.

use std::collections::BTreeSet;

use super::docs::{Docs, Item};
use super::implied;
use super::methods::{Method, Origin, Receiver, Released};
use super::rustdoc::Metadata;

/// Beside a release's listings: the pairs that it had, but that would look new because one half is `#[doc(hidden)]`.
/// Unlike a listing, it promises nothing.
pub(super) const FILE: &str = "shadowing.txt";

/// A line for each pair of which the `listed` lines have only the half that loses. `crates` has the compiled metadata
/// of each crate.
pub(super) fn pairs<'a>(
    docs: &'a Docs,
    listed: impl Iterator<Item = &'a str>,
    crates: &Metadata,
) -> Result<BTreeSet<String>, String> {
    let released = Released::new(docs, listed);
    let mut pairs = BTreeSet::new();
    for (&item, path) in &released.paths {
        let (old, new): (Vec<_>, Vec<_>) = released.methods(item).into_iter().partition(|method| method.is_released);
        let (targets, has_foreign_target) = released.targets(item);
        let behind = Vec::from_iter(targets.iter().flat_map(|target| released.methods(*target)));
        for new in &new {
            let name = new.name;
            let mut add = |what: String| pairs.insert(format!("{}: `{}::{name}` {what}", item.name(), new.owner));
            let beside = Vec::from_iter(old.iter().filter(|old| old.name == name));
            for old in &beside {
                if let Some(effect) = effect(new, old) {
                    add(format!("{effect} `{}::{name}`", old.owner));
                }
            }
            // Only a call with a dot follows `Deref`, and only if the type itself has no such method.
            if !takes_self(new) || beside.into_iter().any(takes_self) {
                continue;
            }
            if let Some(old) = behind.iter().find(|old| old.name == name && old.is_released && takes_self(old)) {
                add(format!("hides `{}::{name}` behind `Deref`", old.owner));
            } else if has_foreign_target && target_has(item, path, name, crates)? {
                add(format!("hides a foreign type's `{name}` behind `Deref`"));
            }
        }
    }
    Ok(pairs)
}

fn takes_self(method: &Method<'_>) -> bool {
    method.receiver != Receiver::Absent
}

/// What a new method does to a released one of the same type and name.
fn effect<'a>(new: &Method<'a>, old: &Method<'a>) -> Option<&'static str> {
    match (new.origin, old.origin) {
        // Two `impl`s with different type arguments; or foreign traits such as `Debug` and `Display`, whose names we
        // cannot choose.
        (new, old) if new == old => None,
        // Also without `self`, since it takes `Type::name(&value)`.
        (Origin::Inherent, _) => Some("hides"),
        (_, Origin::Inherent) => can_fit_better(new.receiver, old.receiver).then_some("hides"),
        _ => Some("is ambiguous with"),
    }
}

/// Each kind of `self` fits best for the caller who holds just that. Whoever gives a value away holds the value.
fn can_fit_better(new: Receiver, old: Receiver) -> bool {
    new != old
        && !matches!((new, old), (Receiver::Absent | Receiver::Unknown, _) | (_, Receiver::Absent | Receiver::Value))
}

/// rustdoc does not describe a foreign target of `Deref`, so the compiler is asked. The right arguments are not known,
/// so the call has too many for any method, and the error tells whether it has found one.
fn target_has(item: Item<'_>, path: &str, name: &str, crates: &Metadata) -> Result<bool, String> {
    const IS_METHOD: &str = "[E0061]";
    /// No such method, a private one, and a target that is a type parameter.
    const IS_NO_METHOD: [&str; 3] = ["[E0599]", "[E0624]", "[E0282]"];
    let parameters = item.inner()["generics"]["params"].as_array().into_iter().flatten();
    let blanks = "_,".repeat(parameters.filter(|parameter| parameter["kind"]["lifetime"].is_null()).count());
    let arguments = "(),".repeat(20);
    let code = format!("fn ask() {{ let value: &{path}<{blanks}> = todo!(); (**value).r#{name}({arguments}); }}");
    match implied::compile(&code, crates) {
        Err(errors) if errors.contains(IS_METHOD) => Ok(true),
        Err(errors) if !IS_NO_METHOD.iter().any(|code| errors.contains(code)) => Err(errors),
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests;
