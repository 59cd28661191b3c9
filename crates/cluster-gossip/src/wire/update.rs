//! One update: a claim about a node and, for a suspicion, who accuses it and since when.
//!
//! In lists, an update has its length in front. Later versions may add fields after the facts, or inside them. Nodes
//! that do not understand them pass on what is inside the facts, but not what is after them.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_types::{Claim, Facts, Incarnation, Life, NodeId, State};
use serde::{Deserialize, Serialize};

use super::{WireError, body, in_one_piece, put, put_sized};
use crate::proof::Proof;

/// One member's accusation of another. Durations are relative to the moment of signing or of sending, so that no two
/// clocks are compared.
///
/// The accuser signs everything but the age. A node that passes a vote on adds the time for which it held it to the
/// age, but cannot add the time on the network, so each copy looks younger than the original. That is why the accuser
/// identifies the sign of life that it counts from, by its own clock: two copies that name the same sign are the same
/// vote, and only a later sign is news.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vote {
    /// The member that accuses.
    pub accuser: NodeId,
    /// The run of the accuser's process.
    pub life: Life,
    /// The accuser's last sign of life from the subject, in milliseconds on the accuser's own clock. It serves to tell
    /// votes apart and to order them, and is never compared with another clock.
    pub sign_ms: u64,
    /// How long ago that sign of life was when the vote was signed. In whole milliseconds.
    pub silence: Duration,
    /// How long ago the accuser had sent the first probe that stayed unanswered, when the vote was signed. In whole
    /// milliseconds.
    pub unanswered: Duration,
    /// How long ago the vote was signed, as far as the nodes that passed it on know.
    pub age: Duration,
    /// Whether the accuser has more to go by than silence: the kernel of the subject's machine says that the process
    /// has ended.
    pub ended: bool,
}

/// The unit of gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// What is said about the node.
    pub claim: Claim,
    /// For a suspicion: one accuser's vote. For a failure: the vote of a member that learnt of it from the kernel
    /// there.
    pub vote: Option<Vote>,
    /// The signature of its author: the accuser if there is a vote, otherwise the subject.
    pub proof: Option<Proof>,
}

impl Update {
    /// Creates an update without a signature.
    #[must_use]
    pub const fn unproven(claim: Claim) -> Self {
        Self { claim, vote: None, proof: None }
    }
}

#[derive(Serialize, Deserialize)]
struct WireUpdate<'a> {
    node: &'a str,
    life: u64,
    incarnation: u64,
    /// 0 alive, 1 suspect, 2 failed, 3 left, 4 away. An update with any other number is skipped.
    state: u8,
    meta_version: u32,
    addr: SocketAddr,
    #[serde(borrow)]
    vote: Option<WireVote<'a>>,
    facts: &'a [u8],
    /// Empty if there is none.
    #[serde(serialize_with = "in_one_piece")]
    proof: &'a [u8],
}

#[derive(Serialize, Deserialize)]
struct WireVote<'a> {
    accuser: &'a str,
    life: u64,
    sign_ms: u64,
    silence_ms: u32,
    unanswered_ms: u32,
    age_ms: u32,
    ended: bool,
}

fn millis(span: Duration) -> u32 {
    u32::try_from(span.as_millis()).unwrap_or(u32::MAX)
}

const STATES: [State; 5] = [State::Alive, State::Suspect, State::Failed, State::Left, State::Away];

fn number_of(state: State) -> u8 {
    STATES.iter().zip(0..).find(|(known, _)| **known == state).map_or(0, |(_, number)| number)
}

impl Update {
    /// Appends the update, with its length in front.
    pub(super) fn put(&self, bytes: &mut Vec<u8>) {
        let Self { claim, vote, proof } = self;
        let wire = WireUpdate {
            node: claim.node.as_str(),
            life: claim.life.get(),
            incarnation: claim.incarnation.get(),
            state: number_of(claim.state),
            meta_version: claim.meta_version,
            addr: claim.addr,
            vote: vote.as_ref().map(|vote| WireVote {
                accuser: vote.accuser.as_str(),
                life: vote.life.get(),
                sign_ms: vote.sign_ms,
                silence_ms: millis(vote.silence),
                unanswered_ms: millis(vote.unanswered),
                age_ms: millis(vote.age),
                ended: vote.ended,
            }),
            facts: &claim.facts.encode(),
            proof: proof.as_ref().map_or(&[], Proof::as_bytes),
        };
        put_sized(bytes, |bytes| put(bytes, &wire));
    }

    /// Decodes one update. `None` if it uses something that this version does not know.
    pub(super) fn decode(bytes: &[u8]) -> Result<Option<Self>, WireError> {
        let wire: WireUpdate<'_> = body(bytes)?;
        let claim = Claim {
            node: NodeId::new(wire.node)?,
            life: Life::from_raw(wire.life),
            incarnation: Incarnation::from_raw(wire.incarnation),
            state: State::Alive,
            meta_version: wire.meta_version,
            addr: wire.addr,
            facts: Facts::decode(wire.facts)?,
        };
        let vote = wire.vote.map(Vote::try_from).transpose()?;
        let state = STATES.get(usize::from(wire.state));
        let proof =
            (!wire.proof.is_empty()).then(|| Proof::from_bytes(wire.proof).ok_or(too_long(wire.proof))).transpose()?;
        Ok(state.map(|state| Self { claim: Claim { state: *state, ..claim }, vote, proof }))
    }
}

const fn too_long(proof: &[u8]) -> WireError {
    WireError::Range { field: "bytes of a proof", found: proof.len() as u64 }
}

impl TryFrom<WireVote<'_>> for Vote {
    type Error = WireError;

    fn try_from(wire: WireVote<'_>) -> Result<Self, WireError> {
        let span = |ms| Duration::from_millis(u64::from(ms));
        let (silence, unanswered) = (span(wire.silence_ms), span(wire.unanswered_ms));
        let (life, age, accuser) = (Life::from_raw(wire.life), span(wire.age_ms), NodeId::new(wire.accuser)?);
        Ok(Self { accuser, life, sign_ms: wire.sign_ms, silence, unanswered, age, ended: wire.ended })
    }
}
