//! The datagrams of leases and of admission, kinds 47 to 51. A body may have more fields at its end, which are skipped.

use std::time::Duration;

use cluster_failure::lease::{Ack, Ask, Claim, Era, Message, NAME_LEN_MAX, Roster, Stamp, Status, Vote};
use cluster_gossip::swim::Welcome;
use cluster_types::limits::DATAGRAM_LEN_MAX;
use cluster_types::{Envelope, Instant, Life};
use serde::{Deserialize, Serialize};

const STATUS: u16 = 47;
const ASK: u16 = 48;
const ACK: u16 = 49;
const COUNTED_IN: u16 = 50;
const WELCOME: u16 = 51;

/// Tokens and era numbers stay below this, so that they are exact in JSON and can always rise.
const NUMBER_MAX: u64 = 1 << 53;

const VOTES: [Vote; 4] = [Vote::Granted, Vote::Retry, Vote::Yield, Vote::Stale];
const WELCOMES: [Welcome; 3] = [Welcome::Counted, Welcome::Pending, Welcome::Refused];

/// One of these datagrams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Datagram {
    Lease(Message),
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

impl Datagram {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Lease(Message::Status(status)) => {
                let era = status.era.as_ref().map(|era| (era.number, names(&era.roster), nanos(era.longest)));
                let Status { is_pledged, is_quiet, term, floor, wants_reply, .. } = *status;
                let next = status.next.as_ref().map(names);
                envelope::<WireStatus<'_>>(STATUS, &(era, next, is_pledged, is_quiet, nanos(term), floor, wants_reply))
            }
            Self::Lease(Message::Ask(Ask { life, stamp: sent, era, term, leaves_out, claims, releases })) => {
                let (claims, releases) = (claims.iter().map(claim).collect(), releases.iter().map(claim).collect());
                envelope::<WireAsk<'_>>(ASK, &(*life, stamp(*sent), *era, nanos(*term), *leaves_out, claims, releases))
            }
            Self::Lease(Message::Ack(ack)) => {
                let votes = ack.votes.iter().map(|(of, vote)| (claim(of), code(&VOTES, vote))).collect();
                let released = ack.released.iter().map(claim).collect();
                let (sent, run, term) = (stamp(ack.stamp), stamp(ack.run), nanos(ack.term));
                let body = (ack.life, ack.asker, sent, run, term, ack.floor, ack.is_endorsed, votes, released);
                envelope::<WireAck<'_>>(ACK, &body)
            }
            Self::CountedIn => envelope(COUNTED_IN, &()),
            Self::Welcome(welcome, is_admitted) => envelope(WELCOME, &(code(&WELCOMES, welcome), is_admitted)),
        }
    }

    /// `None` for other kinds, and for what cannot be read.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (Envelope { kind, body }, _) = Envelope::parse(bytes, DATAGRAM_LEN_MAX).ok()?;
        match kind {
            STATUS => read_status(read(body)?).map(Message::Status).map(Self::Lease),
            ASK => read_ask(read(body)?).map(Message::Ask).map(Self::Lease),
            ACK => read_ack(read(body)?).map(Message::Ack).map(Self::Lease),
            COUNTED_IN => Some(Self::CountedIn),
            WELCOME => {
                let (code, is_admitted): (u8, bool) = read(body)?;
                Some(Self::Welcome(*WELCOMES.get(usize::from(code))?, is_admitted))
            }
            _ => None,
        }
    }
}

fn envelope<T: Serialize>(kind: u16, body: &T) -> Vec<u8> {
    Envelope { kind, body: &postcard::to_stdvec(body).expect("numbers and texts can be encoded") }.encode()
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
mod tests {
    use super::*;

    fn ask(token: u64) -> Datagram {
        Datagram::Lease(Message::Ask(Ask {
            life: Life::from_raw(9),
            stamp: read_stamp((300, 1)),
            era: 7,
            term: Duration::from_nanos(5),
            leaves_out: Some(0b100),
            claims: vec![Claim { name: "job".into(), token, is_held: true }],
            releases: Vec::new(),
        }))
    }

    /// The bytes follow from the table in `docs/wire.md`.
    #[test]
    fn a_question_has_these_bytes_and_later_fields_are_skipped() {
        let body = [9, 0xac, 0x02, 1, 7, 5, 1, 0b100, 1, 3, b'j', b'o', b'b', 2, 1, 0];
        assert_eq!(ask(2).encode(), [&[1, 48, 0, 16, 0, 0, 0][..], &body].concat());
        let longer = Envelope { kind: ASK, body: &[&body[..], &[1, 2, 3]].concat() }.encode();
        assert_eq!(Datagram::decode(&longer), Some(ask(2)));
        for len in 0..body.len() {
            assert_eq!(Datagram::decode(&Envelope { kind: ASK, body: &body[..len] }.encode()), None, "{len}");
        }
        assert_eq!(Datagram::decode(&ask(u64::MAX).encode()), None, "no token could follow it");
    }

    #[test]
    fn the_largest_rosters_fit_into_a_datagram() {
        let roster = Roster::new((0..15).map(|n| format!("{n:032}"))).unwrap();
        let (number, term) = (NUMBER_MAX - 1, Duration::from_nanos(u64::MAX));
        let (era, next) = (Some(Era { number, roster: roster.clone(), longest: term }), Some(roster));
        let status = Status { era, next, is_pledged: true, is_quiet: false, term, floor: number, wants_reply: true };
        let status = Datagram::Lease(Message::Status(status));
        assert!(status.encode().len() <= DATAGRAM_LEN_MAX);
        assert_eq!(Datagram::decode(&status.encode()), Some(status));
    }
}
