//! Remembers the latest walks around the rings. A walk takes ten binary searches, and every vote about a suspect needs
//! one.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cluster_types::NodeId;

/// More than the subjects of a node and the suspects of a bad day; about 100 kB.
const WALKS_MAX: usize = 1_024;

/// The slots of the observers of some subjects.
#[derive(Debug, Clone, Default)]
pub(super) struct Walks(RefCell<BTreeMap<NodeId, Vec<u32>>>);

impl Walks {
    pub(super) fn get_or(&self, subject: &NodeId, walk: impl FnOnce() -> Vec<u32>) -> Vec<u32> {
        let mut walks = self.0.borrow_mut();
        if walks.len() >= WALKS_MAX {
            walks.clear();
        }
        walks.entry(subject.clone()).or_insert_with(walk).clone()
    }

    /// A member has left rings without zones. That changes only the walks that had chosen it.
    pub(super) fn forget(&mut self, slot: u32) {
        self.0.get_mut().retain(|_, chosen| !chosen.contains(&slot));
    }

    /// The rings have changed.
    pub(super) fn clear(&mut self) {
        self.0.get_mut().clear();
    }
}
