//! The messages of openraft 0.10. Appends, votes, their replies and snapshots have [the bytes of 0.9](crate::wire). A
//! vote ends with one more byte, which 0.9 ignores: whether the leader has asked for this election. If so, stable
//! openraft adds that leader's vote, which the alpha in 0.4.0 ignores in turn.
//!
//! | request | then | its reply |
//! |---|---|---|
//! | 3: an append behind others that are in flight | a request of kind 0 or 2 | as for 0 |
//! | 4: pre-vote | as 1 | as for 1 |
//! | 5: would you lead? | nothing | yes or no |
//! | 6: lead now | [`TransferLeaderRequest`] | `TransferLeaderResponse` |
//!
//! Each reply is inside `Ok`. A node on 0.9 refuses these kinds as unknown.
#![deny(clippy::cast_possible_truncation)]

use bytes::Bytes;
use openraft_0_10::alias::{LogIdOf, VoteOf};
use openraft_0_10::entry::RaftEntry;
use openraft_0_10::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft_0_10::vote::{RaftLeaderId, RaftVote};
use openraft_0_10::{LogIdOptionExt, RaftTypeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::mandate::Mandate;
use crate::RaftId;
use crate::encoding::{Format, FormatError};
use crate::failed::Failed;
use crate::wire::{self, APPEND, APPEND_MESSAGE_PACK, Unreadable, VOTE};

pub(super) const BEHIND: u8 = 3;
pub(super) const PRE_VOTE: u8 = 4;
pub(super) const WOULD_LEAD: u8 = 5;
pub(super) const LEAD: u8 = 6;

/// A reply. Only a node on 0.9 sends the error; one on 0.10 refuses the request.
type Reply<T> = Result<T, openraft::error::RaftError<RaftId>>;

/// The reply to an append.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) enum Appended<C: RaftTypeConfig> {
    Success,
    PartialSuccess(Option<LogIdOf<C>>),
    Conflict,
    HigherVote(VoteOf<C>),
}

pub(super) enum Asked<C: RaftTypeConfig> {
    Append { request: AppendEntriesRequest<C>, behind: bool },
    Vote(VoteRequest<C>, Option<Mandate<C>>),
    PreVote(VoteRequest<C>),
    WouldLead,
    Lead(TransferLeaderRequest<C>),
}

impl<C: RaftTypeConfig<NodeId = RaftId>> Asked<C> {
    pub(super) fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        Ok(match bytes {
            [] => return Err(Unreadable::Empty),
            [BEHIND, kind @ (APPEND | APPEND_MESSAGE_PACK), body @ ..] => Self::append(*kind, body, true)?,
            [BEHIND, ..] => return Err(FormatError::Misread.into()),
            [kind @ (APPEND | APPEND_MESSAGE_PACK), body @ ..] => Self::append(*kind, body, false)?,
            [VOTE, body @ ..] => Self::vote(body)?,
            [PRE_VOTE, body @ ..] => Self::PreVote(take_vote(&mut &*body)?),
            [WOULD_LEAD, ..] => Self::WouldLead,
            [LEAD, body @ ..] => Self::Lead(wire::read(body)?),
            [unknown, ..] => return Err(Unreadable::UnknownKind(*unknown)),
        })
    }

    fn append(kind: u8, mut bytes: &[u8], behind: bool) -> Result<Self, FormatError> {
        let format = if kind == APPEND { Format::Postcard } else { Format::MessagePack };
        let (vote, prev_log_id, leader_commit): (_, Option<LogIdOf<C>>, _) = Format::Postcard.take(&mut bytes)?;
        let entries = wire::read_entries(bytes, format, prev_log_id.next_index(), C::Entry::index)?;
        Ok(Self::Append { request: AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, behind })
    }

    fn vote(mut bytes: &[u8]) -> Result<Self, Unreadable> {
        let request = take_vote(&mut bytes)?;
        let mandate = match bytes {
            [1] => Some(Mandate::Unnamed),
            [1, leader @ ..] => Some(Mandate::From(wire::read(leader)?)),
            _ => None,
        };
        Ok(Self::Vote(request, mandate))
    }

    /// The member that leads, or wants to lead, if the request names one.
    pub(super) fn speaker(&self) -> Option<RaftId> {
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

pub(super) fn chosen<C: RaftTypeConfig<NodeId = RaftId>>(vote: &VoteOf<C>) -> RaftId {
    *vote.leader_id().node_id()
}

/// Encodes as many entries as fit, but at least one if there are any. Returns how many there are.
pub(super) fn append<C: RaftTypeConfig>(
    request: &AppendEntriesRequest<C>,
    format: Format,
    behind: bool,
) -> Result<(Bytes, usize), FormatError> {
    let head = (&request.vote, &request.prev_log_id, &request.leader_commit);
    wire::write_append(if behind { vec![BEHIND] } else { Vec::new() }, &head, &request.entries, format)
}

/// The part of [`crate::fuzzing::request`] for this release.
pub(crate) fn check_request(bytes: &[u8]) -> bool {
    super::openraft::declare_raft_types!(C: D = String, R = (), NodeId = RaftId, Node = (), AsyncRuntime = super::Runtime);
    let Ok(asked) = Asked::<C>::read(bytes) else { return false };
    if let Asked::Append { request, behind } = asked {
        let (written, _) = append(&request, Format::Postcard, behind).expect("it was read");
        assert!(
            matches!(Asked::<C>::read(&written), Ok(Asked::Append { request: again, .. }) if again.vote == request.vote)
        );
    }
    true
}

pub(super) fn write_reply(reply: Result<impl Serialize, impl ToString>) -> Result<Bytes, Failed> {
    let reply = reply.map_err(|error| Failed::Stopped(error.to_string()))?;
    Ok(wire::write(&Reply::Ok(reply))?)
}

pub(super) fn read_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failed> {
    wire::read::<Reply<T>>(bytes)?.map_err(|error| Failed::Stopped(error.to_string()))
}
