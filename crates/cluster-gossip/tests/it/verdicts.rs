//! When exactly a verdict is due, and when the verdicts of others are believed.

use cluster_gossip::internal::wire::DatagramKind::PingReq;
use cluster_types::State;

use crate::hand::{Hand, alive, ms, node, raised, state};

const PEERS: [&str; 4] = ["a", "b", "c", "x"];
const OTHERS: [&str; 3] = ["a", "b", "c"];

/// x was last heard long ago. No timer has run since, so this node has not probed it.
fn long_silent() -> Hand {
    let mut hand = Hand::settled(&PEERS);
    wait(&mut hand, 20_000);
    hand
}

/// Time passes without timers. A member is heard each second, so this node is never deaf.
fn wait(hand: &mut Hand, span_ms: u64) {
    let until = hand.now + ms(span_ms);
    while hand.now < until {
        hand.now = until.min(hand.now + ms(1_000));
        hand.hear("a", &[]);
    }
}

fn fails_in(hand: &Hand) -> u128 {
    hand.grounds("x").fails_in.expect("a suspect").as_millis()
}

#[test]
fn the_silence_that_others_report_counts_within_bounds() {
    for (voters, silence, due) in [(3, 1_000, 5_300), (3, 6_000, 3_150), (1, 1_000, 36_800), (1, 15_000, 31_500)] {
        let mut hand = long_silent();
        OTHERS[..voters].iter().for_each(|voter| hand.handle_vote(voter, alive("x"), voter, ms(silence)));
        assert_eq!(fails_in(&hand), due, "{voters} with {silence} ms");
    }
}

/// Four of the six observers make a verdict. The last of the accusers has heard x three seconds after the others' votes.
#[test]
fn a_much_later_sign_of_life_is_waited_for_unless_unsuspected_accusers_outvote_it() {
    for (early, suspected, due) in [("abcd", "", 500 + 6_300 - 3_000), ("abc", "", 6_300), ("abcd", "d", 6_300)] {
        let mut hand = Hand::settled(&["a", "b", "c", "d", "e", "x"]);
        wait(&mut hand, 20_000);
        early.chars().map(String::from).for_each(|voter| hand.handle_vote(&voter, alive("x"), &voter, ms(1_000)));
        wait(&mut hand, 3_000);
        suspected.chars().map(String::from).for_each(|node| hand.handle_vote("a", alive(&node), "a", ms(0)));
        hand.handle_vote("e", alive("x"), "e", ms(0));
        assert_eq!(fails_in(&hand), due, "{early}, of which {suspected:?} are suspected");
        wait(&mut hand, 2_000);
        hand.handle_vote("e", alive("x"), "e", ms(0));
        assert_eq!(fails_in(&hand) == due - 2_000, due < 6_300, "renewing helps only a vote that is needed");
    }
}

/// A node that nobody heard has suspected x for long, and x has only just fallen silent for the others.
#[test]
fn an_old_accusation_of_its_own_does_not_age_the_votes_of_others() {
    let mut hand = Hand::settled(&PEERS);
    hand.record(10_000, &OTHERS);
    assert_eq!(hand.state_of("x"), State::Suspect);
    OTHERS.iter().for_each(|voter| hand.handle_vote(voter, alive("x"), voter, ms(1_000)));
    assert_eq!(fails_in(&hand), 5_300);
}

#[test]
fn each_point_of_local_health_delays_a_verdict_that_lacks_votes_by_the_whole_wait() {
    for (voters, due) in [(2, 36_800 + 2 * 37_800), (3, 5_300)] {
        let mut hand = long_silent();
        (0..2).for_each(|n| hand.hear("a", &[raised(state(alive("m"), State::Suspect), n)]));
        OTHERS[..voters].iter().for_each(|voter| hand.handle_vote(voter, alive("x"), voter, ms(1_000)));
        assert_eq!(fails_in(&hand), due);
    }
}

#[test]
fn a_verdict_is_believed_at_once_only_after_a_long_suspicion_and_with_a_second_source() {
    use State::{Failed, Suspect};
    for (voter, silence, suspected_for, heard, expected) in [
        ("b", 3_150, 3_150, false, Failed),
        ("a", 3_150, 3_150, false, Suspect),
        ("b", 3_149, 3_150, false, Suspect),
        ("b", 6_000, 3_149, false, Suspect),
        ("b", 3_150, 3_150, true, Suspect),
        ("b", 3_150, 6_300, true, Failed),
    ] {
        let mut hand = long_silent();
        hand.hear(if heard { "x" } else { "a" }, &[]);
        hand.handle_vote(voter, alive("x"), voter, ms(silence));
        wait(&mut hand, suspected_for);
        (0..2).for_each(|_| hand.hear("a", &[state(alive("x"), Failed)]));
        hand.swim.handle_timeout(hand.now);
        assert_eq!(hand.state_of("x"), expected, "{voter} {silence} {suspected_for} {heard}");
        if expected == Failed {
            assert_eq!(hand.published().pop().and_then(|said| said.evidence).unwrap().accusers, [node("b")]);
            assert_eq!(hand.swim.lost_members(), [(node("x"), alive("x").addr)]);
        }
    }
}

#[test]
fn one_old_vote_does_not_confirm_a_verdict_against_a_later_sign_in_another() {
    for (second_silence, expected) in [(3_150, State::Failed), (3_149, State::Suspect)] {
        let mut hand = long_silent();
        hand.handle_vote("b", alive("x"), "b", ms(6_000));
        hand.handle_vote("c", alive("x"), "c", ms(second_silence));
        wait(&mut hand, 3_150);
        hand.hear("a", &[state(alive("x"), State::Failed)]);
        hand.swim.handle_timeout(hand.now);
        assert_eq!(hand.state_of("x"), expected);
    }
}

/// Both may come from the small side of a partition that has just ended.
#[test]
fn two_verdicts_do_not_outweigh_a_later_sign_in_a_vote() {
    let mut hand = long_silent();
    hand.handle_vote("c", alive("x"), "c", ms(0));
    wait(&mut hand, 4_000);
    ["a", "b"].iter().for_each(|teller| hand.hear(teller, &[state(alive("x"), State::Failed)]));
    assert_eq!(hand.state_of("x"), State::Suspect);
    assert_eq!(hand.record(3_000, &OTHERS).became("x", State::Failed), Some(6_300 - 4_000));
}

/// Others may have heard x until now, and it may be too deaf to refute.
#[test]
fn two_verdicts_without_any_vote_count_the_silence_from_their_arrival() {
    let mut hand = long_silent();
    ["a", "b"].iter().for_each(|teller| hand.hear(teller, &[state(alive("x"), State::Failed)]));
    assert_eq!(fails_in(&hand), 6_300);
}

#[test]
fn a_verdict_that_came_a_little_early_is_believed_when_the_latest_sign_is_old_enough() {
    let mut hand = long_silent();
    // None of them is an observer, so their votes alone would take 6P.
    hand.handle_vote("v", alive("x"), "v", ms(6_000));
    hand.handle_vote("w", alive("x"), "w", ms(3_000));
    wait(&mut hand, 3_150);
    hand.hear("y", &[state(alive("x"), State::Failed)]);
    assert_eq!(hand.record(1_000, &OTHERS).became("x", State::Failed), Some(6_300 - 3_000 - 3_150));
}

#[test]
fn a_sign_of_life_counts_against_the_verdicts_of_others_after_the_link_has_ended() {
    let mut hand = long_silent();
    hand.handle_vote("b", alive("x"), "b", ms(6_000));
    wait(&mut hand, 3_150);
    hand.hear("x", &[]);
    hand.swim.handle_link_down(hand.now, &node("x"), alive("x").life);
    OTHERS.iter().for_each(|teller| hand.hear(teller, &[state(alive("x"), State::Failed)]));
    assert_eq!(hand.state_of("x"), State::Suspect);
    assert_eq!(hand.record(10_000, &OTHERS).became("x", State::Failed), Some(6_300));
}

#[test]
fn the_verdict_of_two_that_are_no_observers_is_believed_after_p_and_that_of_one_is_not() {
    for (tellers, failed) in [(["y", "z"], Some(6_300)), (["y", "y"], None)] {
        let mut hand = Hand::settled(&PEERS);
        tellers.iter().for_each(|teller| hand.hear(teller, &[state(alive("x"), State::Failed)]));
        assert!(hand.sent().iter().any(|(to, sent)| to != "x" && !sent.updates.is_empty()), "so that x can refute");
        let log = hand.record(10_000, &OTHERS);
        assert_eq!(log.became("x", State::Failed), failed);
        let pings = log.pings_to("x");
        assert!([10, 1_010].iter().all(|at| pings.iter().any(|ping| ping.abs_diff(*at) < 600)), "{pings:?}");
    }
}

#[test]
fn a_suspect_is_asked_once_a_period_and_once_more_if_the_verdict_is_overdue() {
    let mut hand = Hand::settled(&PEERS);
    OTHERS.iter().for_each(|voter| hand.handle_vote(voter, alive("x"), voter, ms(0)));
    let pings = hand.record(5_000, &OTHERS).pings_to("x");
    assert!(pings.contains(&10) && pings.windows(2).all(|two| two[1] - two[0] <= 1_250), "{pings:?}");
    assert!((5..=12).contains(&pings.len()), "and twice in each round: {pings:?}");
    wait(&mut hand, 5_000);
    assert_eq!(hand.record(1_000, &OTHERS).became("x", State::Failed), Some(500));
}

#[test]
fn a_gap_moves_the_rounds_and_the_silences_by_its_length() {
    let run = |before: u64, gap: u64| {
        let mut hand = Hand::settled(&PEERS);
        hand.swim.handle_send_refused(hand.now, &node("x"));
        hand.record(before, &OTHERS);
        if gap > 0 {
            hand.now += ms(gap);
            hand.swim.handle_gap(hand.now, ms(gap));
        }
        assert_eq!((hand.grounds("x").last_sign, hand.swim.is_isolated(hand.now)), (Some(ms(before)), false));
        let log = hand.record(1_500, &OTHERS);
        let unanswered = hand.grounds("x").evidence.and_then(|of| of.unanswered_for);
        (log.pings_to("x")[0], log.of_kind(PingReq).first().copied(), log.became("x", State::Suspect), unanswered)
    };
    // What was due sooner waits for 200 ms, so that the packets of the gap are read first, and an accusation for 1.5 s.
    assert_eq!(run(0, 0), (100, Some(200), Some(700), Some(ms(1_500))));
    assert_eq!(run(0, 5_000), (200, Some(400), Some(1_500), Some(ms(1_500))));
    assert_eq!(run(300, 5_000).2, run(300, 0).2);
}
