//! The header that ties a request to one disk and one version of the layout, and the end of the reply that confirms it.
#![deny(clippy::cast_possible_truncation)]

use bytes::Bytes;
use cluster_manager::types::Seed;

use super::id::{DiskId, LayoutId};
use super::layout::Layout;

pub(crate) const HEADER: &str = "layout";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fence {
    pub(crate) id: LayoutId,
    pub(crate) version: u64,
    pub(crate) disk: DiskId,
    /// Of the key.
    pub(crate) hash: u64,
}

/// Why a reply does not count. The numbers are on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The reply comes from a handler that checks nothing, or has a reason that only a later release knows.
    Unchecked = 0,
    Behind = 1,
    Ahead = 2,
    OtherDisk = 3,
    OtherLayout = 4,
    Deleting = 5,
}

impl Fence {
    pub(crate) const fn new(layout: &Layout, disk: DiskId, hash: u64) -> Self {
        Self { id: layout.id(), version: layout.version(), disk, hash }
    }

    pub(crate) fn encode(self) -> [[u8; 8]; 4] {
        [self.id.get(), self.version, self.disk.get(), self.hash].map(u64::to_le_bytes)
    }

    /// Later fields are skipped.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [id, version, disk, hash] = bytes.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        Some(Self { id: LayoutId::new(id), version, disk: DiskId::new(disk), hash })
    }

    /// The body of a reply. Its end depends on the fence, so no other handler's reply passes for it.
    pub(crate) fn seal(self, outcome: Result<Vec<u8>, Refusal>) -> Bytes {
        let (mut body, mark) = match outcome {
            Ok(reply) => (reply, self.mark()),
            Err(refusal) => (vec![refusal as u8], !self.mark()),
        };
        body.extend_from_slice(&mark.to_le_bytes());
        body.into()
    }

    /// Leaves the handler's own reply in `body`.
    pub(crate) fn unseal(self, body: &mut Bytes) -> Result<(), Refusal> {
        let (reply, mark) = body.split_last_chunk().ok_or(Refusal::Unchecked)?;
        let mark = u64::from_le_bytes(*mark);
        if mark == self.mark() {
            body.truncate(reply.len());
            return Ok(());
        }
        let known = [Refusal::Behind, Refusal::Ahead, Refusal::OtherDisk, Refusal::OtherLayout, Refusal::Deleting];
        let refusal = known.into_iter().find(|refusal| mark == !self.mark() && reply == [*refusal as u8]);
        Err(refusal.unwrap_or(Refusal::Unchecked))
    }

    const fn mark(self) -> u64 {
        Seed::new(self.id.get() ^ self.disk.get()).draw(self.version)
    }
}

impl Refusal {
    /// Whether the same request may succeed a moment later.
    pub(crate) const fn passes(self) -> bool {
        matches!(self, Self::Behind | Self::Deleting)
    }

    pub(crate) const fn reason(self) -> &'static str {
        match self {
            Self::Unchecked => "its handler does not check the layout, so register it with `Store::answer`",
            Self::Behind => "it has not saved this version of the layout yet",
            Self::Ahead => "it has a newer layout",
            Self::OtherDisk => "it has another disk than the layout names",
            Self::OtherLayout => "it has a layout that was created separately",
            Self::Deleting => "it is still deleting this key",
        }
    }
}
