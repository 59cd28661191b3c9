//! The wire format of the messages between the members of a group: one byte for the kind, then postcard.
//!
//! | request | then | its reply |
//! |---|---|---|
//! | 0: append | vote, previous log id, commit, then each entry | [`Appended`] |
//! | 1: vote | [`VoteRequest`] | `VoteResponse` |
//! | 2: append | as 0, with each entry in MessagePack | as for 0 |
//! | 3: an append behind others that are in flight | a request of kind 0 or 2 | as for 0 |
//! | 4: pre-vote | as 1 | as for 1 |
//! | 5: would you lead? | nothing | yes or no |
//! | 6: lead now | [`TransferLeaderRequest`] | `TransferLeaderResponse` |
//!
//! Each reply is inside a [`Reply`]. A request for a vote ends with the vote of the leader that has asked for this
//! election, if one has.
//!
//! Streams also begin with one byte: 0 is followed by a snapshot (see [`transfer`](crate::transfer)), 1 by a request
//! that is too long for a message, 2 by a snapshot that is announced in MessagePack. A stream that cannot be read is
//! ended with the code `PROTOCOL`.
//!
//! Entries and announcements in postcard have a checksum. That of an append travels in its request's head, like that of
//! a typed request. A stream begins with the byte 3 and the checksum (u64, little-endian), and goes on with its usual
//! first byte. If it cannot be read, it is ended with `MISMATCH`. So `PROTOCOL` means that the member runs 0.9.0, and the
//! stream is repeated without its checksum.
//!
//! A member of 0.9.0 may run one of two older versions of openraft. On 0.9, it refuses kinds 3 to 6 as unknown, and its
//! request for a vote ends after the log id. On the alpha of 0.10, that request says only whether a leader has asked.
#![deny(clippy::cast_possible_truncation)]

#[cfg(test)]
mod tests;

use bytes::Bytes;
use cluster_manager::pool::internal::encoding::Checksum;
use openraft::alias::{LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest};
use openraft::vote::{RaftLeaderId, RaftVote};
use openraft::{LogIdOptionExt, RaftTypeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::RaftId;
use crate::encoding::{Format, FormatError, joined};
use crate::failed::{Failed, Unreadable};
use crate::fatal::Fatal;
use crate::mandate::Mandate;

const APPEND: u8 = 0;
pub(crate) const VOTE: u8 = 1;
const APPEND_MESSAGE_PACK: u8 = 2;
pub(crate) const BEHIND: u8 = 3;
pub(crate) const PRE_VOTE: u8 = 4;
pub(crate) const WOULD_LEAD: u8 = 5;
pub(crate) const LEAD: u8 = 6;

/// The first byte of a stream with a snapshot.
pub(crate) const SNAPSHOT: u8 = 0;
/// The first byte of a stream with a request.
pub(crate) const REQUEST: u8 = 1;
/// The first byte of a stream with a snapshot that is announced in MessagePack.
pub(crate) const SNAPSHOT_MESSAGE_PACK: u8 = 2;
/// The first byte of a stream that begins with a checksum.
pub(crate) const CHECKED: u8 = 3;

/// An append takes no more entries after this many bytes. The rest goes with the next one: on a slow link, one large
/// append would take longer than the group waits for a sign of its leader.
const APPEND_BYTES: usize = 1024 * 1024;

/// A node whose Raft has stopped refuses the request. Only a member of 0.9.0 on openraft 0.9 sends the error instead.
type Reply<T> = Result<T, Unanswered>;

#[derive(Serialize, Deserialize)]
enum Unanswered {
    /// Never sent. It gives the next variant its number.
    Unused,
    Fatal(Fatal),
}

/// The reply to an append.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum Appended<C: RaftTypeConfig> {
    Success,
    PartialSuccess(Option<LogIdOf<C>>),
    Conflict,
    HigherVote(VoteOf<C>),
}

/// A follower takes all of an append or nothing, and the sender knows which log ids it has sent.
impl<C: RaftTypeConfig> From<AppendResult<C>> for Appended<C> {
    fn from(outcome: AppendResult<C>) -> Self {
        match outcome {
            Ok(_last) => Self::Success,
            // Without the hint, the leader bisects the log.
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

pub(crate) enum Asked<C: RaftTypeConfig> {
    Append { request: AppendEntriesRequest<C>, behind: bool },
    Vote(VoteRequest<C>, Option<Mandate<C>>),
    PreVote(VoteRequest<C>),
    WouldLead,
    Lead(TransferLeaderRequest<C>),
}

impl<C: RaftTypeConfig<NodeId = RaftId>> Asked<C> {
    pub(crate) fn read(bytes: &[u8], checksum: Option<Checksum>) -> Result<Self, Unreadable> {
        Ok(match bytes {
            [] => return Err(Unreadable::Empty),
            [BEHIND, kind @ (APPEND | APPEND_MESSAGE_PACK), body @ ..] => Self::append(*kind, body, checksum, true)?,
            [BEHIND, ..] => return Err(FormatError::Misread.into()),
            [kind @ (APPEND | APPEND_MESSAGE_PACK), body @ ..] => Self::append(*kind, body, checksum, false)?,
            [VOTE, body @ ..] => Self::vote(body)?,
            [PRE_VOTE, body @ ..] => Self::PreVote(take_vote(&mut &*body)?),
            [WOULD_LEAD, ..] => Self::WouldLead,
            [LEAD, body @ ..] => Self::Lead(read(body)?),
            [unknown, ..] => return Err(Unreadable::UnknownKind(*unknown)),
        })
    }

    fn append(kind: u8, mut bytes: &[u8], checksum: Option<Checksum>, behind: bool) -> Result<Self, FormatError> {
        let format = if kind == APPEND { Format::Postcard } else { Format::MessagePack };
        let (vote, prev_log_id, leader_commit): (_, Option<LogIdOf<C>>, _) = Format::Postcard.take(&mut bytes)?;
        let entries: Vec<C::Entry> = format.read_checked(bytes, checksum)?;
        // Without a checksum, postcard reads on in the middle of an entry if the sender's type has other fields.
        if (0..).zip(&entries).any(|(at, entry)| entry.index().checked_sub(prev_log_id.next_index()) != Some(at)) {
            return Err(FormatError::Misread);
        }
        Ok(Self::Append { request: AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, behind })
    }

    fn vote(mut bytes: &[u8]) -> Result<Self, Unreadable> {
        let request = take_vote(&mut bytes)?;
        let mandate = match bytes {
            [1] => Some(Mandate::Unnamed),
            [1, leader @ ..] => Some(Mandate::From(read(leader)?)),
            _ => None,
        };
        Ok(Self::Vote(request, mandate))
    }

    /// The member that leads, or wants to lead, if the request names one.
    pub(crate) fn speaker(&self) -> Option<RaftId> {
        Some(chosen::<C>(match self {
            Self::Append { request, .. } => &request.vote,
            Self::Vote(request, _) | Self::PreVote(request) => &request.vote,
            Self::Lead(request) => request.from_leader(),
            Self::WouldLead => return None,
        }))
    }
}

fn take_vote<C: RaftTypeConfig>(bytes: &mut &[u8]) -> Result<VoteRequest<C>, FormatError> {
    let (vote, last_log_id) = Format::Postcard.take(bytes)?;
    Ok(VoteRequest::new(vote, last_log_id))
}

pub(crate) fn chosen<C: RaftTypeConfig<NodeId = RaftId>>(vote: &VoteOf<C>) -> RaftId {
    *vote.leader_id().node_id()
}

/// Encodes as many entries as fit, but at least one if there are any. Returns how many there are, and their
/// checksum.
pub(crate) fn append<C: RaftTypeConfig>(
    request: &AppendEntriesRequest<C>,
    format: Format,
    behind: bool,
) -> Result<(Bytes, usize, Option<Checksum>), FormatError> {
    let kind = if format == Format::Postcard { APPEND } else { APPEND_MESSAGE_PACK };
    let kinds = if behind { vec![BEHIND, kind] } else { vec![kind] };
    let mut bytes = Format::Postcard.write(&(&request.vote, &request.prev_log_id, &request.leader_commit), kinds)?;
    let (mut taken, mut sum) = (0, None);
    for entry in &request.entries {
        let before = bytes.len();
        let checksum;
        (bytes, checksum) = format.write_checked(entry, bytes)?;
        if taken > 0 && bytes.len() > APPEND_BYTES {
            bytes.truncate(before);
            break;
        }
        taken += 1;
        sum = joined(sum, checksum);
    }
    Ok((bytes.into(), taken, sum))
}

pub(crate) fn write_reply(reply: Result<impl Serialize, impl ToString>) -> Result<Bytes, Failed> {
    let reply = reply.map_err(|error| Failed::Stopped(error.to_string()))?;
    Ok(write(&Reply::Ok(reply))?)
}

pub(crate) fn read_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failed> {
    read::<Reply<T>>(bytes)?.map_err(|unanswered| match unanswered {
        Unanswered::Unused => Unreadable::from(FormatError::Misread).into(),
        Unanswered::Fatal(fatal) => Failed::Stopped(fatal.to_string()),
    })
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
