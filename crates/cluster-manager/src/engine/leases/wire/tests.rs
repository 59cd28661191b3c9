//! The bytes of these datagrams as 0.9.0 sends them, and their limits.

use cluster_lease::Part;

use super::*;

const TERM: Duration = Duration::from_nanos(5);

fn era() -> Era {
    Era { number: 7, roster: "a,b".parse().unwrap(), longest: TERM }
}

fn job(token: u64, is_held: bool) -> Claim {
    Claim { name: "job".into(), token, is_held }
}

fn status(era: Option<Era>, next: Option<&str>, [cannot_write, is_starting]: [bool; 2]) -> Datagram {
    let next = next.map(|voters| voters.parse().unwrap());
    let status = Status { era, next, is_pledged: true, is_quiet: false, term: TERM, floor: 300, wants_reply: true };
    let mut presence = Presence::default();
    presence.nonce = 9;
    presence.has_quorum = true;
    presence.cannot_write = cannot_write;
    presence.is_starting = is_starting;
    Datagram::Lease(Packet::Status(status, presence))
}

fn ticket(number: u64, voter: Option<u64>, fast_failover: bool) -> Ticket {
    let mut ticket = Ticket::default();
    ticket.number = number;
    ticket.wants_holder = number > 0;
    ticket.voter = voter.map(Life::from_raw);
    ticket.fast_failover = fast_failover;
    ticket
}

fn ask(claims: Vec<Claim>, releases: Vec<Claim>, tickets: Vec<Ticket>) -> Datagram {
    let stamp = read_stamp((300, 1));
    let ask = Ask { life: Life::from_raw(9), stamp, era: 7, term: TERM, leaves_out: Some(0b100), claims, releases };
    Datagram::Lease(Packet::Ask(ask, tickets))
}

fn ack(vote: Option<Vote>) -> Datagram {
    let ack = Ack {
        life: Life::from_raw(8),
        asker: Life::from_raw(9),
        stamp: read_stamp((300, 1)),
        run: read_stamp((3, 0)),
        term: TERM,
        floor: 6,
        is_endorsed: true,
        votes: vote.into_iter().map(|vote| (job(2, true), vote)).collect(),
        released: vec![job(1, false)],
    };
    let mut remark = Remark::default();
    remark.previous = 4;
    remark.holder = "b".parse().ok();
    remark.is_queued = true;
    Datagram::Lease(Packet::Ack(ack, vec![remark; usize::from(vote.is_some())]))
}

/// The kind and the body of each. The bytes follow from `docs/dev/wire.md`: 300 is the varint `ac 02`.
fn recorded() -> Vec<(Datagram, u16, Vec<u8>)> {
    let asked = |rest: &[u8]| [b"\x09\xac\x02\x01\x07\x05\x01\x04", rest].concat();
    let answered = |votes: &[u8], remarks: &[u8]| {
        [b"\x08\x09\xac\x02\x01\x03\x00\x05\x06\x01", votes, b"\x01\x03job\x01\x00", remarks].concat()
    };
    let voted = |code: u8| answered(&[b"\x01\x03job\x02\x01".as_slice(), &[code]].concat(), b"\x01\x04\x01\x01b\x01");
    vec![
        (
            status(Some(era()), Some("a"), [false; 2]),
            47,
            b"\x01\x07\x02\x01a\x01b\x05\x01\x01\x01a\x01\x00\x05\xac\x02\x01\x09\x01".to_vec(),
        ),
        (status(None, None, [true, false]), 47, b"\x00\x00\x01\x00\x05\xac\x02\x01\x09\x01\x01\x00".to_vec()),
        (status(None, None, [false, true]), 47, b"\x00\x00\x01\x00\x05\xac\x02\x01\x09\x01\x00\x01".to_vec()),
        // A renewal has no ticket, and so names no voter.
        (ask(vec![], vec![], vec![]), 48, asked(b"\x00\x00\x00")),
        // Nor does a release for a voter that has granted nothing yet.
        (
            ask(vec![], vec![job(1, false)], vec![ticket(0, None, false)]),
            48,
            asked(b"\x00\x01\x03job\x01\x00\x01\x00\x00"),
        ),
        (
            ask(vec![job(2, true)], vec![job(1, false)], vec![ticket(0, Some(8), false), ticket(5, Some(8), true)]),
            48,
            asked(b"\x01\x03job\x02\x01\x01\x03job\x01\x00\x02\x00\x00\x05\x01\x08\x02\x00\x01"),
        ),
        (ack(None), 49, answered(b"\x00", b"\x00")),
        (ack(Some(Vote::Granted)), 49, voted(0)),
        (ack(Some(Vote::Retry)), 49, voted(1)),
        (ack(Some(Vote::Yield)), 49, voted(2)),
        (ack(Some(Vote::Stale)), 49, voted(3)),
        (Datagram::CountedIn, 50, vec![]),
        (Datagram::Welcome(Welcome::Counted, true), 51, vec![0, 1]),
        (Datagram::Welcome(Welcome::Pending, false), 51, vec![1, 0]),
        (Datagram::Welcome(Welcome::Refused, false), 51, vec![2, 0]),
        (Datagram::Lease(Packet::Free(vec!["x".into()])), 53, b"\x01\x01x".to_vec()),
    ]
}

fn decode(kind: u16, body: &[u8]) -> Option<Datagram> {
    Datagram::decode(&Envelope { kind, body }.encode())
}

#[test]
fn datagrams_have_the_bytes_of_0_9_0() {
    for (datagram, kind, body) in recorded() {
        assert_eq!(datagram.encode(), Envelope { kind, body: &body }.encode(), "{datagram:?}");
        assert_eq!(decode(kind, &body), Some(datagram));
    }
}

/// Another program has computed the id.
#[test]
fn eras_and_shards_are_named_as_by_0_9_0() {
    assert_eq!(era().id(), 0x6621_91e8_254e_f3a6);
    assert_eq!(&*Part { group: "g", layout: 257, index: 3 }.name(), "\u{1f}g\u{1f}257\u{1f}3");
}

#[test]
fn later_fields_are_skipped() {
    for (datagram, kind, body) in recorded() {
        assert_eq!(decode(kind, &[body, vec![7, 2, 3]].concat()), Some(datagram));
    }
}

#[test]
fn a_datagram_that_is_cut_short_is_refused() {
    // These have none of the fields that may be left out.
    for datagram in [status(Some(era()), None, [false; 2]), ask(vec![], vec![], vec![]), ack(Some(Vote::Granted))] {
        let bytes = datagram.encode();
        let (Envelope { kind, body }, _) = Envelope::parse(&bytes, DATAGRAM_LEN_MAX).unwrap();
        for len in 0..body.len() {
            assert_eq!(decode(kind, &body[..len]), None, "{len} bytes of {datagram:?}");
        }
    }
}

#[test]
fn a_claim_without_its_ticket_or_a_vote_without_its_remark_is_refused() {
    let question = ask(vec![job(2, true)], vec![job(1, false)], vec![Ticket::default()]);
    assert_eq!(Datagram::decode(&question.encode()), None);
    let Datagram::Lease(Packet::Ack(answer, _)) = ack(Some(Vote::Granted)) else { panic!("an answer") };
    assert_eq!(Datagram::decode(&Datagram::Lease(Packet::Ack(answer, vec![])).encode()), None);
}

#[test]
fn a_token_that_no_other_could_follow_is_refused() {
    let question = |token| ask(vec![job(token, true)], vec![], vec![Ticket::default()]).encode();
    assert!(Datagram::decode(&question(NUMBER_MAX - 1)).is_some());
    assert_eq!(Datagram::decode(&question(u64::MAX)), None);
}

#[test]
fn the_largest_rosters_fit_into_a_datagram() {
    let roster = Roster::new((0..15).map(|n| format!("{n:032}"))).unwrap();
    let (number, term) = (NUMBER_MAX - 1, Duration::from_nanos(u64::MAX));
    let (era, next) = (Some(Era { number, roster: roster.clone(), longest: term }), Some(roster));
    let status = Status { era, next, is_pledged: true, is_quiet: false, term, floor: number, wants_reply: true };
    let status = Datagram::Lease(Packet::Status(status, read_presence((u64::MAX, true), &[0, 1])));
    assert!(status.encode().len() <= DATAGRAM_LEN_MAX);
    assert_eq!(Datagram::decode(&status.encode()), Some(status));
}

#[test]
fn damaged_datagrams_are_read_or_refused() {
    outside_tools::check_parser("leases", check_lease_datagram);
}
