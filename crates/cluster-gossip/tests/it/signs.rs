//! What a datagram says about its sender: that it is deaf, and what its clock shows.

use cluster_gossip::PeerInfo;
use cluster_gossip::internal::wire::{DatagramKind, DatagramWriter, Request};

use crate::hand::{BOOT_MS, Hand, alive, ms, node};

#[test]
fn the_packets_of_a_deaf_member_are_answered_but_are_no_signs_of_life() {
    let mut hand = Hand::with(&["a", "x"]);
    let seen = |hand: &Hand| hand.swim.explain(hand.now, &node("x")).map(|x| (x.deaf, x.last_sign)).unwrap();
    hand.now += ms(300);
    hand.swim.handle_datagram(hand.now, &node("x"), &DatagramWriter::new(DatagramKind::Ping, 9, None).deaf().finish());
    assert!(hand.sent().iter().any(|(to, sent)| to == "x" && (sent.kind, sent.seq) == (DatagramKind::Ack, 9)));
    let (kind, body) = Request::Probe.encode();
    assert!(hand.swim.handle_request(hand.now, &PeerInfo::from(&alive("x")), kind, &body).is_some());
    assert_eq!(seen(&hand), (true, Some(ms(300))));
    hand.receive("x", DatagramKind::Ping, 10, None, &[]);
    assert_eq!(seen(&hand), (false, Some(ms(0))));
}

#[test]
fn a_node_says_that_it_is_deaf_after_two_periods_until_it_hears_a_member() {
    let mut hand = Hand::with(&["a", "b"]);
    let flags = |hand: &mut Hand| {
        let mut flags: Vec<bool> = hand.sent().iter().map(|(_, sent)| sent.deaf).collect();
        flags.dedup();
        flags
    };
    hand.pass(ms(1_999), &[]);
    assert_eq!(flags(&mut hand), [false]);
    hand.pass(ms(2_150), &[]);
    assert_eq!(flags(&mut hand), [true]);
    assert!(!hand.swim.is_isolated(hand.now) && hand.swim.is_isolated(hand.now + ms(1)));
    hand.receive("a", DatagramKind::Ping, 1, None, &[]);
    assert_eq!(flags(&mut hand), [false]);
    assert!(!hand.swim.is_isolated(hand.now + ms(1)));
}

#[test]
fn a_clock_is_wrong_if_most_others_differ_by_more_than_a_minute() {
    for (theirs, expected) in [
        ([0, 0, 0, 0], None),
        ([60, 60, -60, -60], None),
        ([500, 500, 0, 0], None),
        ([61, 61, 61, 0], Some(-61)),
        ([-300, -301, -302, 0], Some(301)),
        ([i64::MAX, 0, 0, i64::MIN], None),
    ] {
        let peers = ["a", "b", "c", "d"];
        let mut hand = Hand::with(&peers);
        hand.now += ms(7_000);
        for (peer, ahead) in peers.into_iter().zip(theirs) {
            let unix_s = (BOOT_MS / 1_000 + 7).saturating_add_signed(ahead);
            hand.swim.handle_datagram(
                hand.now,
                &node(peer),
                &DatagramWriter::ack(0, None, false).with_clock(unix_s).finish(),
            );
        }
        assert_eq!(hand.swim.clock_offset().map(|offset| offset.ahead_s), expected, "{theirs:?}");
    }
}
