//! A node's own standing: what it asks for, and what ends and restores it.

use cluster_gossip::MajorityStanding;
use cluster_gossip::internal::wire::DatagramKind::{Ack, Ping};
use cluster_types::{Claim, Life, NodeId, State};

use crate::hand::{Hand, alive, ms, node, raised, state};

const PEERS: [&str; 6] = ["a", "b", "c", "d", "e", "x"];

/// For how many more milliseconds the standing is good, and its epoch.
fn good(hand: &Hand) -> Option<(u128, u64)> {
    let MajorityStanding::Good { until, epoch } = hand.swim.standing(hand.now) else { return None };
    Some((until.since(hand.now).as_millis(), epoch))
}

fn accusers(hand: &Hand) -> Vec<NodeId> {
    if let MajorityStanding::Suspected { by } = hand.swim.standing(hand.now) { by } else { Vec::new() }
}

fn keeping(for_ms: u64) -> Hand {
    let mut hand = Hand::settled(&PEERS);
    hand.swim.keep_standing(hand.now);
    hand.record(for_ms, &PEERS);
    hand
}

#[test]
fn standing_begins_after_p_and_a_period_in_which_views_are_compared() {
    let mut hand = keeping(0);
    assert!((5..=7).contains(&hand.record(7_250, &PEERS).syncs().len()), "every 1 to 1.25 s");
    assert_eq!(good(&hand), None);
    hand.record(300, &PEERS);
    assert!(good(&hand).is_some());
    hand.record(1_000, &PEERS);
    assert_eq!(hand.record(10_000, &PEERS).syncs(), []);
}

#[test]
fn a_node_that_was_always_alone_is_in_good_standing() {
    let mut hand = Hand::with(&[]);
    hand.record(1_000, &[]);
    hand.swim.keep_standing(hand.now);
    assert!(good(&hand).is_some());
}

#[test]
fn standing_is_renewed_at_half_its_term_by_a_majority_and_one_more() {
    let mut hand = keeping(10_000);
    let (epoch, mut pings) = (good(&hand).unwrap().1, 0);
    for _ in 0..240 {
        hand.hear("a", &[]);
        pings += hand.record(100, &PEERS).of_kind(Ping).len();
        assert!(good(&hand).is_some_and(|now| now.0 > 1_900 && now.1 == epoch), "{:?}", good(&hand));
    }
    assert!((36..=64).contains(&pings), "four in 2.4 s, and up to one regular probe a second: {pings}");
    let left = good(&hand).unwrap().0 as u64;
    hand.record(left + 900, &[]);
    assert_eq!(good(&hand), None);
    hand.record(7_000, &PEERS);
    assert_eq!(good(&hand), None, "it was away");
    hand.record(3_000, &PEERS);
    assert_eq!(good(&hand).unwrap().1, epoch + 1);
}

#[test]
fn an_answer_counts_from_the_first_ping_of_its_round() {
    let mut hand = Hand::settled(&["x"]);
    let mut pings = Vec::new();
    let began = hand.now;
    while pings.len() < 2 {
        hand.assert_within_a_minute(began);
        hand.step();
        pings.extend(hand.sent().iter().filter(|(_, sent)| sent.kind == Ping).map(|(_, ping)| (hand.now, ping.seq)));
    }
    hand.receive("x", Ack, pings[1].1, None, &[]);
    hand.record(1_000, &[]);
    let until = pings[0].0 + hand.swim.config().budget.standing_term();
    assert!(matches!(hand.swim.standing(hand.now), MajorityStanding::Good { until: at, .. } if at == until));
    assert_eq!(hand.swim.standing(until), MajorityStanding::Isolated { since: until });
}

#[test]
fn accusers_count_until_they_answer_or_for_p() {
    let mut hand = keeping(0);
    hand.hear("c", &[alive("m")]);
    hand.handle_vote("a", alive("m"), "v", ms(1_000));
    // The node has refuted by now, so only accusers that still say so themselves count.
    hand.handle_vote("a", alive("m"), "w", ms(1_000));
    hand.handle_vote("b", alive("m"), "b", ms(1_000));
    hand.hear("d", &[Claim { life: Life::new(1, 1), ..state(alive("m"), State::Failed) }]);
    assert_eq!(accusers(&hand), ["b", "v"].map(node));
    hand.record(6_250, &PEERS);
    assert_eq!(accusers(&hand), [node("v")]);
    hand.record(300, &PEERS);
    assert_eq!(accusers(&hand), []);
    (1..30).for_each(|i| hand.handle_vote("a", raised(alive("m"), i), &format!("v{i}"), ms(1_000)));
    assert_eq!(accusers(&hand).len(), 20);
}

#[test]
fn a_verdict_by_silence_suspends_standing_until_a_majority_has_answered_again() {
    let (mut hand, others) = (keeping(10_000), &PEERS[..5]);
    let epoch = good(&hand).unwrap().1;
    others.iter().for_each(|voter| hand.handle_vote(voter, alive("x"), voter, ms(1_000)));
    let began = hand.now;
    while hand.state_of("x") != State::Failed {
        hand.assert_within_a_minute(began);
        hand.record(10, others);
    }
    hand.record(80, others);
    assert_eq!((good(&hand), hand.swim.missing()), (None, 1));
    hand.record(20, others);
    assert_eq!((good(&hand).map(|now| now.1), hand.swim.missing()), (Some(epoch), 0));
}

/// As after a pause of its virtual machine, the node has noticed nothing itself.
#[test]
fn hearing_its_own_verdict_begins_a_new_epoch() {
    let mut hand = keeping(10_000);
    let epoch = good(&hand).unwrap().1;
    let verdict = state(hand.swim.own().clone(), State::Failed);
    hand.hear("a", std::slice::from_ref(&verdict));
    hand.hear("b", &[verdict]);
    hand.record(1_000, &PEERS);
    assert_eq!(good(&hand).unwrap().1, epoch + 1, "once, for the verdict that it had not refuted yet");
}
