//! Attacks by one member that take several steps, or exploit a limit.

use super::*;
use crate::hand::BOOT_MS;

/// The member could never refute an incarnation that is so far ahead of its own.
#[test]
fn a_tombstone_that_a_liar_has_raised_does_not_keep_a_member_out() {
    for (raise, is_signed, is_back) in [(1 << 20, true, true), (1 << 20, false, false), (0, true, false)] {
        let mut hand = sealed();
        hand.pass(ms(60_000), &["a", "b", "c"]);
        tell(&mut hand, "a", Update::unproven(state(raised(alive("x"), raise), State::Failed)));
        hand.swim.forget(hand.now, &node("x")).unwrap();
        for sender in ["b", "c"] {
            tell(&mut hand, sender, if is_signed { word(alive("x")) } else { Update::unproven(alive("x")) });
            hand.now += ms(3_150);
        }
        assert_eq!(held(&hand, "x"), is_back.then_some((State::Alive, alive("x").incarnation)), "{raise} {is_signed}");
    }
}

#[test]
fn an_accusation_does_not_bring_back_a_forgotten_member() {
    let mut hand = sealed();
    tell(&mut hand, "x", word(state(alive("x"), State::Left)));
    hand.swim.forget(hand.now, &node("x")).unwrap();
    tell(&mut hand, "a", Update::unproven(state(raised(alive("x"), 5), State::Suspect)));
    assert_eq!(held(&hand, "x"), None);
}

#[test]
fn a_member_that_is_away_fails_at_its_deadline_whatever_others_say() {
    let mut hand = sealed();
    let away = Claim { facts: alive("x").facts.back_within(ms(30_000)), ..state(alive("x"), State::Away) };
    tell(&mut hand, "x", word(away.clone()));
    tell(&mut hand, "a", Update::unproven(state(away, State::Failed)));
    for (span, expected) in [(29_000, State::Away), (2_000, State::Failed)] {
        hand.pass(ms(span), &PEERS[..3]);
        assert_eq!(held(&hand, "x").unwrap().0, expected);
    }
}

#[test]
fn statements_with_invented_certificates_do_not_crowd_out_those_of_others() {
    let mut hand = sealed();
    for i in 0..600 {
        tell(&mut hand, "a", vote_of(&format!("v{i}"), alive("x"), ms(1)));
    }
    assert_eq!(asked(&mut hand).len(), 256);
    assert_eq!(hand.swim.stats().parked_over_limit, 600 - 256);
    hand.receive("b", DatagramKind::Gossip, 0, None, &["y", "z"].map(|by| vote_of(by, alive("x"), ms(1))));
    let tags = ["y", "z"].map(|name| CertificateTag(tag(name)));
    assert_eq!(asked(&mut hand), [("b".to_owned(), Request::Certificates(tags.to_vec()))]);
}

/// Its clock may be a minute ahead of the others without its knowing.
#[test]
fn a_node_is_not_lured_into_an_incarnation_that_others_would_reject() {
    for (short_of_a_day_s, refutes) in [(59, false), (61, true)] {
        let mut hand = sealed();
        let incarnation = Incarnation::from_unix_ms(BOOT_MS + (10 + 86_400 - short_of_a_day_s) * 1_000);
        let former = Claim { life: Life::new(1, 1), incarnation, ..state(alive("m"), State::Failed) };
        tell(&mut hand, "a", Update::unproven(former));
        assert_eq!(hand.swim.own().incarnation > incarnation, refutes);
    }
}

#[test]
fn a_sender_is_asked_for_one_certificate_once_a_second() {
    let mut hand = sealed();
    for (pause, requests) in [(0, 1), (999, 0), (1, 1)] {
        hand.now += ms(pause);
        tell(&mut hand, "a", vote_of("y", alive("x"), ms(1)));
        assert_eq!(asked(&mut hand).len(), requests, "{pause}");
    }
}

#[test]
fn only_an_exact_copy_of_a_known_vote_passes_without_a_check() {
    type Change = fn(&mut Vote);
    let changes: [(Change, u64); 3] = [(|_| {}, 0), (|vote| vote.sign_ms += 1, 1), (|vote| vote.ended = true, 1)];
    for (change, forged) in changes {
        let (mut hand, mut update) = (sealed(), vote_of("b", alive("x"), ms(1)));
        tell(&mut hand, "b", update.clone());
        update.vote.iter_mut().for_each(change);
        tell(&mut hand, "a", Update { proof: Some(signed("b", b"something else")), ..update });
        assert_eq!(hand.swim.stats().forged, forged);
    }
}

#[test]
fn a_replayed_claim_does_not_replace_a_later_one_that_its_member_has_confirmed() {
    let later = raised(alive("x"), 2);
    for (from, update) in [("a", word(later.clone())), ("x", Update::unproven(later.clone()))] {
        let mut hand = sealed();
        tell(&mut hand, from, update);
        tell(&mut hand, "a", Update::unproven(later.clone()));
        tell(&mut hand, "a", word(raised(alive("x"), 1)));
        assert_eq!(held(&hand, "x"), Some((State::Alive, later.incarnation)));
    }
}

#[test]
fn hellos_and_own_votes_are_signed() {
    let mut hand = sealed();
    assert_eq!(hand.swim.as_peer().proof, word(alive("m")).proof);
    hand.pass(ms(8_000), &PEERS[..3]);
    let mut updates = hand.sent().into_iter().flat_map(|(_, sent)| sent.updates);
    let Some(Update { claim, vote: Some(vote), proof }) = updates.next() else { panic!("no vote") };
    assert_eq!(proof, Some(signed("m", &statement_of_vote(&claim, &vote))));
}

#[test]
fn a_muted_member_is_listed_for_a_minute() {
    let mut hand = sealed();
    (0..9).for_each(|_| hand.swim.handle_datagram(hand.now, &node("a"), b"?"));
    for (pause, muted) in [(59_000, 1), (2_000, 0)] {
        hand.pass(ms(pause), &PEERS);
        assert_eq!(hand.swim.muted().count(), muted);
    }
}

#[test]
fn a_vote_on_a_refuted_suspicion_costs_no_certificate_and_is_corrected() {
    let mut hand = sealed();
    tell(&mut hand, "x", word(raised(alive("x"), 1)));
    hand.pass(ms(5_000), &PEERS);
    hand.read();
    tell(&mut hand, "a", vote_of("y", alive("x"), ms(1_000)));
    let sent: Vec<_> = hand.sent().into_iter().map(|(to, sent)| (to, sent.updates)).collect();
    assert_eq!(sent, [("a".to_owned(), vec![word(raised(alive("x"), 1))])]);
    tell(&mut hand, "b", vote_of("z", alive("x"), ms(1_000)));
    assert!(asked(&mut hand).is_empty());
}

#[test]
fn a_verdict_on_a_disputed_process_is_taken_to_the_member_itself() {
    let dials = |hand: &mut Hand| {
        hand.read().iter().filter(|output| matches!(output, cluster_gossip::Output::Dial { .. })).count()
    };
    let mut hand = sealed();
    let failed = state(alive("y"), State::Failed);
    for teller in ["a", "b"] {
        tell(&mut hand, teller, Update::unproven(failed.clone()));
    }
    tell(&mut hand, "b", Update::unproven(alive("y")));
    assert_eq!(dials(&mut hand), 0, "a verdict on the same process reaches it as a suspicion");
    tell(&mut hand, "a", Update::unproven(Claim { life: Life::new(1, 77), ..raised(failed, 1) }));
    for teller in ["a", "b"] {
        let invented = Claim { life: Life::new(1, 77), ..state(raised(alive("z"), 1), State::Failed) };
        tell(&mut hand, teller, Update::unproven(invented));
    }
    // One dial for each peer, however many members it names. So no peer can use up the dial of another.
    for (teller, about, expected) in [("a", "y", 1), ("a", "y", 0), ("a", "z", 0), ("b", "y", 1), ("c", "z", 1)] {
        tell(&mut hand, teller, Update::unproven(alive(about)));
        assert_eq!(dials(&mut hand), expected, "{teller} about {about}");
    }
}

#[test]
fn a_verdict_on_an_unknown_process_is_answered_with_the_known_one() {
    let mut hand = sealed();
    let invented = Claim { life: Life::new(1, 77), ..state(alive("x"), State::Failed) };
    tell(&mut hand, "a", Update::unproven(invented));
    assert!(hand.sent().iter().any(|(to, sent)| to == "a" && sent.updates.iter().any(|it| it.claim == alive("x"))));
}
