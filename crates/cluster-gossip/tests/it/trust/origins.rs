//! Signed broadcasts, and members of which there is no proof yet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_gossip::internal::seal::{PROOF_LEN_MAX, PROOFS, statement_of_broadcast};
use cluster_gossip::internal::wire::{Answer, Datagram, DatagramKind, DatagramWriter, Entry, Request, Update};
use cluster_gossip::internal::{Broadcast, BroadcastId};
use cluster_gossip::{BROADCAST_LEN_MAX, Output, PeerInfo, Proof, SharedNodeRegistry, Swim, SwimConfig};
use cluster_types::{Claim, Facts, Instant, Life, Metadata, Seed, State};

use super::{Names, PEERS, signed, tag, tell, word};
use crate::hand::{BOOT_MS, Hand, alive, ms, node, raised, state};

fn current(name: &str) -> Claim {
    Claim { facts: Facts::NONE.with_feature(PROOFS), ..alive(name) }
}

/// A node that demands proofs. It is linked to four peers, of which the first `featureless` say that they know no
/// proofs.
fn demanding(featureless: usize) -> Hand {
    let (cluster, known) = ("test".parse().unwrap(), Mutex::new(PEERS.map(tag).into()));
    let (config, seed) = (SwimConfig::lan(), Seed::new(5));
    let swim = Swim::new(config, &cluster, current("m"), Metadata::default(), BOOT_MS, seed, Instant::ORIGIN);
    let mut hand = Hand::over(swim.with_seal(Arc::new(Names { own: node("m"), known })));
    for (nth, peer) in PEERS.into_iter().enumerate() {
        let claim = if nth < featureless { alive(peer) } else { current(peer) };
        hand.swim.handle_link_up(hand.now, PeerInfo::from(&claim));
        hand.hear(peer, &[claim]);
    }
    hand.pass(ms(10_000), &PEERS);
    hand.read();
    hand
}

fn broadcast(origin: &str, seq: u64, payload: &[u8]) -> Broadcast {
    Broadcast { id: BroadcastId { origin: node(origin), life: alive(origin).life, seq }, payload: payload.into() }
}

fn signature(signer: &str, broadcast: &Broadcast) -> Proof {
    signed(signer, &statement_of_broadcast(broadcast))
}

fn datagram(broadcast: &Broadcast, proof: Option<&Proof>) -> Vec<u8> {
    let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None);
    assert!(writer.push_broadcast(broadcast, proof));
    writer.finish()
}

/// The outputs of the next 300 ms, after `from` has passed on a broadcast.
fn relay(hand: &mut Hand, from: &str, broadcast: &Broadcast, proof: Option<&Proof>) -> Vec<Output> {
    hand.swim.handle_datagram(hand.now, &node(from), &datagram(broadcast, proof));
    hand.record(300, &PEERS).0.into_iter().map(|(_, output)| output).collect()
}

fn deliveries(outputs: &[Output]) -> usize {
    outputs.iter().filter(|output| matches!(output, Output::Broadcast { .. })).count()
}

/// The signatures with which broadcasts were sent, without repetitions.
fn passed_on(outputs: &[Output]) -> Vec<Option<Proof>> {
    let broadcasts = |output: &Output| match output {
        Output::Datagram { bytes, .. } => Datagram::decode(bytes).unwrap().broadcasts,
        _ => Vec::new(),
    };
    let mut all: Vec<Option<Proof>> = outputs.iter().flat_map(broadcasts).map(|(_, proof)| proof).collect();
    all.dedup();
    all
}

#[test]
fn the_longest_broadcast_fits_into_a_datagram_with_the_longest_signature() {
    let id = BroadcastId { origin: node(&"n".repeat(64)), life: Life::from_raw(u64::MAX), seq: u64::MAX };
    let longest = Broadcast { id, payload: [7; BROADCAST_LEN_MAX].into() };
    let mut writer = DatagramWriter::ack(u64::MAX, Some(Duration::MAX), true).with_clock(u64::MAX);
    assert!(writer.push_broadcast(&longest, Proof::from_bytes(&[7; PROOF_LEN_MAX]).as_ref()));
}

#[test]
fn a_signature_counts_only_for_the_broadcast_that_its_origin_made() {
    let mut hand = demanding(0);
    let real = broadcast("x", 1, b"true");
    let proof = signature("x", &real);
    let (reworded, renumbered) = (broadcast("x", 1, b"false"), broadcast("x", u64::MAX, b"true"));
    for (forged, proof) in [(&reworded, &proof), (&renumbered, &proof), (&real, &signature("a", &real))] {
        let outputs = relay(&mut hand, "a", forged, Some(proof));
        assert_eq!((deliveries(&outputs), passed_on(&outputs)), (0, vec![]));
    }
    assert_eq!(hand.swim.violations(&node("a")), 3);
    let outputs = relay(&mut hand, "b", &real, Some(&proof));
    assert_eq!((deliveries(&outputs), passed_on(&outputs)), (1, vec![Some(proof.clone())]));
    assert_eq!(deliveries(&relay(&mut hand, "c", &real, Some(&proof))), 0, "once");
}

#[test]
fn a_broadcast_waits_for_the_certificate_of_its_origin() {
    let mut hand = demanding(0);
    tell(&mut hand, "b", Update::unproven(current("far")));
    let sent = broadcast("far", 1, b"true");
    let outputs = relay(&mut hand, "b", &sent, Some(&signature("far", &sent)));
    assert_eq!(deliveries(&outputs), 0);
    let token = outputs.iter().find_map(|output| match output {
        Output::Request { token, kind: 38, .. } => Some(*token),
        _ => None,
    });
    hand.swim.handle_answer(hand.now, token.unwrap(), Ok(Answer::Certificates(vec![b"far".to_vec()]).encode()));
    assert_eq!(deliveries(&hand.read()), 1);
}

/// With four, the origin itself says that it signs nothing.
#[test]
fn an_unsigned_copy_is_dropped_whatever_its_origin_and_the_peers_say_of_their_features() {
    for featureless in 0..=PEERS.len() {
        let mut hand = demanding(featureless);
        let outputs = relay(&mut hand, "a", &broadcast("x", 1, b"true"), None);
        assert_eq!((deliveries(&outputs), passed_on(&outputs)), (0, vec![]), "{featureless}");
        assert_eq!(hand.swim.violations(&node("a")), 0, "an honest peer passes on what it has from the origin");
    }
}

#[test]
fn an_unsigned_copy_from_its_origin_is_delivered_and_its_signature_is_still_passed_on() {
    let mut hand = demanding(0);
    let sent = broadcast("x", 1, b"true");
    let outputs = relay(&mut hand, "x", &sent, None);
    assert_eq!((deliveries(&outputs), passed_on(&outputs)), (1, vec![None]));
    let proof = signature("x", &sent);
    let outputs = relay(&mut hand, "c", &sent, Some(&proof));
    assert_eq!((deliveries(&outputs), passed_on(&outputs)), (0, vec![Some(proof)]));
}

/// For two seconds, the peers answer requests for metadata with what `says` gives. Returns whether "far" was published.
fn is_shown(hand: &mut Hand, says: impl Fn(&str) -> Option<Update>) -> bool {
    let mut shown = false;
    for _ in 0..200 {
        for (_, output) in hand.record(10, &PEERS).0 {
            match output {
                Output::Request { to, token, kind, body } => {
                    let entry = |update| Entry { update, metadata: None, gone_for: Duration::ZERO };
                    let answer = match Request::decode(kind, &body).unwrap().value {
                        Request::Metadata(_) => Answer::Entries(says(to.as_str()).map(entry).into_iter().collect()),
                        Request::Certificates(_) => Answer::Certificates(vec![b"far".to_vec()]),
                        _ => Answer::Same,
                    };
                    hand.swim.handle_answer(hand.now, token, Ok(answer.encode()));
                }
                Output::Publish(statement) => shown |= statement.claim().node == node("far"),
                _ => {}
            }
        }
    }
    shown
}

#[test]
fn a_stranger_is_shown_on_its_signature_or_the_word_of_two() {
    let shown_if = |told: Claim, witnesses: &[&str], said: Update| {
        let mut hand = demanding(0);
        ["a", "b"].into_iter().for_each(|teller| tell(&mut hand, teller, Update::unproven(told.clone())));
        is_shown(&mut hand, |peer| witnesses.contains(&peer).then(|| said.clone()))
    };
    let (far, hearsay) = (current("far"), Update::unproven(current("far")));
    assert!(!shown_if(far.clone(), &["a"], hearsay.clone()));
    assert!(shown_if(far.clone(), &["a", "b"], hearsay.clone()));
    assert!(shown_if(far.clone(), &["a"], word(far.clone())));
    assert!(!shown_if(far, &["a"], Update { proof: Some(signed("far", b"other words")), ..hearsay.clone() }));
    assert!(!shown_if(alive("far"), &PEERS, hearsay), "it was told of as one that signs nothing");
}

/// Joins through `a`, which lists `z` as failed and answers every request for metadata with `says`. Returns whether `z` is
/// proven when the join has ended, and a minute later.
fn is_failed_member_proven(says: impl Fn(&str) -> Option<Update>) -> [bool; 2] {
    let (mut hand, registry) = (demanding(0), SharedNodeRegistry::new(node("m")));
    let entry = |update| Entry { update, metadata: None, gone_for: Duration::ZERO };
    hand.swim.join(&node("a"));
    let is_proven = || registry.snapshot().member("z").expect("it is listed").is_proven;
    let mut when_joined = None;
    for _ in 0..6_000 {
        for output in hand.read() {
            let (to, token, request) = match output {
                Output::Request { to, token, kind, body } => (to, token, Request::decode(kind, &body).unwrap().value),
                Output::Publish(statement) => {
                    registry.apply(hand.now, statement);
                    continue;
                }
                Output::Joined { .. } => {
                    when_joined = Some(is_proven());
                    continue;
                }
                _ => continue,
            };
            let answer = match request {
                Request::Join(_) => Answer::Entries(vec![entry(Update::unproven(state(current("z"), State::Failed)))]),
                Request::Metadata(_) => Answer::Entries(says(to.as_str()).map(entry).into_iter().collect()),
                Request::Certificates(_) => Answer::Certificates(vec![b"z".to_vec()]),
                _ => continue,
            };
            hand.swim.handle_answer(hand.now, token, Ok(answer.encode()));
        }
        hand.pass(ms(10), &PEERS);
    }
    assert_eq!(hand.state_of("z"), State::Failed);
    [when_joined.expect("the join ends"), is_proven()]
}

#[test]
fn a_failed_member_is_proven_by_its_signature_or_the_word_of_two_but_not_by_the_seed_alone() {
    let unsigned = || Update::unproven(state(current("z"), State::Failed));
    assert_eq!(is_failed_member_proven(|_| None), [false; 2]);
    assert_eq!(is_failed_member_proven(|peer| (peer == "a").then(unsigned)), [false; 2]);
    assert_eq!(is_failed_member_proven(|peer| (peer == "a").then(|| word(current("z")))), [true; 2]);
    assert!(is_failed_member_proven(|peer| ["a", "c"].contains(&peer).then(unsigned))[1]);
}

/// Verdicts are not signed, and a higher incarnation wins.
#[test]
fn a_verdict_that_rewrites_a_member_that_is_down_is_unproven() {
    let rewrites = [
        (State::Left, current("x"), false),
        (State::Failed, alive("x"), false),
        (State::Failed, Claim { meta_version: 7, ..current("x") }, false),
        (State::Failed, current("x"), true),
    ];
    for (down, rewritten, is_proven) in rewrites {
        let mut hand = demanding(0);
        if down == State::Left {
            tell(&mut hand, "x", word(state(current("x"), down)));
        } else {
            hand.pass(ms(120_000), &PEERS[..3]);
        }
        assert_eq!(hand.state_of("x"), down);
        hand.read();
        tell(&mut hand, "a", Update::unproven(state(raised(rewritten, 1), State::Failed)));
        assert_eq!(hand.published().pop().map(|it| it.member.is_proven), Some(is_proven), "{down}");
    }
}

#[test]
fn a_node_vouches_for_a_failed_member_whose_metadata_it_lacks() {
    let (mut hand, changed) = (demanding(0), Claim { meta_version: 2, ..current("x") });
    tell(&mut hand, "x", word(changed.clone()));
    hand.pass(ms(120_000), &PEERS[..3]);
    assert_eq!(hand.state_of("x"), State::Failed);
    let (kind, body) = Request::Metadata(vec![node("x")]).encode();
    let (kind, body) = hand.swim.handle_request(hand.now, &(&current("a")).into(), kind, &body).expect("an answer");
    let entry = Entry { update: word(changed), metadata: None, gone_for: Duration::ZERO };
    assert_eq!(Answer::decode(kind, &body).unwrap().value, Answer::Entries(vec![entry]));
}
