//! What a server adds to the announcement of its store. Other servers and callers both read it.
//!
//! The announcement begins with a flag and the group's origin, which `owner/database/identity.rs` explains.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

/// The length of the flag and the origin.
pub(crate) const HEADER_LEN: usize = 9;

/// What a member knows about the store that the store itself cannot show. It is in postcard, and left out if empty.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Appendix {
    /// This comes first, so that it can be read without the rest.
    pub(crate) answers: Answers,
    /// The *lives* (ids of runs of processes) that use the member's database.
    pub(crate) vouched: BTreeSet<u64>,
    /// The last commits of the member's terms that have ended, as shard and sequence number, oldest first.
    pub(crate) survived: VecDeque<(u32, u64)>,
    /// The lives of the members that serve the group, but have no heartbeat in that database.
    pub(crate) strangers: BTreeSet<u64>,
}

/// How the store answers a member. `owner::yielding` says when each is announced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answers {
    #[default]
    Unstated,
    /// They come late, are errors, or do not come at all.
    Poor,
    Prompt,
}

impl Appendix {
    pub(crate) fn of(announcement: &[u8]) -> Self {
        announcement.get(HEADER_LEN..).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default()
    }
}
