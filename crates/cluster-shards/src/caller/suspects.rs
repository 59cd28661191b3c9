//! The requests to one shard that have failed lately. Others like them are marked, so that the owner can let them back
//! off without harm to the shard's other keys.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::wire::Suspect;

/// The oldest is forgotten.
const SUSPECTS_MAX: usize = 8;

/// Enough of a request without a key to tell it from others.
const BODY_LEN_MAX: usize = 256;

/// Requests are alike if they have the same key, or without one the same bytes, and are the same variant of an enum.
pub(super) fn suspect_of<R>(key: Option<u64>, request: &R, body: &[u8]) -> Suspect {
    let mut hasher = DefaultHasher::new();
    std::mem::discriminant(request).hash(&mut hasher);
    key.ok_or_else(|| (body.len(), &body[..body.len().min(BODY_LEN_MAX)])).hash(&mut hasher);
    Suspect(hasher.finish())
}

#[derive(Debug, Default)]
pub(super) struct Suspects(VecDeque<Suspect>);

impl Suspects {
    /// `suspect` is not called while there are none.
    pub(super) fn find(&self, suspect: impl FnOnce() -> Suspect) -> Option<Suspect> {
        (!self.0.is_empty()).then(suspect).filter(|suspect| self.0.contains(suspect))
    }

    pub(super) fn add(&mut self, suspect: Suspect) {
        self.remove(suspect);
        self.0.push_front(suspect);
        self.0.truncate(SUSPECTS_MAX);
    }

    pub(super) fn remove(&mut self, suspect: Suspect) {
        self.0.retain(|other| *other != suspect);
    }
}
