//! When news is sent, how often, and to which members.

use cluster_failure::{LifelineEnd, PortProbe};
use cluster_gossip::internal::wire::DatagramKind::{Gossip, Nack, Ping, PingReq};
use cluster_gossip::internal::wire::Update;
use cluster_gossip::{NoSeal, Output, Vote};
use cluster_types::{Accusation, Finding, State};

use crate::hand::{Hand, alive, ms, node, raised, state};

const PEERS: [&str; 6] = ["a", "b", "c", "d", "e", "x"];

#[test]
fn a_leave_goes_to_all_at_once_an_arrival_to_three_and_a_refresh_waits_for_the_tick() {
    for (news, at_once) in [(state(alive("x"), State::Left), 5), (alive("y"), 3), (raised(alive("x"), 1), 0)] {
        let mut hand = Hand::settled(&PEERS);
        hand.hear("a", std::slice::from_ref(&news));
        assert_eq!(hand.sent().len(), at_once, "{news:?}");
        let is_news = |update: &Update| update.claim == news;
        let told =
            hand.record(900, &PEERS).datagrams(|to, sent| to != news.node.as_str() && sent.updates.iter().any(is_news));
        assert_eq!(told.len(), 4, "{news:?}");
    }
}

#[test]
fn news_after_a_quiet_time_is_not_taken_for_a_late_loop() {
    let mut hand = Hand::settled(&PEERS);
    hand.hear("a", &[alive("y")]);
    hand.step();
    assert_eq!(hand.swim.local_health().score(), 0);
}

#[test]
fn urgent_news_that_keeps_coming_is_collected_for_half_a_tick() {
    let mut hand = Hand::settled(&PEERS);
    hand.hear("a", &[alive("y")]);
    hand.record(30, &PEERS);
    hand.hear("a", &[alive("z")]);
    assert_eq!(hand.record(70, &PEERS).of_kind(Gossip), [70; 3]);
    hand.hear("a", &[alive("w")]);
    assert_eq!(hand.sent().len(), 3);
}

#[test]
fn a_broadcast_is_sent_eight_times_more_than_news_of_members() {
    let mut hand = Hand::settled(&PEERS);
    hand.swim.broadcast(hand.now, b"hello").unwrap();
    assert_eq!(hand.record(5_000, &PEERS).datagrams(|_, sent| !sent.broadcasts.is_empty()).len(), 3 + 4 + 8);
}

#[test]
fn a_suspect_hears_only_its_accusation_and_an_accuser_not_its_own_vote() {
    let mut hand = Hand::settled(&PEERS);
    hand.handle_vote("a", alive("x"), "a", ms(1_000));
    hand.hear("a", &[alive("y")]);
    hand.read();
    for (peer, kind, told) in [("x", Ping, "x by a"), ("a", Ping, "y"), ("b", PingReq, ""), ("b", Ping, "x by a, y")] {
        hand.receive(peer, kind, 1, (kind == PingReq).then_some("unknown"), &[]);
        let updates = hand.sent().remove(0).1.updates.into_iter();
        let by = |vote: Vote| format!(" by {}", vote.accuser);
        let mut words =
            Vec::from_iter(updates.map(|u| format!("{}{}", u.claim.node, u.vote.map(by).unwrap_or_default())));
        words.sort();
        assert_eq!(words.join(", "), told);
    }
}

#[test]
fn news_about_the_only_listener_does_not_keep_the_tick_running() {
    let mut hand = Hand::settled(&["x"]);
    hand.hear("x", &[raised(alive("x"), 1)]);
    assert_eq!(hand.record(1_000, &["x"]).of_kind(Gossip), []);
    let began = hand.now;
    for _ in 0..10 {
        hand.pass(hand.swim.next_deadline().since(hand.now), &["x"]);
    }
    assert!(hand.now.since(began) > ms(4_000), "one probe and one round of chores a second");
}

#[test]
fn views_are_compared_soon_after_a_link_comes_up_and_then_about_every_half_minute() {
    let mut hand = Hand::settled(&["a", "x"]);
    hand.link("x");
    let syncs = hand.record(400_000, &["a", "x"]).syncs();
    assert!((250..500).contains(&syncs[0]), "{syncs:?}");
    assert!(syncs.windows(2).all(|two| (22_500..=37_500).contains(&(two[1] - two[0]))), "{syncs:?}");
}

#[test]
fn an_idle_node_compares_views_about_every_half_minute_in_a_cluster_of_any_size() {
    let names = Vec::from_iter((0..14).map(|i| format!("p{i}")));
    for others in 2..=names.len() {
        let peers = Vec::from_iter(names[..others].iter().map(String::as_str));
        let mut hand = Hand::settled(&peers);
        hand.record(30_000, &peers);
        let syncs = hand.record(90_000, &peers).syncs();
        assert!((2..=4).contains(&syncs.len()), "{others} others: {syncs:?}");
    }
}

#[test]
fn a_node_that_was_isolated_compares_views_once_a_period_until_p_and_a_period_have_passed() {
    let peers = ["a", "b", "c"];
    let mut hand = Hand::settled(&peers);
    hand.record(30_000, &peers);
    hand.record(5_500, &[]);
    peers.iter().for_each(|peer| hand.hear(peer, &[raised(alive(peer), 1)]));
    let syncs = hand.record(15_000, &peers).syncs();
    assert!((4..=8).contains(&syncs.len()) && syncs.iter().all(|at| *at < 12_000), "{syncs:?}");
}

#[test]
fn a_refutation_that_comes_late_is_gossiped_without_waiting_for_the_usual_ticks() {
    for (suspected_ms, is_fast) in [(1_500, false), (1_600, true)] {
        let mut hand = Hand::settled(&PEERS);
        hand.handle_vote("a", alive("x"), "a", ms(1_000));
        hand.record(suspected_ms, &PEERS);
        // This news starts the usual pauses.
        hand.hear("a", &[alive("y")]);
        hand.record(1, &PEERS);
        hand.hear("a", &[raised(alive("x"), 1)]);
        let refutes = |update: &Update| update.claim == raised(alive("x"), 1);
        let told = hand.record(50, &PEERS).datagrams(|_, sent| sent.kind == Gossip && sent.updates.iter().any(refutes));
        assert_eq!(told.len() >= 4, is_fast, "suspected for {suspected_ms} ms: {told:?}");
    }
}

#[test]
fn the_return_of_a_failed_member_is_gossiped_again_after_two_periods() {
    let mut hand = Hand::settled(&PEERS);
    ["a", "b"].into_iter().for_each(|teller| hand.hear(teller, &[state(alive("y"), State::Failed)]));
    assert_eq!(hand.state_of("y"), State::Failed);
    hand.hear("a", &[raised(alive("y"), 1)]);
    hand.link("y");
    let (all, mut told) = ([&PEERS[..], &["y"]].concat(), Vec::new());
    for _ in 0..60 {
        hand.hear("a", &[]);
        let is_back = |update: &Update| update.claim == raised(alive("y"), 1);
        told.push(!hand.record(100, &all).datagrams(|_, sent| sent.updates.iter().any(is_back)).is_empty());
    }
    assert_eq!([0..5, 15..19, 20..32, 50..60].map(|tenths| told[tenths].contains(&true)), [true, false, true, false]);
}

#[test]
fn a_verdict_is_not_believed_within_p_of_learning_that_its_subject_is_alive() {
    let mut hand = Hand::settled(&PEERS);
    hand.hear("a", &[alive("y")]);
    ["b", "c"].into_iter().for_each(|teller| hand.hear(teller, &[state(alive("y"), State::Failed)]));
    for (tenths, expected) in [(62, State::Suspect), (2, State::Failed)] {
        for _ in 0..tenths {
            hand.hear("a", &[]);
            hand.record(100, &PEERS);
        }
        assert_eq!(hand.state_of("y"), expected);
    }
}

#[test]
fn a_helper_waits_for_the_target_unless_it_leaves() {
    let mut hand = Hand::settled(&PEERS);
    ["m", "x", "e"].into_iter().zip(1..).for_each(|(target, seq)| hand.receive("a", PingReq, seq, Some(target), &[]));
    assert_eq!(hand.record(20, &[]).of_kind(Nack), []);
    hand.hear("b", &[state(alive("x"), State::Left)]);
    assert_eq!(Vec::from_iter(hand.sent().iter().filter(|(_, sent)| sent.kind == Nack).map(|(_, nack)| nack.seq)), [2]);
}

fn hear_end(hand: &mut Hand, subject: &str, witness: &str) {
    let (accuser, life) = (node(witness), alive(witness).life);
    let vote = Vote { accuser, life, sign_ms: 1, silence: ms(100), unanswered: ms(20), age: ms(0), ended: true };
    let update = Update { claim: state(alive(subject), State::Suspect), vote: Some(vote), proof: None };
    hand.receive(witness, Gossip, 0, None, &[update]);
}

#[test]
fn the_end_of_a_process_is_gossiped_in_ticks_that_double_from_five_milliseconds() {
    let mut hand = Hand::settled(&PEERS);
    hear_end(&mut hand, "x", "a");
    // A broadcast outlasts the vote, and so shows the later ticks.
    hand.swim.broadcast(hand.now, b"hello").unwrap();
    let mut ticks = hand.record(80, &PEERS[..5]).of_kind(Gossip);
    ticks.dedup();
    assert_eq!(ticks, [0, 5, 15, 35, 75]);
}

#[test]
fn the_second_witness_is_passed_on_at_once_and_both_travel_with_the_verdict() {
    let mut hand = Hand::settled(&PEERS);
    for (subject, witness, at_once) in [("x", "a", false), ("x", "b", true), ("e", "a", false), ("e", "b", false)] {
        hear_end(&mut hand, subject, witness);
        assert_eq!(hand.sent().iter().any(|(_, sent)| sent.kind == Gossip), at_once, "{subject} {witness}");
    }
    assert_eq!(hand.grounds("x").evidence.unwrap().finding, Some(Finding::ProcessEnded));
    let log = hand.record(300, &PEERS[..4]);
    assert_eq!((log.of_kind(Gossip)[0], log.became("x", State::Failed)), (2, Some(40)));
    let verdicts = |wanted: &dyn Fn(&str, &str) -> bool| {
        log.datagrams(|to, sent| {
            let mut failed = sent.updates.iter().filter(|update| update.claim.state == State::Failed);
            failed.any(|update| update.vote.as_ref().is_some_and(|vote| wanted(to, vote.accuser.as_str())))
        })
    };
    assert!(!verdicts(&|_, by| by == "a").is_empty() && !verdicts(&|_, by| by == "b").is_empty());
    assert_eq!(verdicts(&|to, by| to == by), []);
}

#[test]
fn the_first_three_observers_tell_all_members_of_an_ended_process() {
    for (own, to_all) in [("bb", true), ("cc", false)] {
        let mut hand = Hand::named(own, &PEERS, std::sync::Arc::new(NoSeal));
        hand.record(10_000, &PEERS);
        let (x, life) = (node("x"), alive("x").life);
        (0..2).for_each(|_| hand.swim.handle_lifeline_end(hand.now, &x, life, LifelineEnd::Closed, ms(1)));
        hand.swim.handle_port_probe(hand.now, &x, life, PortProbe::Refused);
        let log = hand.record(9, &PEERS[..5]);
        assert_eq!(
            (log.times(|output| matches!(output, Output::PortProbe { .. })), hand.swim.stats().lifelines_ended),
            (vec![0], 2)
        );
        assert_eq!(log.datagrams(|to, sent| to != "x" && sent.kind == Gossip), vec![5; if to_all { 5 } else { 0 }]);
        let evidence = hand.grounds("x").evidence.unwrap();
        assert_eq!((evidence.accusation, evidence.unanswered_for), (Accusation::ProcessEnded, Some(ms(9))));
    }
}
