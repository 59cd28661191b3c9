//! The wire format of the messages between the members of a group: one byte for the kind, then postcard.
//!
//! | request | then | its reply |
//! |---|---|---|
//! | 0: append | vote, previous log id, commit, then each entry | [`AppendEntriesResponse`], or why Raft stopped |
//! | 1: vote | [`VoteRequest`] | [`VoteResponse`], or why Raft stopped |
//! | 2: append | as 0, with each entry in MessagePack | as for 0 |
//!
//! Kinds 3 to 6 are those of openraft 0.10: see `v0_10/wire.rs`.
//!
//! Streams also begin with one byte: 0 is followed by a snapshot (see [`transfer`](crate::transfer)), 1 by a request
//! that is too long for a message, 2 by a snapshot that is announced in MessagePack. A stream that cannot be read is
//! ended with the code `PROTOCOL`.
#![deny(clippy::cast_possible_truncation)]

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::{LogId, LogIdOptionExt, RaftLogId, RaftTypeConfig, Vote};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::RaftId;
use crate::encoding::{Format, FormatError};

pub(crate) const APPEND: u8 = 0;
pub(crate) const VOTE: u8 = 1;
pub(crate) const APPEND_MESSAGE_PACK: u8 = 2;

/// The first byte of a stream with a snapshot.
pub(crate) const SNAPSHOT: u8 = 0;
/// The first byte of a stream with a request.
pub(crate) const REQUEST: u8 = 1;
/// The first byte of a stream with a snapshot that is announced in MessagePack.
pub(crate) const SNAPSHOT_MESSAGE_PACK: u8 = 2;

/// An append takes no more entries after this many bytes. The rest goes with the next one: on a slow link, one large
/// append would take longer than the group waits for a sign of its leader.
const APPEND_BYTES: usize = 1024 * 1024;

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("it is empty")]
    Empty,
    #[error("unknown request kind {0}: the sender runs a newer version")]
    UnknownKind(u8),
    #[error("it is damaged, or uses a different type configuration: {0}")]
    Damaged(FormatError),
    #[error("it wants a snapshot of {len} bytes from byte {start} on")]
    Beyond { start: u64, len: u64 },
    #[error("the received snapshot does not match what was sent; restarting the transfer")]
    Changed,
    #[error("{speaker} claims to be another member")]
    NotItsVote { speaker: RaftId },
}

impl From<FormatError> for Unreadable {
    fn from(error: FormatError) -> Self {
        Self::Damaged(error)
    }
}

pub(crate) type Appended = Result<AppendEntriesResponse<RaftId>, openraft::error::RaftError<RaftId>>;
pub(crate) type Voted = Result<VoteResponse<RaftId>, openraft::error::RaftError<RaftId>>;

pub(crate) enum Asked<C: RaftTypeConfig<NodeId = RaftId>> {
    Append(AppendEntriesRequest<C>),
    Vote(VoteRequest<RaftId>),
}

impl<C: RaftTypeConfig<NodeId = RaftId>> Asked<C> {
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        let (kind, body) = bytes.split_first().ok_or(Unreadable::Empty)?;
        match *kind {
            APPEND => read_append(body, Format::Postcard).map(Self::Append),
            APPEND_MESSAGE_PACK => read_append(body, Format::MessagePack).map(Self::Append),
            VOTE => read(body).map(Self::Vote),
            unknown => Err(Unreadable::UnknownKind(unknown)),
        }
    }

    /// The member that leads, or wants to lead, according to the request.
    pub(crate) fn speaker(&self) -> RaftId {
        let vote = match self {
            Self::Append(request) => &request.vote,
            Self::Vote(request) => &request.vote,
        };
        vote.leader_id().voted_for().unwrap_or_default()
    }
}

fn read_append<C: RaftTypeConfig<NodeId = RaftId>>(
    mut bytes: &[u8],
    format: Format,
) -> Result<AppendEntriesRequest<C>, Unreadable> {
    type Head = (Vote<RaftId>, Option<LogId<RaftId>>, Option<LogId<RaftId>>);
    let (vote, prev_log_id, leader_commit): Head = Format::Postcard.take(&mut bytes)?;
    let entries = read_entries(bytes, format, prev_log_id.next_index(), |entry: &C::Entry| entry.get_log_id().index)?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Reads the entries of an append, the first of which must have this index.
pub(crate) fn read_entries<E: DeserializeOwned>(
    mut bytes: &[u8],
    format: Format,
    first: u64,
    index: impl Fn(&E) -> u64,
) -> Result<Vec<E>, FormatError> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let entry = format.take(&mut bytes)?;
        // Postcard reads on in the middle of an entry if the sender's type has other fields.
        if index(&entry).checked_sub(first) != Some(entries.len() as u64) {
            return Err(FormatError::Misread);
        }
        entries.push(entry);
    }
    Ok(entries)
}

pub(crate) fn append<C: RaftTypeConfig<NodeId = RaftId>>(
    request: &AppendEntriesRequest<C>,
    format: Format,
) -> Result<(Bytes, usize), FormatError> {
    write_append(Vec::new(), &(&request.vote, &request.prev_log_id, &request.leader_commit), &request.entries, format)
}

/// Adds an append with as many entries as fit, but at least one if there are any. Returns how many there are.
pub(crate) fn write_append(
    mut bytes: Vec<u8>,
    head: &impl Serialize,
    entries: &[impl Serialize],
    format: Format,
) -> Result<(Bytes, usize), FormatError> {
    bytes.push(if format == Format::Postcard { APPEND } else { APPEND_MESSAGE_PACK });
    bytes = Format::Postcard.write(head, bytes)?;
    let mut taken = 0;
    for entry in entries {
        let before = bytes.len();
        bytes = format.write(entry, bytes)?;
        if taken > 0 && bytes.len() > APPEND_BYTES {
            bytes.truncate(before);
            break;
        }
        taken += 1;
    }
    Ok((bytes.into(), taken))
}

pub(crate) fn request(kind: u8, request: &impl Serialize) -> Result<Bytes, FormatError> {
    Ok(Format::Postcard.write(request, vec![kind])?.into())
}

pub(crate) fn write(value: &impl Serialize) -> Result<Bytes, FormatError> {
    Ok(Format::Postcard.write(value, Vec::new())?.into())
}

pub(crate) fn read<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, Unreadable> {
    Ok(Format::Postcard.take(&mut bytes)?)
}
