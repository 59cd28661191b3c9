//! Which votes a node passes on, how often, and to which members.

use std::collections::BTreeSet;

use cluster_gossip::Output;
use cluster_gossip::internal::wire::Datagram;
use cluster_gossip::internal::wire::DatagramKind::{Gossip, Ping, PingReq};
use cluster_types::State;

use crate::hand::{Hand, Log, alive, ms, raised, state};

/// With the node itself, each of them has ten observers, and seven votes make a verdict.
const PEERS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "x"];

/// The votes against `x` that were sent to others, except in pings: (recipient, accuser).
fn votes(log: &Log) -> Vec<(String, String)> {
    let mut votes = Vec::new();
    for (_, output) in &log.0 {
        let Output::Datagram { to, bytes } = output else { continue };
        let Datagram { kind, updates, .. } = Datagram::decode(bytes).unwrap();
        let updates = updates.into_iter().filter(|_| kind != Ping);
        let against_x = updates.filter(|update| update.claim.node.as_str() == "x" && to.as_str() != "x");
        votes.extend(against_x.filter_map(|update| Some((to.to_string(), update.vote?.accuser.to_string()))));
    }
    votes
}

/// The accusers whose votes against `x` are sent within a second and a half, in which every peer answers.
fn relayed(hand: &mut Hand) -> String {
    let accusers = BTreeSet::from_iter(votes(&hand.record(1_500, &PEERS)).into_iter().map(|(_, accuser)| accuser));
    accusers.into_iter().collect()
}

/// Each accuser sends its own vote against `x`.
fn accuse(hand: &mut Hand, accusers: &str, silent_ms: u64) {
    for accuser in accusers.chars().map(String::from) {
        hand.handle_vote(&accuser, alive("x"), &accuser, ms(silent_ms));
    }
}

#[test]
fn each_peer_that_has_a_vote_saves_one_of_its_eight_transmissions() {
    for (tellers, sent) in [("", 7), ("b", 6), ("bbb", 6), ("bcd", 4)] {
        let mut hand = Hand::settled(&PEERS);
        // This news makes the vote wait for a moment.
        hand.hear("a", &[alive("y")]);
        accuse(&mut hand, "a", 1_000);
        for teller in tellers.chars().map(String::from) {
            hand.handle_vote(&teller, alive("x"), "a", ms(1_000));
        }
        let votes = votes(&hand.record(900, &PEERS));
        assert_eq!(votes.len(), sent, "its accuser and {tellers:?} have it: {votes:?}");
        assert!(votes.iter().all(|(to, _)| to != "a" && !tellers.contains(to)), "{votes:?}");
    }
}

#[test]
fn a_peer_with_an_older_vote_is_still_sent_the_newer_one() {
    let mut hand = Hand::settled(&["a", "b", "x"]);
    hand.hear("a", &[alive("y")]);
    accuse(&mut hand, "a", 1_000);
    hand.handle_vote("b", alive("x"), "a", ms(2_000));
    assert!(votes(&hand.record(500, &PEERS)).contains(&("b".into(), "a".into())));
}

#[test]
fn one_vote_more_than_a_verdict_needs_is_passed_on_and_any_with_a_later_sign_of_life() {
    for (last_silent_ms, expected) in [(2_000, "abcdefgh"), (999, "abcdefghi")] {
        let mut hand = Hand::settled(&PEERS);
        accuse(&mut hand, "abcdefgh", 1_000);
        accuse(&mut hand, "i", last_silent_ms);
        assert_eq!(relayed(&mut hand), expected);
    }
}

#[test]
fn a_liar_cannot_suppress_a_later_sign_of_life_by_making_its_vote_look_old() {
    for (tellers, expected) in [(&[("a", 9_000)][..], "abcdefgh"), (&[("a", 9_000), ("b", 0)], "abcdefghi")] {
        let mut hand = Hand::settled(&PEERS);
        accuse(&mut hand, "abcdefgh", 1_000);
        for (teller, age_ms) in tellers {
            hand.hear_aged(teller, alive("x"), ("i", 7), (ms(500), ms(*age_ms)));
        }
        assert_eq!(relayed(&mut hand), expected);
    }
}

#[test]
fn a_node_never_withholds_its_own_vote() {
    let mut hand = Hand::settled(&PEERS);
    hand.pass(ms(10), &PEERS);
    accuse(&mut hand, "abcdefghi", 0);
    let own = votes(&hand.record(1_500, &PEERS[..9])).into_iter().filter(|(_, accuser)| accuser == "m");
    assert_eq!(own.count(), 8);
}

#[test]
fn withheld_votes_follow_when_suspected_observers_have_refuted() {
    let mut hand = Hand::settled(&PEERS);
    hand.hear("a", &["f", "g", "h", "i"].map(|observer| state(alive(observer), State::Suspect)));
    accuse(&mut hand, "abcde", 1_000);
    assert_eq!(relayed(&mut hand), "abcd", "four suspects, three votes, and one to spare");
    hand.hear("f", &[raised(alive("f"), 1)]);
    assert_eq!(relayed(&mut hand), "", "the spare vote makes up for one");
    hand.hear("g", &[raised(alive("g"), 1)]);
    let (first, others): (Vec<_>, Vec<_>) =
        votes(&hand.record(1_500, &PEERS)).into_iter().partition(|(_, of)| of == "a");
    assert_eq!(BTreeSet::from_iter(others.iter().map(|(_, of)| of.as_str())), ["e"].into());
    assert_eq!(
        BTreeSet::from_iter(first.iter().map(|(to, _)| to.as_str())),
        ["g"].into(),
        "it was silent, and is asked"
    );
}

#[test]
fn answers_to_probes_carry_only_the_first_vote_against_a_suspect() {
    let mut hand = Hand::settled(&PEERS);
    accuse(&mut hand, "abc", 1_000);
    hand.read();
    hand.receive("i", Ping, 1, None, &[]);
    let (_, ack) = hand.sent().remove(0);
    assert_eq!(Vec::from_iter(ack.updates.iter().flat_map(|u| &u.vote).map(|vote| vote.accuser.as_str())), ["a"]);
    assert_eq!(relayed(&mut hand), "abc");
}

#[test]
fn a_tick_gossips_once_for_each_hundred_queued_votes_and_ten_times_at_most() {
    for (queued, datagrams) in [(199, 3), (200, 6), (1_200, 30)] {
        let mut hand = Hand::settled(&PEERS);
        (0..queued).for_each(|i| hand.handle_vote("a", alive(&format!("s{i}")), "a", ms(1_000)));
        hand.read();
        hand.swim.handle_timeout(hand.now);
        let sent = hand.sent().into_iter().filter(|(to, sent)| sent.kind == Gossip && to != "a").count();
        assert!((datagrams * 2 / 3..=datagrams).contains(&sent), "{queued} votes: {sent}, without those to a");
    }
}

#[test]
fn in_a_mass_failure_three_unsuspected_helpers_are_asked_about_a_suspect() {
    for (suspects, asked) in [("xghi", 9), ("xfghi", 3)] {
        let mut hand = Hand::settled(&PEERS);
        let claims = suspects.chars().map(|name| state(alive(&name.to_string()), State::Suspect));
        hand.hear("a", &Vec::from_iter(claims));
        let log = hand.record(400, &PEERS[..9]);
        let about_x = |sent: &Datagram| sent.kind == PingReq && sent.target.as_ref().is_some_and(|x| x.as_str() == "x");
        assert_eq!(log.datagrams(|_, sent| about_x(sent)).len(), asked, "{suspects}");
        let suspects_asked = log.datagrams(|to, sent| about_x(sent) && suspects.contains(to));
        assert_eq!(suspects_asked.is_empty(), asked == 3);
    }
}
