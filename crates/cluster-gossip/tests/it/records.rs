//! What a node records of itself and of others, and what it lists for them.

use cluster_gossip::internal::wire::{Answer, DatagramKind, DatagramWriter, Entry, Request, Update};
use cluster_gossip::{Output, PeerInfo};
use cluster_types::{Claim, EventKind, Life, Metadata, State};

use crate::cores::{Cores, info, metadata};
use crate::hand::{Hand, alive, ms, node, raised, state};

const PEERS: [&str; 3] = ["a", "b", "x"];

fn ask(hand: &mut Hand, request: &Request) -> Vec<Entry> {
    let (kind, body) = request.encode();
    let (kind, body) = hand.swim.handle_request(hand.now, &info("a"), kind, &body).unwrap();
    if let Answer::Entries(entries) = Answer::decode(kind, &body).unwrap().value { entries } else { Vec::new() }
}

fn entry(claim: Claim, metadata: Option<Metadata>) -> Entry {
    Entry { update: Update::unproven(claim), metadata, gone_for: ms(0) }
}

#[test]
fn a_join_carries_long_metadata_and_the_members_that_the_newcomer_knows() {
    let mut cores = Cores::met(&["a", "b"]);
    cores.add_alone("y", metadata(2_000));
    cores.add_alone("z", Metadata::default());
    for via in ["z", "a"] {
        cores.link("y", via);
        cores.join("y", via);
    }
    let y = cores.core("a").member(&node("y")).unwrap().clone();
    assert_eq!((y.claim.meta_version, &y.metadata, cores.state("a", "z")), (1, &metadata(2_000), Some(State::Alive)));
    assert_eq!(cores.asked("y", &Request::Push(Vec::new())).len(), 1);
}

#[test]
fn a_list_has_each_member_once_with_a_vote_or_the_time_since_it_left() {
    let mut hand = Hand::settled(&PEERS);
    ask(&mut hand, &Request::Push(vec![Entry { gone_for: ms(60_000), ..entry(state(alive("y"), State::Left), None) }]));
    hand.record(5_000, &PEERS);
    hand.handle_vote("b", alive("x"), "b", ms(1));
    let mut listed = ask(&mut hand, &Request::Sync { root: [0; 16] });
    listed.sort_by_key(|entry| entry.update.claim.node.clone());
    let words =
        listed.iter().map(|e| format!("{} {} {}", e.update.claim.node, e.update.vote.is_some(), e.gone_for.as_secs()));
    assert_eq!(Vec::from_iter(words), ["a false 0", "b false 0", "m false 0", "x true 0", "y false 65"]);
}

#[test]
fn one_answer_has_at_most_256_kib_of_metadata() {
    let (mut hand, names) = (Hand::settled(&PEERS), ["m", "p", "q", "r", "s"]);
    hand.swim.set_metadata(hand.now, metadata(65_535));
    let full = |name: &&str| entry(Claim { meta_version: 1, ..alive(name) }, Some(metadata(65_535)));
    ask(&mut hand, &Request::Push(names[1..].iter().map(full).collect()));
    let answer = ask(&mut hand, &Request::Metadata(names.map(node).to_vec()));
    assert_eq!(
        Vec::from_iter(answer.iter().map(|entry| entry.metadata.as_ref().map(Metadata::len))),
        [Some(65_536); 4]
    );
}

#[test]
fn a_short_list_is_gossiped_with_the_tick_and_a_long_one_only_compared() {
    // A second list raises the incarnations of the members that the first has brought.
    for (count, lists, is_gossiped) in [(16, 1, true), (17, 1, false), (32, 2, true), (33, 2, false)] {
        let mut hand = Hand::settled(&PEERS);
        for list in 0..lists {
            let member = |i| entry(raised(alive(&format!("p{i}")), list), None);
            ask(&mut hand, &Request::Push((0..count).map(member).collect()));
        }
        assert_eq!(hand.sent(), []);
        let log = hand.record(500, &PEERS);
        assert_eq!((!log.of_kind(DatagramKind::Gossip).is_empty(), log.syncs().len()), (is_gossiped, 1));
    }
}

#[test]
fn a_leave_message_alone_says_how_its_sender_goes() {
    for (back_within, expected) in [(None, State::Left), (Some(ms(9_000)), State::Away)] {
        let (mut hand, incarnation) = (Hand::settled(&PEERS), alive("x").incarnation.next());
        hand.swim.handle_datagram(
            hand.now,
            &node("x"),
            &DatagramWriter::leave(incarnation.get(), back_within).finish(),
        );
        let claim = hand.grounds("x").member.claim.clone();
        assert_eq!(
            (claim.state, claim.incarnation, claim.facts.returns_within()),
            (expected, incarnation, back_within)
        );
        hand.pass(ms(10_000), &PEERS);
        let silence = hand.published().pop().and_then(|said| said.evidence).map(|of| ms(of.silence.as_secs() * 1_000));
        assert_eq!(silence, back_within);
    }
}

#[test]
fn a_hello_is_a_claim_and_one_of_a_new_or_dead_process_starts_a_comparison() {
    let (same, new) = (alive("x").life, Life::new(9, 9));
    for (before, life, syncs) in [(State::Alive, same, 0), (State::Alive, new, 1), (State::Left, same, 1)] {
        let mut hand = Hand::settled(&PEERS);
        hand.hear("a", &[state(alive("x"), before)]);
        let claim = Claim { life, meta_version: 3, ..raised(alive("x"), 1) };
        hand.swim.handle_link_up(hand.now, PeerInfo::from(&claim));
        assert_eq!((hand.record(0, &[]).syncs().len(), &hand.grounds("x").member.claim), (syncs, &claim));
        assert_eq!(hand.grounds("x").held_for, ms(if syncs == 0 { 10_000 } else { 0 }));
        assert_eq!(
            hand.record(2_000, &PEERS).times(|output| matches!(output, Output::Event(EventKind::Merged { .. }))),
            []
        );
    }
}

#[test]
fn votes_belong_to_one_incarnation_and_only_a_refutation_is_a_sign_of_life() {
    let mut hand = Hand::settled(&PEERS);
    hand.now += ms(700);
    for (raise, voter) in [(0, "a"), (1, "b"), (0, "a")] {
        hand.handle_vote(voter, raised(alive("x"), raise), voter, ms(1));
    }
    hand.now += ms(100);
    let grounds = hand.grounds("x");
    assert_eq!(Vec::from_iter(grounds.votes.iter().map(|vote| (vote.accuser.as_str(), vote.age))), [("b", ms(0))]);
    assert_eq!(grounds.last_sign, Some(ms(800)));
    hand.hear("a", &[raised(alive("x"), 2)]);
    assert_eq!(hand.grounds("x").last_sign, Some(ms(0)));
}

#[test]
fn an_application_is_healthy_until_it_says_otherwise() {
    let mut hand = Hand::with(&[]);
    assert!(hand.swim.is_application_healthy());
    hand.swim.set_application_health(false);
    assert!(!hand.swim.is_application_healthy());
}
