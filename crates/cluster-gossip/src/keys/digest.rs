//! The digest of a member's keys: a hash tree of two levels. It depends only on the keys and values, not on the edits
//! that led to them, and an edit rehashes a 64th of the leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::{Edit, MemberKeys};
use crate::wire::bytes_of;

/// A cryptographic hash function. Between real nodes it is SHA-256.
pub type HashFn = fn(&[u8]) -> [u8; 32];

type Hash = [u8; 32];

const BUCKETS: u8 = 64;

// The first byte of what is hashed, so that no level can pass for another.
const LEAF: u8 = 0;
const BUCKET: u8 = 1;
const ROOT: u8 = 2;

/// The buckets that are not empty. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Digest(BTreeMap<u8, Arc<Bucket>>);

#[derive(Debug)]
struct Bucket {
    /// In ascending order.
    leaves: Vec<Hash>,
    hash: Hash,
}

impl Digest {
    /// The digest after `edits`, if this is that of `before`. No key is edited twice.
    pub(super) fn edited(&self, before: &MemberKeys, edits: &[Edit], hash: HashFn) -> Self {
        let leaf = |key: &str, value: &[u8]| hash(&[&bytes_of(&(LEAF, key)), value].concat());
        let mut touched: BTreeMap<u8, BTreeSet<Hash>> = BTreeMap::new();
        for (key, value) in edits {
            if let Some(former) = before.get(key).map(|former| leaf(key, former)) {
                self.leaves_beside(&former, &mut touched).remove(&former);
            }
            if let Some(new) = value.as_ref().map(|value| leaf(key, value)) {
                self.leaves_beside(&new, &mut touched).insert(new);
            }
        }
        let mut next = self.clone();
        for (index, leaves) in touched {
            let leaves = Vec::from_iter(leaves);
            let hash = hash(&[&[BUCKET], leaves.as_flattened()].concat());
            match leaves.is_empty() {
                true => next.0.remove(&index),
                false => next.0.insert(index, Arc::new(Bucket { leaves, hash })),
            };
        }
        next
    }

    /// The working copy of the bucket that `leaf` belongs in.
    fn leaves_beside<'a>(&self, leaf: &Hash, touched: &'a mut BTreeMap<u8, BTreeSet<Hash>>) -> &'a mut BTreeSet<Hash> {
        let index = leaf[0] % BUCKETS;
        let copy = || self.0.get(&index).map(|bucket| bucket.leaves.iter().copied().collect()).unwrap_or_default();
        touched.entry(index).or_insert_with(copy)
    }

    pub(super) fn root(&self, hash: HashFn) -> Hash {
        let mut bytes = vec![ROOT];
        self.0.values().for_each(|bucket| bytes.extend_from_slice(&bucket.hash));
        hash(&bytes)
    }
}
