//! A server's announcement of its store. Other servers and callers both read it.
//!
//! The announcement begins with a flag and the group's origin, which `owner/database/identity.rs` explains. An
//! `Appendix` may follow.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

/// The length of the flag and the origin.
pub(crate) const HEADER_LEN: usize = 9;

/// What a member knows about the store that the store itself cannot show. It is in postcard, and left out if empty.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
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

pub(crate) fn announcement(has_served: bool, origin: u64, appendix: &Appendix) -> Vec<u8> {
    let mut announcement = [&[has_served.into()][..], &origin.to_be_bytes()].concat();
    if *appendix != Appendix::default() {
        announcement.extend(postcard::to_vec(appendix).expect("it has only numbers"));
    }
    announcement
}

/// Whether the member has served, and its origin.
pub(crate) fn header_of(announcement: &[u8]) -> Option<(bool, u64)> {
    let [flag, origin @ ..] = announcement.first_chunk::<HEADER_LEN>()?;
    Some((*flag != 0, u64::from_be_bytes(*origin)))
}

impl Appendix {
    pub(crate) fn of(announcement: &[u8]) -> Self {
        announcement.get(HEADER_LEN..).and_then(|bytes| postcard::from_bytes(bytes).ok()).unwrap_or_default()
    }
}
