//! How far helpers are believed when they say that a silent member has answered them.

use std::time::Duration;

use cluster_gossip::internal::wire::DatagramKind::{Ack, Gossip, Nack, Ping, PingReq, Relayed};
use cluster_types::State;

use crate::hand::{Hand, alive, ms, node, raised, state};

const PEERS: [&str; 4] = ["a", "b", "c", "x"];

/// x is silent. The `vouching` nodes answer every ping-req with "it has answered", all others with a nack. Returns the
/// time from the first ping-req to the suspicion of x, if there is one within `span`.
fn suspected_after(hand: &mut Hand, vouching: &[&str], span: Duration) -> Option<Duration> {
    let (end, mut first) = (hand.now + span, None);
    while hand.now < end {
        hand.step();
        for (to, datagram) in hand.sent().into_iter().filter(|(to, _)| to != "x") {
            match datagram.kind {
                Ping => hand.receive(&to, Ack, datagram.seq, None, &[]),
                PingReq => {
                    first.get_or_insert(hand.now);
                    vouching.iter().for_each(|helper| hand.receive(helper, Relayed, datagram.seq, None, &[]));
                    hand.receive(&to, Nack, datagram.seq, None, &[]);
                }
                _ => {}
            }
        }
        if hand.swim.member(&node("x"))?.state() == State::Suspect {
            return Some(hand.now.since(first?));
        }
    }
    None
}

#[test]
fn one_helper_of_three_hides_a_death_for_seconds_only() {
    let after = suspected_after(&mut Hand::settled(&PEERS), &["a"], ms(30_000));
    assert!(after.is_some_and(|after| ms(2_000) <= after && after <= ms(4_000)), "{after:?}");
}

#[test]
fn two_helpers_are_believed_and_so_is_one_of_two() {
    assert_eq!(suspected_after(&mut Hand::settled(&PEERS), &["a", "b"], ms(30_000)), None);
    assert_eq!(suspected_after(&mut Hand::settled(&PEERS[1..]), &["b"], ms(30_000)), None);
}

#[test]
fn a_node_that_was_not_asked_is_no_helper() {
    assert_eq!(suspected_after(&mut Hand::settled(&PEERS), &["y", "z"], ms(30_000)), Some(ms(500)));
}

#[test]
fn the_only_way_to_a_member_that_has_refuted_is_trusted_for_a_minute() {
    let mut hand = Hand::settled(&PEERS);
    assert!(suspected_after(&mut hand, &["a"], ms(30_000)).is_some());
    hand.hear("a", &[raised(alive("x"), 1)]);
    assert_eq!(suspected_after(&mut hand, &["a"], ms(58_000)), None);
    assert!(suspected_after(&mut hand, &["a"], ms(8_000)).is_some());
}

#[test]
fn one_helper_of_two_cannot_keep_a_suspect_alive_that_does_not_refute() {
    let mut hand = Hand::settled(&PEERS[1..]);
    let began = hand.now;
    hand.handle_vote("c", alive("x"), "c", ms(1_000));
    while hand.state_of("x") != State::Failed {
        hand.assert_within_a_minute(began);
        suspected_after(&mut hand, &["b"], ms(1));
    }
    // The helper counts for half of P. Then it takes P, and at most a round of turns to the next probe.
    let took = hand.now.since(began);
    assert!(ms(6_300) < took && took <= ms(3_150 + 6_300 + 3_000), "{took:?}");
}

/// Before its verdict, an accuser sends its accusation with the request to probe.
#[test]
fn a_helper_passes_a_refutation_on_to_an_asker_that_still_accuses() {
    let refutation = raised(alive("x"), 1);
    let mut hand = Hand::settled(&PEERS);
    hand.hear("b", std::slice::from_ref(&refutation));
    hand.pass(ms(20_000), &PEERS);
    hand.read();
    hand.handle_vote("a", alive("x"), "a", ms(5_000));
    let mut to_asker = hand.sent().into_iter().filter(|(to, _)| to == "a").flat_map(|(_, sent)| sent.updates);
    assert!(to_asker.any(|update| update.claim == refutation));
}

#[test]
fn a_helper_that_hears_a_suspect_is_told_of_the_suspicion_and_the_others_are_asked_again() {
    let mut hand = Hand::settled(&PEERS);
    assert!(suspected_after(&mut hand, &[], ms(30_000)).is_some());
    let began = hand.now;
    let seq = loop {
        hand.assert_within_a_minute(began);
        hand.pass(ms(10), &PEERS[..3]);
        let asked = Vec::from_iter(hand.sent().into_iter().map(|(_, sent)| sent).filter(|sent| sent.kind == PingReq));
        // The helpers of a round share its number, unlike those that are asked before a verdict.
        if let Some(round) = asked.windows(2).find(|two| two[0].seq == two[1].seq) {
            break round[0].seq;
        }
    };
    hand.receive("b", Nack, seq, None, &[]);
    hand.receive("a", Relayed, seq, None, &[]);
    let sent = hand.sent();
    assert_eq!(sent[0].1.updates[0].claim, state(alive("x"), State::Suspect));
    let again: Vec<_> = sent.into_iter().map(|(to, sent)| (to, sent.kind)).collect();
    assert_eq!(again, [("a".into(), Gossip), ("c".into(), PingReq), ("x".into(), Ping)]);
}

#[test]
fn nacks_about_a_newcomer_without_a_link_count_only_after_three_seconds() {
    let mut hand = Hand::settled(&PEERS[..2]);
    hand.hear("a", &[alive("x")]);
    let joined = hand.now;
    assert!(suspected_after(&mut hand, &[], ms(30_000)).is_some());
    assert!(hand.now.since(joined) >= ms(3_000), "{:?}", hand.now.since(joined));
}
