//! The limits of datagrams. `tests/it/recorded.rs` has their bytes.

use super::*;
use crate::seal::{CertificateTag, Proof};
use crate::wire::Vote;
use cluster_types::{Claim, Facts, Incarnation, State};
use proptest::prelude::*;

fn update(name: &str, vote: bool) -> Update {
    let claim = Claim {
        node: name.parse().unwrap(),
        life: Life::from_raw(0x1122_3344_5566),
        incarnation: Incarnation::from_unix_ms(1_795_000_000_000),
        state: if vote { State::Suspect } else { State::Alive },
        meta_version: 3,
        addr: "10.1.2.3:7000".parse().unwrap(),
        facts: if vote { Facts::decode(&[1, 2, 0, 0xfa]).unwrap() } else { Facts::NONE },
    };
    let vote = vote.then(|| Vote {
        accuser: "judge".parse().unwrap(),
        life: Life::from_raw(0x77),
        sign_ms: 300,
        silence: Duration::from_millis(1_500),
        unanswered: Duration::from_millis(700),
        age: Duration::from_millis(40),
        ended: false,
    });
    let proof = vote.is_some().then(|| Proof::new(CertificateTag(0x0102_0304_0506_0708), &[7; 64]));
    Update { claim, vote, proof }
}

fn write(kind: DatagramKind, seq: u64, target: Option<&str>, updates: &[Update]) -> Vec<u8> {
    let target: Option<NodeId> = target.map(|t| t.parse().unwrap());
    let mut writer = DatagramWriter::new(kind, seq, target.as_ref());
    assert!(updates.iter().all(|update| writer.push(update)));
    writer.finish()
}

#[test]
fn a_turn_that_is_due_is_not_taken_for_none() {
    let near = Datagram::decode(&DatagramWriter::ack(1, Some(Duration::ZERO), false).finish()).unwrap();
    assert_eq!((near.turn, near.unhealthy), (Some(Duration::from_millis(1)), false));
}

#[test]
fn test_gossip_message_size_limit() {
    let updates: Vec<Update> = (0..50).map(|i| update(&format!("node-{i:03}"), false)).collect();
    let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None);
    let fitted = updates.iter().take_while(|update| writer.push(update)).count();
    assert_eq!((fitted, writer.count()), (20, 20));
    let bytes = writer.finish();
    assert!(bytes.len() <= DATAGRAM_LEN_MAX, "{}", bytes.len());
    assert_eq!(Datagram::decode(&bytes).unwrap().updates, &updates[..20]);
}

/// However many updates there are, there is room for one user broadcast, and the other way round.
#[test]
fn neither_members_nor_users_crowd_out_the_others() {
    let long = |i: u64| {
        let id = BroadcastId {
            origin: format!("{i:064}").parse().unwrap(),
            life: Life::from_raw(u64::MAX),
            seq: u64::MAX - i,
        };
        Broadcast { id, payload: vec![7; BROADCAST_LEN_MAX].into() }
    };
    let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None).reserving_for_broadcasts();
    let members = (0..50).take_while(|i| writer.push(&update(&format!("{i:064}"), true))).count();
    let users = (0..50).take_while(|i| writer.push_broadcast(&long(*i), None)).count();
    assert!(members >= 3 && users >= 1, "{members} and {users}");
    let bytes = writer.finish();
    assert!(bytes.len() <= DATAGRAM_LEN_MAX, "{}", bytes.len());
    let read = Datagram::decode(&bytes).unwrap();
    assert_eq!((read.updates.len(), read.broadcasts.len()), (members, users));
}

#[test]
fn long_names_fill_the_datagram_and_never_overflow_it() {
    let mut writer = DatagramWriter::new(DatagramKind::Ping, u64::MAX, None);
    let fitted = (0..50).take_while(|i| writer.push(&update(&format!("{i:064}"), true))).count();
    assert!((5..20).contains(&fitted), "{fitted}");
    let bytes = writer.finish();
    assert!(bytes.len() <= DATAGRAM_LEN_MAX);
    assert_eq!(Datagram::decode(&bytes).unwrap().updates.len(), fitted);
}

#[test]
fn bad_datagrams_are_named() {
    let decode = |bytes: &[u8]| Datagram::decode(bytes).unwrap_err().to_string();
    let good = write(DatagramKind::Ping, 1, None, &[update("a", true)]);
    assert_eq!(decode(&[good.clone(), vec![0]].concat()), "the body cannot be decoded: 1 bytes after the message");
    assert_eq!(
        decode(&Envelope { kind: 99, body: &[0, 0, 0, 0, 0, 0] }.encode()),
        "message of kind 99 is not known here"
    );
    assert!(
        decode(&Envelope { kind: 18, body: &[0, 0, 0, 0, 0, 0] }.encode()).contains("a target belongs to a ping-req")
    );
    assert!(decode(&Envelope { kind: 16, body: &[0, 1, b'/', 0, 0, 0, 0] }.encode()).contains("invalid node name"));
    assert!(decode(&vec![1; 2_000]).contains("at most 1100 are accepted"));
    for cut in 0..good.len() {
        assert!(Datagram::decode(&good[..cut]).is_err(), "cut at {cut}");
    }
}

proptest! {
    #[test]
    fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..1_200)) {
        let _ = Datagram::decode(&bytes);
    }

    #[test]
    fn no_flipped_byte_panics(at in 0usize..120, value: u8) {
        let mut bytes = write(DatagramKind::PingReq, 7, Some("t"), &[update("a", true), update("b", false)]);
        let at = at % bytes.len();
        bytes[at] = value;
        let _ = Datagram::decode(&bytes);
    }
}

#[test]
fn flags_and_the_clock_are_where_the_format_says() {
    let body = |writer: DatagramWriter| writer.finish().split_off(cluster_types::internal::envelope::HEADER_LEN);
    // Number, target, turn, flags, updates, broadcasts; then 300 as a varint.
    assert_eq!(body(DatagramWriter::new(DatagramKind::Ping, 7, None).deaf()), [7, 0, 0, 0b010, 0, 0]);
    let ack = body(DatagramWriter::ack(7, None, true).with_clock(300));
    assert_eq!(ack, [7, 0, 0, 0b101, 0, 0, 0xac, 0x02]);
    assert_eq!(Datagram::decode_body(DatagramKind::Ack, &ack).unwrap().unix_s, Some(300));
    assert!(Datagram::decode_body(DatagramKind::Ack, &ack[..7]).is_err());
}
