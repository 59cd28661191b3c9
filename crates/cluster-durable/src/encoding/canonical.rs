//! Sorts the members of each `HashMap` and `HashSet` in a request, so that an equal request has equal bytes.
//!
//! A receipt has a hash of those bytes, by which an owner of any release recognises a retry. Only the caller can do this:
//! in MessagePack, a set looks like a list. Every other collection keeps its order, also one with a hasher of its own. That may have a meaning and is part
//! of the receipts that are stored.

use bytes::Bytes;
use rmpv::Value;
use serde::Serialize;

use super::unknown_fields::shape::{self, Shape};
use super::unknown_fields::tree::write;

/// `bytes` is the value's encoding.
pub(crate) fn sorted(value: &impl Serialize, bytes: Bytes) -> Bytes {
    shape::of(value).and_then(|shapes| sort_bytes(&bytes, &shapes)).unwrap_or(bytes)
}

/// Returns `None` if there is nothing to sort, or if the value is nested more deeply than any owner accepts.
fn sort_bytes(mut bytes: &[u8], shapes: &[Shape]) -> Option<Bytes> {
    shapes.iter().find(|shape| shape.is_hashed)?;
    let mut value = rmpv::decode::read_value(&mut bytes).ok()?;
    sort(&mut value, &mut shapes.iter().map(|shape| shape.is_hashed));
    Some(write(&value))
}

/// `are_hashed` has an answer for each list and map, in the order of their bytes.
fn sort(value: &mut Value, are_hashed: &mut dyn Iterator<Item = bool>) {
    let is_hashed = (value.is_array() || value.is_map()) && are_hashed.next() == Some(true);
    match value {
        Value::Array(items) => {
            items.iter_mut().for_each(|item| sort(item, are_hashed));
            if is_hashed {
                items.sort_by_cached_key(write);
            }
        }
        Value::Map(entries) => {
            entries.iter_mut().flat_map(|(key, value)| [key, value]).for_each(|part| sort(part, are_hashed));
            if is_hashed {
                entries.sort_by_cached_key(|(key, _)| write(key));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use super::*;
    use crate::encoding::format;

    /// Receipts have hashes of these bytes, so the order cannot change. -1 is the byte `ff`.
    #[test]
    fn only_hashed_collections_are_sorted_and_by_their_bytes() {
        let ordered = (BTreeMap::from([(-1, 0), (1, 0)]), BTreeSet::from([-1, 1]), vec![2, 1]);
        let value = (ordered, HashMap::from([(-1, vec![2, 1]), (1, vec![])]), HashSet::from([-1, 1, 2]));
        let bytes = sorted(&value, format::encode("it", &value, usize::MAX).unwrap());
        assert_eq!(
            hex::encode(bytes),
            ["93", "93", "82ff000100", "92ff01", "920201", "820190ff920201", "930102ff"].concat()
        );
    }

    #[test]
    fn a_collection_with_a_fixed_hasher_keeps_the_bytes_that_receipts_have() {
        type Fixed = BuildHasherDefault<DefaultHasher>;
        let map: HashMap<(u8, u8), u8, Fixed> = (0..50).map(|key| ((key, key), key)).collect();
        let set: HashSet<(u8, u8), Fixed> = map.keys().copied().collect();
        let value = (map, set);
        let bytes = format::encode("it", &value, usize::MAX).unwrap();
        assert_eq!(sorted(&value, bytes.clone()), bytes);
    }
}
