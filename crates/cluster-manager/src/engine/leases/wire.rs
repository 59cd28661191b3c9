//! The datagrams of leases and of admission, kinds 47 to 51 and 53. A body may have more fields at its end, which are skipped.
#![deny(clippy::cast_possible_truncation)]

use std::time::Duration;

use cluster_gossip::Welcome;
use cluster_lease::{
    Ack, Ask, Claim, Era, NAME_LEN_MAX, Packet, Presence, Remark, Roster, Stamp, Status, Ticket, Vote,
};
use cluster_types::limits::DATAGRAM_LEN_MAX;
use cluster_types::{Envelope, Instant, Life, NodeId};
use serde::{Deserialize, Serialize};

const STATUS: u16 = 47;
const ASK: u16 = 48;
const ACK: u16 = 49;
const COUNTED_IN: u16 = 50;
const WELCOME: u16 = 51;
const FREE: u16 = 53;

/// Tokens and era numbers stay below this, so that they are exact in JSON and can always rise.
const NUMBER_MAX: u64 = 1 << 53;

const VOTES: [Vote; 4] = [Vote::Granted, Vote::Retry, Vote::Yield, Vote::Stale];
const WELCOMES: [Welcome; 3] = [Welcome::Counted, Welcome::Pending, Welcome::Refused];

/// One of these datagrams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Datagram {
    Lease(Packet),
    /// Does the receiver count the sender towards its majority?
    CountedIn,
    /// The answer, and whether the sender is admitted itself.
    Welcome(Welcome, bool),
}

type Names<'a> = Vec<&'a str>;
type WireStamp = (u64, u32);
type WireClaim<'a> = (&'a str, u64, bool);
type WireStatus<'a> = (Option<(u64, Names<'a>, u64)>, Option<Names<'a>>, bool, bool, u64, u64, bool);
type WireAsk<'a> = (Life, WireStamp, u64, u64, Option<u16>, Vec<WireClaim<'a>>, Vec<WireClaim<'a>>);
type WireAck<'a> = (Life, Life, WireStamp, WireStamp, u64, u64, bool, Vec<(WireClaim<'a>, u8)>, Vec<WireClaim<'a>>);
type WireRemark<'a> = (u64, Option<&'a str>, bool);

impl Datagram {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Lease(Packet::Status(status, presence)) => {
                let era = status.era.as_ref().map(|era| (era.number, names(&era.roster), nanos(era.longest)));
                let Status { is_pledged, is_quiet, term, floor, wants_reply, .. } = *status;
                let next = status.next.as_ref().map(names);
                let body: WireStatus<'_> = (era, next, is_pledged, is_quiet, nanos(term), floor, wants_reply);
                let flags = [presence.cannot_write, presence.is_starting];
                extended(STATUS, &(body, presence.nonce, presence.has_quorum), flags.contains(&true).then_some(flags))
            }
            Self::Lease(Packet::Ask(Ask { life, stamp: sent, era, term, leaves_out, claims, releases }, tickets)) => {
                let (claims, releases) = (claims.iter().map(claim).collect(), releases.iter().map(claim).collect());
                let body: WireAsk<'_> = (*life, stamp(*sent), *era, nanos(*term), *leaves_out, claims, releases);
                let numbers = Vec::from_iter(tickets.iter().map(|ticket| (ticket.number, ticket.wants_holder)));
                let voter = tickets.first().and_then(|ticket| ticket.voter);
                let choices = Vec::from_iter(tickets.iter().map(|ticket| ticket.fast_failover));
                extended(ASK, &(body, numbers), voter.map(|voter| (voter, choices)))
            }
            Self::Lease(Packet::Ack(ack, remarks)) => {
                let votes = ack.votes.iter().map(|(of, vote)| (claim(of), code(&VOTES, vote))).collect();
                let released = ack.released.iter().map(claim).collect();
                let (sent, run, term) = (stamp(ack.stamp), stamp(ack.run), nanos(ack.term));
                let body: WireAck<'_> =
                    (ack.life, ack.asker, sent, run, term, ack.floor, ack.is_endorsed, votes, released);
                let remarks: Vec<_> = remarks.iter().map(remark).collect();
                envelope(ACK, &(body, remarks))
            }
            Self::Lease(Packet::Free(names)) => envelope(FREE, &Vec::from_iter(names.iter().map(|name| &**name))),
            Self::Lease(other) => unreachable!("the lease of this version sends no {other:?}"),
            Self::CountedIn => envelope(COUNTED_IN, &()),
            Self::Welcome(welcome, is_admitted) => envelope(WELCOME, &(code(&WELCOMES, welcome), is_admitted)),
        }
    }

    /// `None` for other kinds, and for what cannot be read.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (Envelope { kind, body }, _) = Envelope::parse(bytes, DATAGRAM_LEN_MAX).ok()?;
        match kind {
            STATUS => {
                let ((status, presence), rest) = postcard::take_from_bytes(body).ok()?;
                Some(Self::Lease(Packet::Status(read_status(status)?, read_presence(presence, rest))))
            }
            ASK => {
                let (ask, rest) = postcard::take_from_bytes(body).ok()?;
                let ask = read_ask(ask)?;
                let tickets = read_tickets(rest)?;
                (tickets.len() == ask.releases.len() + ask.claims.len())
                    .then_some(Self::Lease(Packet::Ask(ask, tickets)))
            }
            ACK => {
                let (ack, rest) = postcard::take_from_bytes(body).ok()?;
                let ack = read_ack(ack)?;
                let remarks = read_list(rest, read_remark)?;
                (remarks.len() == ack.votes.len()).then_some(Self::Lease(Packet::Ack(ack, remarks)))
            }
            FREE => {
                let names = read_list(body, |name: &str| (name.len() <= NAME_LEN_MAX).then(|| name.into()))?;
                Some(Self::Lease(Packet::Free(names)))
            }
            COUNTED_IN => Some(Self::CountedIn),
            WELCOME => {
                let (code, is_admitted): (u8, bool) = read(body)?;
                Some(Self::Welcome(*WELCOMES.get(usize::from(code))?, is_admitted))
            }
            _ => None,
        }
    }
}

/// The check of the fuzzer and of its test. Returns whether the bytes are accepted.
#[must_use]
pub fn check_lease_datagram(bytes: &[u8]) -> bool {
    let Some(written) = Datagram::decode(bytes).map(|datagram| datagram.encode()) else { return false };
    // Fields that the input has left out may take it beyond the limit.
    if written.len() <= DATAGRAM_LEN_MAX {
        assert_eq!(Datagram::decode(&written).map(|again| again.encode()), Some(written));
    }
    true
}

fn envelope<T: Serialize>(kind: u16, body: &T) -> Vec<u8> {
    Envelope { kind, body: &postcard::to_vec(body).expect("numbers and texts can be encoded") }.encode()
}

/// With fields at the end that may be left out.
fn extended(kind: u16, body: &impl Serialize, added: Option<impl Serialize>) -> Vec<u8> {
    added.map_or_else(|| envelope(kind, body), |added| envelope(kind, &(body, added)))
}

fn remark(remark: &Remark) -> WireRemark<'_> {
    (remark.previous, remark.holder.as_ref().map(NodeId::as_str), remark.is_queued)
}

fn code<T: PartialEq>(all: &[T], one: &T) -> u8 {
    (0..).zip(all).find(|(_, each)| *each == one).map_or(u8::MAX, |(code, _)| code)
}

fn names(roster: &Roster) -> Names<'_> {
    roster.voters().iter().map(|voter| voter.as_str()).collect()
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

fn stamp(stamp: Stamp) -> WireStamp {
    (nanos(stamp.at.since_origin()), stamp.count)
}

fn claim(claim: &Claim) -> WireClaim<'_> {
    (&claim.name, claim.token, claim.is_held)
}

fn read<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(body).ok().map(|(value, _later_fields)| value)
}

fn read_list<'a, W: Deserialize<'a>, T>(body: &'a [u8], item: impl Fn(W) -> Option<T>) -> Option<Vec<T>> {
    read::<Vec<W>>(body)?.into_iter().map(item).collect()
}

fn read_presence((nonce, has_quorum): (u64, bool), rest: &[u8]) -> Presence {
    let mut presence = Presence::default();
    presence.nonce = nonce;
    presence.has_quorum = has_quorum;
    [presence.cannot_write, presence.is_starting] = read(rest).unwrap_or_default();
    presence
}

fn read_tickets(body: &[u8]) -> Option<Vec<Ticket>> {
    let (numbers, rest): (Vec<(u64, bool)>, _) = postcard::take_from_bytes(body).ok()?;
    let mut tickets: Vec<Ticket> = numbers.into_iter().map(read_ticket).collect::<Option<_>>()?;
    if let Some((voter, choices)) = read::<(Life, Vec<bool>)>(rest) {
        for (ticket, fast_failover) in tickets.iter_mut().zip(choices) {
            ticket.voter = Some(voter);
            ticket.fast_failover = fast_failover;
        }
    }
    Some(tickets)
}

fn read_ticket((number, wants_holder): (u64, bool)) -> Option<Ticket> {
    let mut ticket = Ticket::default();
    ticket.number = read_number(number)?;
    ticket.wants_holder = wants_holder;
    Some(ticket)
}

fn read_remark((previous, holder, is_queued): WireRemark<'_>) -> Option<Remark> {
    let mut remark = Remark::default();
    remark.previous = read_number(previous)?;
    remark.holder = holder.map(NodeId::new).transpose().ok()?;
    remark.is_queued = is_queued;
    Some(remark)
}

fn read_number(number: u64) -> Option<u64> {
    (number < NUMBER_MAX).then_some(number)
}

fn read_stamp((at, count): WireStamp) -> Stamp {
    Stamp { at: Instant::after_origin(Duration::from_nanos(at)), count }
}

fn read_claim((name, token, is_held): WireClaim<'_>) -> Option<Claim> {
    Some(Claim { name: (name.len() <= NAME_LEN_MAX).then(|| name.into())?, token: read_number(token)?, is_held })
}

fn read_claims(claims: Vec<WireClaim<'_>>) -> Option<Vec<Claim>> {
    claims.into_iter().map(read_claim).collect()
}

fn read_status((era, next, is_pledged, is_quiet, term, floor, wants_reply): WireStatus<'_>) -> Option<Status> {
    let era = match era {
        Some((number, voters, longest)) => {
            let longest = (longest > 0).then(|| Duration::from_nanos(longest))?;
            Some(Era { number: read_number(number)?, roster: Roster::new(voters).ok()?, longest })
        }
        None => None,
    };
    let (next, term) = (next.map(Roster::new).transpose().ok()?, Duration::from_nanos(term));
    Some(Status { era, next, is_pledged, is_quiet, term, floor: read_number(floor)?, wants_reply })
}

fn read_ask((life, stamp, era, term, leaves_out, claims, releases): WireAsk<'_>) -> Option<Ask> {
    let (claims, releases) = (read_claims(claims)?, read_claims(releases)?);
    Some(Ask { life, stamp: read_stamp(stamp), era, term: Duration::from_nanos(term), leaves_out, claims, releases })
}

fn read_ack((life, asker, stamp, run, term, floor, is_endorsed, votes, released): WireAck<'_>) -> Option<Ack> {
    let vote = |(claim, code)| Some((read_claim(claim)?, *VOTES.get(usize::from(code))?));
    let (votes, released) = (votes.into_iter().map(vote).collect::<Option<_>>()?, read_claims(released)?);
    let (stamp, run, term) = (read_stamp(stamp), read_stamp(run), Duration::from_nanos(term));
    Some(Ack { life, asker, stamp, run, term, floor: read_number(floor)?, is_endorsed, votes, released })
}

#[cfg(test)]
mod tests;
