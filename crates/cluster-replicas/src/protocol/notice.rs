//! What a store announces about itself. Its version and its copy are facts that stay true, so a late notice is harmless.

use std::collections::{BTreeMap, BTreeSet};

use cluster_manager::NodeId;
use serde::{Deserialize, Serialize};

use super::id::{DiskId, LayoutId};
use super::layout::Layout;
use super::ring::Slot;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    pub(crate) disk: DiskId,
    pub(crate) id: Option<LayoutId>,
    /// The version that it enforces; 0 for none.
    pub(crate) version: u64,
    /// The last version for which it has copied.
    pub(crate) copied: u64,
    /// Whether a deletion runs, or is about to.
    pub(crate) is_deleting: bool,
    /// Whether its copy, its deletion or its layout file fails or hangs.
    pub(crate) is_failing: bool,
}

impl Notice {
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers and text can be encoded")
    }

    /// Later fields are skipped.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::take_from_bytes(bytes).ok().map(|(notice, _)| notice)
    }
}

/// The notices of the stores that are up, as far as they have arrived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Notices(pub(crate) BTreeMap<NodeId, Notice>);

impl Notices {
    /// The notice of this very disk, unless it follows another layout.
    pub(crate) fn of(&self, layout: &Layout, store: &Slot) -> Option<&Notice> {
        let notice = self.0.get(&store.name)?;
        (notice.disk == store.disk && notice.id.is_none_or(|id| id == layout.id())).then_some(notice)
    }

    pub(crate) fn ids(&self) -> BTreeSet<LayoutId> {
        self.0.values().filter_map(|notice| notice.id).collect()
    }

    /// The stores that have a successor of `known`.
    pub(crate) fn ahead_of(&self, known: Option<&Layout>) -> Vec<NodeId> {
        let is_ahead = |notice: &Notice| match known {
            Some(known) => notice.id == Some(known.id()) && notice.version > known.version(),
            None => notice.id.is_some(),
        };
        self.0.iter().filter(|(_, notice)| is_ahead(notice)).map(|(name, _)| name.clone()).collect()
    }
}
