//! The bytes of membership as 0.9.0 sends them: this version must read them, and write the same.

use std::time::Duration;

use cluster_gossip::internal::seal::{statement_of, statement_of_broadcast, statement_of_vote};
use cluster_gossip::internal::wire::{Answer, Datagram, DatagramKind, DatagramWriter, Entry, Read, Request, Update};
use cluster_gossip::internal::{Broadcast, BroadcastId};
use cluster_gossip::{CertificateTag, Proof, Vote};
use cluster_types::{Claim, Facts, Features, Incarnation, Life, Metadata, State};

use crate::hand::{ms, node};

fn recorded(what: &str) -> Vec<u8> {
    let mut lines = include_str!("recorded.txt").lines().filter_map(|line| line.split_once(':'));
    let (_, bytes) = lines.find(|(name, _)| *name == what).unwrap_or_else(|| panic!("{what} is not recorded"));
    bytes.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).expect("two hexadecimal digits")).collect()
}

fn claim(name: &str, state: State) -> Claim {
    Claim {
        node: node(name),
        life: Life::from_raw(0x1122_3344_5566),
        incarnation: Incarnation::from_unix_ms(1_795_000_000_000),
        state,
        meta_version: 3,
        addr: "10.1.2.3:7000".parse().expect("an address"),
        facts: Facts::NONE,
    }
}

fn away() -> Claim {
    let facts = Facts::of(Features::from_bits(0b1111, 0)).with_second_address("10.0.0.1:7000".parse().ok());
    Claim { facts: facts.back_within(Duration::from_secs(60)), ..claim("c", State::Away) }
}

fn vote() -> Vote {
    Vote {
        accuser: node("judge"),
        life: Life::from_raw(0x77),
        sign_ms: 300,
        silence: ms(1_500),
        unanswered: ms(700),
        age: ms(40),
        ended: false,
    }
}

/// One member that is alive, and one that is suspected and has feature 0 of the fabric, feature 1 of the application,
/// and unknown facts.
fn updates() -> Vec<Update> {
    let facts = Facts::decode(&[1, 2, 0, 0xfa]).expect("short enough");
    assert_eq!(facts.features(), Features::from_bits(1, 2));
    let suspect = Claim { facts, ..claim("b", State::Suspect) };
    vec![
        Update::unproven(claim("a", State::Alive)),
        Update { claim: suspect, vote: Some(vote()), proof: Some(proof()) },
    ]
}

fn broadcast() -> Broadcast {
    let id = BroadcastId { origin: node("a"), life: Life::from_raw(5), seq: 300 };
    Broadcast { id, payload: b"hello".as_slice().into() }
}

/// A proof by certificate 0x0102030405060708.
fn proof() -> Proof {
    Proof::new(CertificateTag(0x0102_0304_0506_0708), &[7; 64])
}

fn plain(kind: DatagramKind, seq: u64) -> Datagram {
    Datagram {
        kind,
        seq,
        target: None,
        turn: None,
        unhealthy: false,
        deaf: false,
        unix_s: None,
        updates: Vec::new(),
        broadcasts: Vec::new(),
        skipped: 0,
    }
}

fn write(datagram: &Datagram) -> Vec<u8> {
    let mut writer = match datagram.kind {
        DatagramKind::Ack => DatagramWriter::ack(datagram.seq, datagram.turn, datagram.unhealthy),
        DatagramKind::Leave => DatagramWriter::leave(datagram.seq, datagram.turn),
        kind => DatagramWriter::new(kind, datagram.seq, datagram.target.as_ref()),
    };
    if datagram.deaf {
        writer = writer.deaf();
    }
    if let Some(unix_s) = datagram.unix_s {
        writer = writer.with_clock(unix_s);
    }
    for update in &datagram.updates {
        assert!(writer.push(update));
    }
    for (broadcast, proof) in &datagram.broadcasts {
        assert!(writer.push_broadcast(broadcast, proof.as_ref()));
    }
    writer.finish()
}

#[test]
fn datagrams_have_the_bytes_of_0_9_0() {
    use DatagramKind::{Ack, Gossip, Leave, LeaveAck, Nack, Ping, PingReq, Relayed};
    let with_updates = |kind| Datagram { updates: updates(), ..plain(kind, 300) };
    let with_broadcast = |proof| Datagram { broadcasts: vec![(broadcast(), proof)], ..plain(Gossip, 0) };
    let ends = vec![
        Update { claim: claim("a", State::Failed), vote: Some(Vote { ended: true, ..vote() }), proof: None },
        Update::unproven(claim("b", State::Left)),
        Update::unproven(away()),
    ];
    for (what, datagram) in [
        ("Ping", with_updates(Ping)),
        ("Ack", with_updates(Ack)),
        ("PingReq", Datagram { target: Some(node("x")), ..plain(PingReq, 300) }),
        ("Relayed", with_updates(Relayed)),
        ("Nack", with_updates(Nack)),
        ("Gossip", plain(Gossip, 300)),
        ("Leave", with_updates(Leave)),
        ("LeaveAck", with_updates(LeaveAck)),
        ("Gossip with a broadcast", with_broadcast(None)),
        ("Ack with a turn, unwell", Datagram { turn: Some(ms(9_700)), unhealthy: true, ..plain(Ack, 300) }),
        ("Ack with a clock, deaf", Datagram { unix_s: Some(1_795_000_000), deaf: true, ..plain(Ack, 300) }),
        ("Leave for a minute", Datagram { turn: Some(ms(60_000)), ..plain(Leave, 300) }),
        ("Gossip of an exit, a leave and an absence", Datagram { updates: ends, ..plain(Gossip, 0) }),
        ("Gossip with a signed broadcast", with_broadcast(Some(proof()))),
    ] {
        assert_eq!(write(&datagram), recorded(what), "{what}");
        assert_eq!(Datagram::decode(&recorded(what)), Ok(datagram), "{what}");
    }
}

fn entry(name: &str, metadata: bool) -> Entry {
    let addr = "[::1]:7000".parse().expect("an address");
    let claim = Claim::alive(node(name), Life::from_raw(7), Incarnation::from_raw(9), addr);
    let zone = Metadata::new([("zone".to_owned(), "eu".to_owned())]).expect("short enough");
    Entry { update: Update::unproven(claim), metadata: metadata.then_some(zone), gone_for: Duration::from_secs(90) }
}

#[test]
fn requests_have_the_bytes_of_0_9_0() {
    for (kind, what, value) in [
        (32, "32", Request::Join(entry("a", true))),
        (33, "33", Request::Sync { root: [7; 16] }),
        (34, "34", Request::Push(vec![entry("a", true), entry("b", false)])),
        (35, "35", Request::Probe),
        (36, "36", Request::Metadata(vec![node("a")])),
        (36, "36 of several", Request::Metadata(vec![node("a"), node("b"), node("c")])),
        (37, "37", Request::Compare { buckets: [3, 200].into(), entries: vec![entry("a", true)] }),
        (38, "38", Request::Certificates(vec![CertificateTag(7), CertificateTag(300)])),
    ] {
        assert_eq!(value.encode(), (kind, recorded(what)), "{what}");
        assert_eq!(Request::decode(kind, &recorded(what)), Ok(Read { value, skipped: 0 }), "{what}");
    }
}

#[test]
fn answers_have_the_bytes_of_0_9_0() {
    for (kind, value) in [
        (40, Answer::Entries(vec![entry("c", true)])),
        (41, Answer::Same),
        (42, Answer::Here),
        (43, Answer::Buckets((0..256).map(|i| i << 56 | i).collect())),
        (44, Answer::Unsupported),
        (45, Answer::Certificates(vec![b"one".to_vec(), Vec::new()])),
        (46, Answer::Page { next: 200, entries: vec![entry("c", true)] }),
    ] {
        let bytes = recorded(&kind.to_string());
        assert_eq!(value.encode(), (kind, bytes.clone()));
        assert_eq!(Answer::decode(kind, &bytes), Ok(Read { value, skipped: 0 }), "{kind}");
    }
}

/// They are never sent, but a node that signed other bytes would be taken for a forger.
#[test]
fn signatures_cover_the_bytes_of_0_9_0() {
    assert_eq!(statement_of(&claim("a", State::Alive)), recorded("Signed alive"));
    assert_eq!(statement_of(&claim("b", State::Left)), recorded("Signed left"));
    assert_eq!(statement_of(&away()), recorded("Signed away"));
    assert_eq!(statement_of_vote(&claim("a", State::Suspect), &vote()), recorded("Signed vote"));
    assert_eq!(statement_of_broadcast(&broadcast()), recorded("Signed broadcast"));
}
