//! The content of a store's layout file.

use cluster_manager::NodeId;
use cluster_sites::planted;
use serde::{Deserialize, Serialize};

use super::agreement::{Ballot, Vote};
use super::id::DiskId;
use super::layout::Layout;

/// A release that adds a field raises this, because an earlier one could not honour the field.
const FORMAT: u32 = 1;

/// Every field must be present, so that a damaged file cannot pass for one without a layout or a vote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    format: u32,
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
    /// Whether a layout that it has saved had this disk.
    pub(crate) was_in_ring: bool,
    /// The last version for which it has copied.
    pub(crate) copied: u64,
    /// The last version under which it has deleted.
    pub(crate) deleted: u64,
    #[serde(deserialize_with = "Option::deserialize")]
    pub(crate) layout: Option<Layout>,
    /// This and the vote concern the successor of `layout`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(crate) promised: Option<Ballot>,
    #[serde(deserialize_with = "Option::deserialize")]
    pub(crate) vote: Option<Vote>,
}

#[derive(Deserialize)]
struct Head {
    format: u32,
}

impl Record {
    pub(crate) const fn new(node: NodeId, disk: DiskId) -> Self {
        Self {
            format: FORMAT,
            node,
            disk,
            was_in_ring: false,
            copied: 0,
            deleted: 0,
            layout: None,
            promised: None,
            vote: None,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("all keys are text");
        bytes.push(b'\n');
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let damaged = |what: &dyn std::fmt::Display| {
            format!("it is damaged ({what}). Remove it, start the store, and replace the store in the layout")
        };
        let Head { format } = serde_json::from_slice(bytes).map_err(|error| damaged(&error))?;
        if format != FORMAT {
            return Err(format!(
                "it has format {format}, and this release reads {FORMAT}. Run the release that wrote it"
            ));
        }
        let record: Self = serde_json::from_slice(bytes).map_err(|error| damaged(&error))?;
        if record.copied.max(record.deleted) > record.version() {
            return Err(damaged(&"it records work for a version that it lacks"));
        }
        if record.vote.as_ref().is_some_and(|vote| !record.may_vote_for(&vote.layout)) {
            return Err(damaged(&"its vote is not for a successor of its layout"));
        }
        Ok(record)
    }

    /// As [`decode`](Self::decode), for the node that is to use the record.
    pub(crate) fn decode_for(node: &NodeId, bytes: &[u8]) -> Result<Self, String> {
        let record = Self::decode(bytes)?;
        if record.node != *node && !planted!(TakesAnyName) {
            let owner = record.node;
            return Err(format!("it belongs to {owner}. Start this node as {owner}, or give {node} its own directory"));
        }
        Ok(record)
    }

    pub(crate) fn version(&self) -> u64 {
        self.layout.as_ref().map_or(0, Layout::version)
    }

    pub(crate) fn may_vote_for(&self, successor: &Layout) -> bool {
        successor.version() == self.version() + 1 && successor.supersedes(self.layout.as_ref())
    }

    /// Takes a decided layout if it is newer.
    pub(crate) fn adopt(&mut self, layout: Option<&Layout>) {
        let Some(layout) = layout.filter(|layout| layout.supersedes(self.layout.as_ref())) else { return };
        self.was_in_ring |= layout.has(self.disk);
        self.layout = Some(layout.clone());
        self.promised = None;
        self.vote = None;
    }
}
