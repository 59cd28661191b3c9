//! Accusations: whose votes count, when they are renewed, and when this node joins in.

use std::time::Duration;

use cluster_gossip::internal::wire::DatagramKind::{Gossip, Nack, PingReq};
use cluster_types::State;

use crate::hand::{Hand, alive, ms, node, raised};

const ALL: [&str; 5] = ["a", "b", "c", "d", "x"];
const OTHERS: [&str; 4] = ["a", "b", "c", "d"];

fn met() -> Hand {
    let mut hand = Hand::with(&ALL);
    hand.pass(ms(5_000), &ALL);
    hand.read();
    hand
}

/// The silences in the votes of `accuser` that this node has sent, in order.
fn told(hand: &mut Hand, accuser: &str) -> Vec<Duration> {
    let updates = hand.sent().into_iter().flat_map(|(_, datagram)| datagram.updates);
    let votes = updates.filter(|update| update.claim.node.as_str() == "x").filter_map(|update| update.vote);
    votes.filter(|vote| vote.accuser == node(accuser)).map(|vote| vote.silence).collect()
}

/// Each copy has lost the time that it spent on the network, and a single teller can make it look as old as it likes.
/// Only what two of them say, or the accuser itself, is certain.
#[test]
fn a_copy_fills_a_gap_and_never_makes_a_vote_younger() {
    let mut hand = met();
    let held = |hand: &Hand| {
        let grounds = hand.swim.explain(hand.now, &node("x")).expect("a member");
        grounds.votes.iter().find(|vote| vote.accuser == node("b")).map(|vote| (vote.sign_ms, vote.silence))
    };
    // A copy that the accuser did not send itself: it counts and is passed on. The silence of two seconds was signed,
    // but the age may be wrong.
    hand.hear_aged("c", alive("x"), ("b", 70_000), (ms(2_000), ms(900)));
    assert_eq!(held(&hand), Some((70_000, ms(2_000))));
    let first = told(&mut hand, "b");
    assert!(!first.is_empty() && first.iter().all(|silence| *silence == ms(2_000)), "{first:?}");
    // Younger copies of the same vote, and earlier votes, change nothing and are not passed on, from any sender.
    hand.pass(ms(3_000), &OTHERS);
    hand.read();
    for (from, sign, age) in [("d", 70_000, 1_000), ("b", 70_000, 2_900), ("c", 69_000, 200), ("a", 60_000, 9_000)] {
        hand.hear_aged(from, alive("x"), ("b", sign), (ms(2_000), ms(age)));
        assert_eq!(held(&hand), Some((70_000, ms(5_000))), "{age} ms, from {from}");
    }
    assert_eq!(told(&mut hand, "b"), []);
    // One teller says that the vote is older, then a second one: it is as old as both say.
    hand.hear_aged("d", alive("x"), ("b", 70_000), (ms(2_000), ms(3_700)));
    assert_eq!(held(&hand), Some((70_000, ms(5_700))), "as the first copy was by now, with what it had lost");
    hand.hear_aged("a", alive("x"), ("b", 70_000), (ms(2_000), ms(3_800)));
    assert_eq!(held(&hand), Some((70_000, ms(5_800))));
    hand.hear_aged("a", alive("x"), ("b", 70_000), (ms(2_000), ms(60_000)));
    assert_eq!(held(&hand), Some((70_000, ms(5_900))), "no older than what the others know of it");
}

/// An accuser has heard the subject after all. That reaches every member, whichever node passes it on.
#[test]
fn a_later_sign_at_a_voter_is_accepted_from_any_member_and_relayed() {
    let mut hand = met();
    hand.handle_vote("b", alive("x"), "b", ms(3_000));
    hand.read();
    hand.handle_vote("c", alive("x"), "b", ms(2_750));
    assert_eq!(told(&mut hand, "b"), [], "a quarter of a second is not worth the telling");
    hand.handle_vote("c", alive("x"), "b", ms(2_749));
    hand.pass(ms(100), &OTHERS);
    let renewed = told(&mut hand, "b");
    assert!(
        !renewed.is_empty() && renewed.iter().all(|silence| (ms(2_749)..=ms(2_849)).contains(silence)),
        "{renewed:?}"
    );
}

/// This node accuses a member, then hears it. Its silence counts from there, and the others are told.
#[test]
fn an_accuser_that_hears_the_accused_says_so() {
    let mut hand = met();
    hand.pass(ms(6_000), &OTHERS);
    assert_eq!(hand.swim.member(&node("x")).map(|m| m.state()), Some(State::Suspect));
    assert!(told(&mut hand, "m").iter().all(|silence| *silence >= ms(500)));
    hand.receive("x", Gossip, 0, None, &[]);
    let renewed = told(&mut hand, "m");
    assert!(!renewed.is_empty() && renewed.iter().all(|silence| silence.is_zero()), "{renewed:?}");
    hand.now += ms(250);
    hand.receive("x", Gossip, 0, None, &[]);
    assert_eq!(told(&mut hand, "m"), [], "not with every packet");
    hand.now += ms(251);
    hand.receive("x", Gossip, 0, None, &[]);
    assert!(!told(&mut hand, "m").is_empty());
}

/// This node was asked to probe a member and got no answer either, so it joins the first accusation that it hears.
#[test]
fn a_helper_that_got_no_answer_seconds_the_next_accusation() {
    // The accusation may come before the probe has failed, or after.
    for accused_first in [false, true] {
        let mut hand = met();
        hand.receive("a", PingReq, 7, Some("x"), &[]);
        if accused_first {
            hand.handle_vote("a", alive("x"), "a", ms(1_000));
        }
        hand.pass(ms(150), &OTHERS);
        // Another member is heard meanwhile, so it is not this node that is deaf.
        hand.receive("b", Gossip, 0, None, &[]);
        hand.pass(ms(300), &OTHERS);
        let sent = hand.sent();
        assert_eq!(sent.iter().filter(|(to, d)| to == "a" && d.kind == Nack && d.seq == 7).count(), 1);
        let votes = |sent: &[(String, cluster_gossip::internal::wire::Datagram)]| {
            let votes = sent.iter().flat_map(|(_, d)| &d.updates).filter_map(|update| update.vote.as_ref());
            votes.filter(|vote| vote.accuser == node("m")).count()
        };
        if accused_first {
            // Long before this node's own round, which the accusation started, is over.
            assert!(votes(&sent) > 0);
        } else {
            assert_eq!(hand.swim.member(&node("x")).map(|m| m.state()), Some(State::Alive), "no accusation by itself");
            assert_eq!(votes(&sent), 0);
            hand.handle_vote("a", alive("x"), "a", ms(1_000));
            assert!(votes(&hand.sent()) > 0, "at once");
        }
    }
}

#[test]
fn a_helper_that_heard_it_since_does_not_join_in() {
    let mut hand = met();
    hand.receive("a", PingReq, 7, Some("x"), &[]);
    hand.pass(ms(450), &OTHERS);
    hand.receive("x", Gossip, 0, None, &[]);
    hand.read();
    hand.handle_vote("a", alive("x"), "a", ms(1_000));
    hand.pass(ms(150), &ALL);
    assert_eq!(told(&mut hand, "m"), []);
}

/// The verdict names the accusers, and its silence counts from the last sign of life that any of them heard.
#[test]
fn a_verdict_shows_its_evidence() {
    let mut hand = met();
    for voter in ["a", "b", "c"] {
        hand.handle_vote(voter, alive("x"), voter, ms(1_000));
    }
    hand.pass(ms(12_000), &OTHERS);
    let verdict = hand.published().into_iter().find(|s| s.claim().state == State::Failed).expect("a verdict");
    let evidence = verdict.evidence.expect("evidence");
    let names: Vec<&str> = evidence.accusers.iter().map(|accuser| accuser.as_str()).collect();
    assert_eq!(names, ["a", "b", "c", "m"]);
    assert_eq!(evidence.votes_needed, 4, "two thirds of five observers, rounded up");
    assert!(evidence.silence >= ms(6_300) && evidence.silence < ms(8_500), "{:?}", evidence.silence);
    assert!(evidence.unanswered_for.is_some_and(|span| span >= ms(5_300)));
    assert!(evidence.rtt.is_some(), "it answered once");
}

/// All observers say at once that they have heard nothing for a minute, as after a partition. The accused member must
/// have time to hear of it and to answer.
#[test]
fn no_votes_convict_before_a_refutation_could_have_come_however_old_they_are() {
    let names: Vec<String> = (0..40).map(|i| format!("p{i:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for refutes in [false, true] {
        let mut hand = Hand::with(&names);
        // A member that this node does not observe, is not observed by, and has no link to.
        let near: Vec<_> = hand.swim.wanted_links().into_iter().map(|(node, _)| node).collect();
        let far = *names.iter().find(|name| !near.contains(&node(name))).expect("K = 10 of 40");
        hand.swim.handle_link_down(hand.now, &node(far), alive(far).life);
        let others: Vec<&str> = names.iter().copied().filter(|name| *name != far).collect();
        hand.pass(ms(10_000), &others);
        let observers = hand.swim.explain(hand.now, &node(far)).expect("a member").observers;
        for observer in &observers {
            hand.handle_vote(others[0], alive(far), observer.as_str(), ms(60_000));
        }
        let held = |hand: &Hand| hand.swim.member(&node(far)).map(|member| member.state());
        // Half of P, 6.3 s.
        hand.pass(ms(3_149), &others);
        assert_eq!(held(&hand), Some(State::Suspect));
        if refutes {
            hand.hear(others[1], &[raised(alive(far), 1)]);
        }
        hand.pass(ms(1), &others);
        assert_eq!(held(&hand), Some(if refutes { State::Alive } else { State::Failed }));
    }
}

/// "b" and "c" are cut off from "x" and the two others. Then all are connected again, and "x" falls silent. What it
/// said to "b" and "c" just before that counts.
#[test]
fn an_accuser_that_was_elsewhere_has_heard_the_accused_later() {
    let mut hand = met();
    hand.pass(ms(7_000), &["a", "d"]);
    hand.handle_vote("a", alive("x"), "a", ms(6_000));
    for back in ["b", "c"] {
        assert_eq!(hand.swim.member(&node(back)).expect("a member").state(), State::Suspect);
        hand.hear(back, &[raised(alive(back), 1)]);
    }
    let state = |hand: &Hand| hand.swim.member(&node("x")).expect("a member").state();
    assert_eq!(state(&hand), State::Suspect);
    for accuser in ["b", "c"] {
        hand.handle_vote(accuser, alive("x"), accuser, ms(900));
    }
    hand.pass(ms(5_300), &OTHERS);
    assert_eq!(state(&hand), State::Suspect, "6.2 seconds");
    hand.pass(ms(1_300), &OTHERS);
    assert_eq!(state(&hand), State::Failed);
}

/// One member says every second that it has just heard a dead member, and has only just started to probe it.
#[test]
fn a_voter_that_keeps_restarting_its_suspicion_delays_the_verdict_only_once() {
    let mut hand = met();
    hand.pass(ms(3_000), &OTHERS);
    for accuser in ["a", "b", "c"] {
        hand.handle_vote(accuser, alive("x"), accuser, ms(2_500));
    }
    let mut failed_after = None;
    for second in 1..=30 {
        hand.handle_vote("d", alive("x"), "d", ms(0));
        for _ in 0..4 {
            // They answer when they are asked to probe.
            OTHERS.iter().for_each(|other| hand.hear(other, &[]));
            hand.pass(ms(250), &OTHERS);
        }
        if hand.swim.member(&node("x")).expect("a member").state() == State::Failed {
            failed_after.get_or_insert(second);
        }
    }
    // At the latest, half a second and P after the first accusation.
    assert!(failed_after.is_some_and(|seconds| seconds <= 7), "{failed_after:?}");
}
