//! Finds the fields that a later program has written and this one ignores, so that none is dropped.
//!
//! A field is *unknown* if it vanishes when its value is decoded and encoded again, and the type accepts anything in its
//! place. The second test tells it from an alias, and from a field that is read but not written.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use bytes::Bytes;
use rmpv::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::format::{self, is_permutation};

/// The type of MessagePack's extension that stands for an unknown field's name, and for a value that no type accepts.
const MARK: i8 = 0x75;

/// The most names of one value that are tried one by one.
const TRIES_MAX: usize = 64;

type Entry = (Value, Value);

/// The names of the unknown fields that are neither nil, false, zero nor empty, by their numbers among the entries of all
/// maps in `bytes`. Unlike a name, such a number means one field to every program. An entry that does not matter is skipped
/// with all that it contains.
pub(crate) fn used_fields<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    decoded: &T,
    matters: &dyn Fn(u32) -> bool,
) -> BTreeMap<u32, String> {
    let (mut used, mut number) = (BTreeMap::new(), 0);
    if let Ok(rewritten) = format::encode("", decoded, usize::MAX)
        && let Some(mut marked) = mark::<T>(bytes, &rewritten)
    {
        each_entry(&mut marked, &mut |(key, value)| {
            if matters(number) {
                used.extend(marked_name(key).filter(|_| !is_empty(value)).map(|name| (number, name)));
            } else {
                let mut skipped = std::mem::replace(value, Value::Nil);
                each_entry(&mut skipped, &mut |_| number += 1);
            }
            number += 1;
        });
    }
    used
}

/// Adds the unknown fields of a stored value to what a handler has made of it. `before` is the stored value as this program
/// encodes it. It fails if they would change what this program reads, as when another variant has a field of the same name.
pub(crate) fn keep_fields<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    before: &[u8],
    after: Bytes,
) -> Option<Bytes> {
    let Some(old) = mark::<T>(stored, before) else { return Some(after) };
    let mut new = parse(&after)?;
    let mut rest = Unpaired::default();
    rest.graft(&old, &mut new);
    rest.follow_moves();
    let kept = write(&new);
    let rewrite = |bytes: &[u8]| format::encode("", &format::decode::<T>("", bytes).ok()?, usize::MAX).ok();
    is_permutation(&rewrite(&kept)?, &rewrite(&after)?).then(|| kept.into())
}

fn parse(mut bytes: &[u8]) -> Option<Value> {
    rmpv::decode::read_value(&mut bytes).ok()
}

fn write(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).expect("a vector takes all bytes");
    bytes
}

fn marked_name(key: &Value) -> Option<String> {
    if let Value::Ext(MARK, name) = key { String::from_utf8(name.clone()).ok() } else { None }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Nil | Value::Boolean(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        other => other.as_f64() == Some(0.0) || other.as_slice().is_some_and(<[u8]>::is_empty),
    }
}

fn each_entry(value: &mut Value, visit: &mut impl FnMut(&mut Entry)) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| each_entry(item, visit)),
        Value::Map(entries) => entries.iter_mut().for_each(|entry| {
            visit(entry);
            each_entry(&mut entry.1, visit);
        }),
        _ => {}
    }
}

/// Parses a value, with marks for the names of its unknown fields. `None` if it has none.
fn mark<T: DeserializeOwned>(bytes: &[u8], rewritten: &[u8]) -> Option<Value> {
    if is_permutation(bytes, rewritten) {
        return None;
    }
    let (mut value, mut names) = (parse(bytes)?, BTreeSet::new());
    mark_missing(&mut value, &parse(rewritten)?, &mut names);
    let are_ignored = |tried: &dyn Fn(&str) -> bool| {
        let mut spoilt = value.clone();
        each_entry(&mut spoilt, &mut |(key, value)| {
            let Some(name) = marked_name(key) else { return };
            if tried(&name) {
                *value = Value::Ext(MARK, Vec::new());
            }
            *key = name.into();
        });
        format::decode::<T>("", &write(&spoilt)).is_ok()
    };
    if !names.is_empty() && !are_ignored(&|_| true) {
        names = names.into_iter().take(TRIES_MAX).filter(|name| are_ignored(&|other| other == name)).collect();
        each_entry(&mut value, &mut |(key, _)| {
            if let Some(name) = marked_name(key).filter(|name| !names.contains(name)) {
                *key = name.into();
            }
        });
    }
    (!names.is_empty()).then_some(value)
}

fn mark_missing(value: &mut Value, rewritten: &Value, names: &mut BTreeSet<String>) {
    match (value, rewritten) {
        (Value::Array(items), Value::Array(others)) => {
            items.iter_mut().zip(others).for_each(|(item, other)| mark_missing(item, other, names));
        }
        (Value::Map(entries), Value::Map(others)) => {
            let others = BTreeMap::from_iter(others.iter().map(|(key, value)| (digest(key), value)));
            for (key, value) in entries {
                match (others.get(&digest(key)), key.as_str()) {
                    (Some(other), _) => mark_missing(value, other, names),
                    (None, Some(name)) => {
                        names.insert(name.to_owned());
                        *key = Value::Ext(MARK, name.into());
                    }
                    (None, None) => {}
                }
            }
        }
        _ => {}
    }
}

/// The same for values that differ only in unknown fields, or in the order of their maps.
fn digest(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    match value {
        Value::Array(items) => items.iter().for_each(|item| digest(item).hash(&mut hasher)),
        Value::Map(_) => entry_digests(value).fold(0, u64::wrapping_add).to_be_bytes().hash(&mut hasher),
        Value::String(text) => hasher.write(text.as_bytes()),
        other => write(other).hash(&mut hasher),
    }
    hasher.finish()
}

fn entry_digests(value: &Value) -> impl Iterator<Item = u64> {
    let known = value.as_map().into_iter().flatten().filter(|(key, _)| !key.is_ext());
    known.map(|(key, value)| (digest(key) | 1).wrapping_mul(digest(value)))
}

/// What has left its place in the old value, and what has taken a new one in the other.
#[derive(Default)]
struct Unpaired<'a> {
    old: Vec<&'a Value>,
    new: Vec<&'a mut Value>,
}

impl<'a> Unpaired<'a> {
    /// Copies the marked fields of `old` to the same places in `new`.
    fn graft(&mut self, old: &'a Value, new: &'a mut Value) {
        match (old, new) {
            (Value::Map(old), Value::Map(new)) => self.graft_entries(old, new),
            (Value::Array(old), Value::Array(new)) => {
                let partners = pair(old, new);
                self.graft_each(old.iter().zip(partners), new.iter_mut().map(Some).collect());
            }
            (old, new) => {
                self.old.push(old);
                self.new.push(new);
            }
        }
    }

    fn graft_entries(&mut self, old: &'a [Entry], new: &'a mut Vec<Entry>) {
        let places = BTreeMap::from_iter(new.iter().enumerate().map(|(place, (key, _))| (digest(key), place)));
        let (count, place_of) = (new.len(), |key: &Value| places.get(&digest(key)).copied());
        let unknown = old.iter().filter_map(|(key, value)| Some((Value::from(marked_name(key)?), value.clone())));
        new.extend(unknown.filter(|(key, _)| place_of(key).is_none()));
        let known = old.iter().filter(|(key, _)| !key.is_ext()).map(|(key, value)| (value, place_of(key)));
        self.graft_each(known, new[..count].iter_mut().map(|(_, value)| Some(value)).collect());
    }

    fn graft_each(
        &mut self,
        old: impl Iterator<Item = (&'a Value, Option<usize>)>,
        mut new: Vec<Option<&'a mut Value>>,
    ) {
        for (old, place) in old {
            match place.and_then(|place| new[place].take()) {
                Some(new) => self.graft(old, new),
                None => self.old.push(old),
            }
        }
        self.new.extend(new.into_iter().flatten());
    }

    /// A struct that was moved unchanged, as from one list to another, takes its unknown fields along.
    fn follow_moves(mut self) {
        let mut gone = BTreeMap::<u64, Vec<&Value>>::new();
        while let Some(old) = self.old.pop() {
            match old {
                Value::Array(items) => self.old.extend(items),
                Value::Map(entries) => {
                    gone.entry(digest(old)).or_default().push(old);
                    self.old.extend(entries.iter().filter(|(key, _)| !key.is_ext()).map(|(_, value)| value));
                }
                _ => {}
            }
        }
        while let Some(new) = self.new.pop() {
            match (gone.get_mut(&digest(new)).and_then(Vec::pop), new) {
                (Some(old), new) => Unpaired::default().graft(old, new),
                (None, Value::Array(items)) => self.new.extend(items),
                (None, Value::Map(entries)) => self.new.extend(entries.iter_mut().map(|(_, value)| value)),
                _ => {}
            }
        }
    }
}

/// For each old element of a list, the place of the new one that it has become. Equal ones are paired first, and then the
/// others that follow the same of those, as in a diff.
fn pair(old: &[Value], new: &[Value]) -> Vec<Option<usize>> {
    let [old_digests, new_digests] = [old, new].map(|items| Vec::from_iter(items.iter().map(digest)));
    // Otherwise a change of one among equal elements would shift all others.
    let has_stayed = |place: usize| old.len() == new.len() && old_digests[place] == new_digests[place];
    let mut by_digest = BTreeMap::<u64, VecDeque<usize>>::new();
    for place in (0..new.len()).filter(|place| !has_stayed(*place)) {
        by_digest.entry(new_digests[place]).or_default().push_back(place);
    }
    let partner =
        |place| if has_stayed(place) { Some(place) } else { by_digest.get_mut(&old_digests[place])?.pop_front() };
    let mut partners = Vec::from_iter((0..old.len()).map(partner));
    let free = BTreeSet::from_iter(by_digest.into_values().flatten());
    let (mut start, mut gap_start) = (0, 0);
    for run in partners.chunk_by_mut(|a, b| a.is_none() && b.is_none()) {
        match run[0] {
            Some(partner) => gap_start = partner + 1,
            None => {
                let gap = Vec::from_iter((gap_start..).take_while(|place| free.contains(place)));
                pair_changed(run, &old[start..], &gap, new);
            }
        }
        start += run.len();
    }
    partners
}

/// Each old element goes to the new one that has the most of the fields which only it had, such as an id. If their numbers
/// agree, the same place counts as half a field.
fn pair_changed(partners: &mut [Option<usize>], old: &[Value], gap: &[usize], new: &[Value]) {
    let mut only_holder = BTreeMap::<u64, Option<usize>>::new();
    for (index, item) in old[..partners.len()].iter().enumerate() {
        for field in entry_digests(item) {
            only_holder.entry(field).and_modify(|holder| *holder = None).or_insert(Some(index));
        }
    }
    let mut votes = BTreeMap::<(usize, usize), usize>::new();
    if gap.len() == partners.len() {
        votes.extend(gap.iter().enumerate().map(|(index, place)| ((index, *place), 1)));
    }
    for &place in gap {
        for index in entry_digests(&new[place]).filter_map(|field| *only_holder.get(&field)?) {
            *votes.entry((index, place)).or_default() += 2;
        }
    }
    let mut votes = Vec::from_iter(votes);
    votes.sort_by_key(|(_, count)| Reverse(*count));
    let mut taken = BTreeSet::new();
    for ((index, place), _) in votes {
        if partners[index].is_none() && taken.insert(place) {
            partners[index] = Some(place);
        }
    }
}

#[cfg(test)]
mod tests;
