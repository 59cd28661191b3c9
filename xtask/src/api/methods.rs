//! What `value.name()` or `Type::name` can mean for a released type, and which of it is released too.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::Value;

use super::docs::{Docs, Item};

/// A method, or an associated function or constant.
pub(super) struct Method<'a> {
    pub(super) name: &'a str,
    /// The name of the trait or type that declares it.
    pub(super) owner: &'a str,
    pub(super) origin: Origin<'a>,
    pub(super) receiver: Receiver,
    /// Whether a release has listed it for this type.
    pub(super) is_released: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin<'a> {
    Inherent,
    OurTrait(Item<'a>),
    ForeignTrait,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Receiver {
    Absent,
    Value,
    Shared,
    Mutable,
    /// Such as `Arc<Self>`.
    Wrapped,
    /// rustdoc has only the names of the methods that a foreign trait provides.
    Unknown,
}

/// Today's items, with what the releases have listed of each.
pub(super) struct Released<'a> {
    docs: &'a Docs,
    /// The shortest released path of each item.
    pub(super) paths: HashMap<Item<'a>, &'a str>,
    facts: HashMap<Item<'a>, HashSet<&'a str>>,
    /// The `impl`s for each type, from all crates: a type's own crate does not know those of the crates above it.
    impls: HashMap<Item<'a>, Vec<Item<'a>>>,
}

impl<'a> Released<'a> {
    pub(super) fn new(docs: &'a Docs, lines: impl Iterator<Item = &'a str>) -> Self {
        let mut released = Self { docs, paths: HashMap::new(), facts: HashMap::new(), impls: HashMap::new() };
        let mut by_path: BTreeMap<_, Vec<&str>> = BTreeMap::new();
        for (path, fact) in lines.filter_map(|line| line.split_once(": ")) {
            by_path.entry((path.len(), path)).or_default().push(fact);
        }
        for ((_, path), facts) in by_path {
            for item in docs.at(path) {
                released.paths.entry(item).or_insert(path);
                released.facts.entry(item).or_default().extend(&facts);
            }
        }
        for block in docs.items().filter(|item| item.kind() == "impl") {
            if let Some(of) = released.our_type(block, &block.inner()["for"]) {
                released.impls.entry(of).or_default().push(block);
            }
        }
        released
    }

    /// Those of a type, without `Deref`. A trait stands for its `dyn` type, and for a parameter that it bounds.
    /// rustdoc's JSON lacks the methods of an `impl dyn Trait`.
    pub(super) fn methods(&self, of: Item<'a>) -> Vec<Method<'a>> {
        let mut methods = if of.kind() == "trait" { self.with_supertraits(of) } else { Vec::new() };
        let new_impls = self.new_impls(of);
        for block in self.impls(of) {
            let is_released = !new_impls.contains(&block);
            if let Some(ours) = self.our_trait(block) {
                methods.extend(self.declared(ours, ours, Origin::OurTrait(ours), is_released));
            } else if let Some(owner) = last_name(&block.inner()["trait"]) {
                let origin = Origin::ForeignTrait;
                let provided = list(&block.inner()["provided_trait_methods"]).filter_map(Value::as_str);
                let provided = provided.map(|name| (name, Receiver::Unknown));
                let all = members(block).map(|member| (member.name(), receiver(member))).chain(provided);
                methods.extend(all.map(|(name, receiver)| Method { name, owner, origin, receiver, is_released }));
            } else {
                methods.extend(self.declared(of, block, Origin::Inherent, true));
            }
        }
        methods
    }

    /// Our types to which released `Deref`s lead in turn, and whether a foreign type follows them.
    pub(super) fn targets(&self, of: Item<'a>) -> (Vec<Item<'a>>, bool) {
        let (mut targets, mut last) = (Vec::new(), of);
        let is_deref = |block: Item<'a>| last_name(&block.inner()["trait"]) == Some("Deref");
        while let Some(block) = self.impls(last).find(|block| is_deref(*block) && self.lists(last, *block)) {
            let target = block.parts().find(|part| part.name() == "Target");
            match target.and_then(|target| self.our_type(block, &target.inner()["type"])) {
                Some(target) if targets.contains(&target) => break,
                Some(target) => last = target,
                None => return (targets, true),
            }
            targets.push(last);
        }
        (targets, false)
    }

    fn with_supertraits(&self, of: Item<'a>) -> Vec<Method<'a>> {
        let bounds = list(&of.inner()["bounds"]).map(|bound| &bound["trait_bound"]["trait"]["id"]);
        let inherited = bounds.filter_map(|id| self.docs.find(of, id)).flat_map(|above| self.with_supertraits(above));
        inherited.chain(self.declared(of, of, Origin::OurTrait(of), true)).collect()
    }

    fn declared(&self, owner: Item<'a>, block: Item<'a>, origin: Origin<'a>, is_released: bool) -> Vec<Method<'a>> {
        let method = |member: Item<'a>| {
            let is_released = is_released && self.lists(owner, member);
            Method { name: member.name(), owner: owner.name(), origin, receiver: receiver(member), is_released }
        };
        members(block).map(method).collect()
    }

    /// The `impl`s that no release had. Blanket ones are never listed: they are new if they need a trait that is new
    /// for this type, as `ToString` needs `Display`.
    fn new_impls(&self, of: Item<'a>) -> Vec<Item<'a>> {
        let is_blanket = |block: &Item<'a>| !block.inner()["blanket_impl"].is_null();
        let name = |block: &Item<'a>| last_name(&block.inner()["trait"]);
        let (mut old, mut new): (Vec<_>, Vec<_>) = self.impls(of).partition(|block| {
            let is_listed = self.our_trait(*block).into_iter().chain([of]).any(|under| self.lists(under, *block));
            is_listed || is_blanket(block) || block.inner()["is_synthetic"] == true
        });
        loop {
            let had: HashSet<&str> = old.iter().filter_map(name).collect();
            let gained: HashSet<&str> = new.iter().filter_map(name).filter(|name| !had.contains(name)).collect();
            let follows = |block: &Item<'a>| is_blanket(block) && bounds(*block).any(|bound| gained.contains(bound));
            let Some(next) = old.iter().position(follows) else { return new };
            new.push(old.swap_remove(next));
        }
    }

    fn lists(&self, under: Item<'a>, item: Item<'a>) -> bool {
        let has = |fact: &str| self.facts.get(&under).is_some_and(|facts| facts.contains(fact));
        // A function may become `const`.
        item.declarations().iter().any(|fact| has(fact) || has(&fact.replacen("const fn ", "fn ", 1)))
    }

    fn impls(&self, of: Item<'a>) -> impl Iterator<Item = Item<'a>> {
        self.impls.get(&of).into_iter().flatten().copied()
    }

    fn our_trait(&self, block: Item<'a>) -> Option<Item<'a>> {
        self.docs.find(block, &block.inner()["trait"]["id"])
    }

    /// A reference counts as its type, because a call borrows by itself.
    fn our_type(&self, from: Item<'a>, written: &Value) -> Option<Item<'a>> {
        let written = written.pointer("/borrowed_ref/type").unwrap_or(written);
        let id = written.pointer("/resolved_path/id").or_else(|| written.pointer("/dyn_trait/traits/0/trait/id"))?;
        let item = self.docs.find(from, id)?;
        if item.kind() == "type_alias" { self.our_type(item, &item.inner()["type"]) } else { Some(item) }
    }
}

fn members(block: Item<'_>) -> impl Iterator<Item = Item<'_>> {
    block.all(&block.inner()["items"]).filter(|member| member.kind() != "assoc_type")
}

/// rustdoc puts all the bounds of a blanket `impl` into its `where` clause.
fn bounds(block: Item<'_>) -> impl Iterator<Item = &str> {
    let clauses = list(&block.inner()["generics"]["where_predicates"]);
    let bounds = clauses.flat_map(|clause| list(&clause["bound_predicate"]["bounds"]));
    bounds.filter_map(|bound| last_name(&bound["trait_bound"]["trait"]))
}

fn receiver(member: Item<'_>) -> Receiver {
    let first = &member.inner()["sig"]["inputs"][0];
    match first[1]["borrowed_ref"]["is_mutable"].as_bool() {
        _ if first[0] != "self" => Receiver::Absent,
        Some(true) => Receiver::Mutable,
        Some(false) => Receiver::Shared,
        None if first[1]["generic"] == "Self" => Receiver::Value,
        None => Receiver::Wrapped,
    }
}

fn last_name(named: &Value) -> Option<&str> {
    named["path"].as_str()?.rsplit("::").next()
}

fn list(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
