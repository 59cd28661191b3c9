//! Which statements are believed from which members, when statements are signed.

mod attacks;
mod certificates;
mod origins;
mod overtaken;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_gossip::internal::seal::{statement_of, statement_of_vote};
use cluster_gossip::internal::wire::{Answer, DatagramKind, Entry, Request, Update};
use cluster_gossip::{CertificateTag, Checked, PeerInfo, Proof, Seal, Vote};
use cluster_types::{Claim, Incarnation, Life, Metadata, NodeId, State};

use crate::hand::{Hand, alive, ms, node, raised, state};
use certificates::certificate_of;

/// Signs with its own name and a sum of the statement, and knows some certificates.
#[derive(Debug)]
struct Names {
    own: NodeId,
    known: Mutex<BTreeSet<u64>>,
}

fn tag(name: &str) -> u64 {
    name.bytes().fold(1, |tag, byte| tag * 257 + u64::from(byte))
}

fn signed(name: &str, statement: &[u8]) -> Proof {
    let sum = statement.iter().fold(7_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(*byte)));
    Proof::new(CertificateTag(tag(name)), &[name.as_bytes(), &sum.to_le_bytes()].concat())
}

impl Seal for Names {
    fn sign(&self, statement: &[u8]) -> Option<Proof> {
        Some(signed(self.own.as_str(), statement))
    }

    fn check(&self, signer: &NodeId, statement: &[u8], proof: &Proof) -> Checked {
        if !self.known.lock().unwrap().contains(&proof.certificate().0) {
            return Checked::Unknown;
        }
        if *proof == signed(signer.as_str(), statement) { Checked::Proven } else { Checked::Forged }
    }

    fn certificate(&self, certificate: CertificateTag) -> Option<Vec<u8>> {
        (certificate.0 == tag(self.own.as_str())).then(|| self.own.as_str().as_bytes().to_vec())
    }

    fn learn(&self, certificate: &[u8]) -> bool {
        let name = std::str::from_utf8(certificate).unwrap_or_default();
        self.known.lock().unwrap().insert(tag(name))
    }
}

const PEERS: [&str; 4] = ["a", "b", "c", "x"];

/// A node that is linked to four peers and has their certificates, and no others.
fn sealed() -> Hand {
    let known = Mutex::new(PEERS.iter().chain(&["m"]).map(|name| tag(name)).collect());
    let mut hand = Hand::sealed(&PEERS, Arc::new(Names { own: node("m"), known }));
    hand.pass(ms(10_000), &PEERS);
    hand.read();
    hand
}

fn held(hand: &Hand, name: &str) -> Option<(State, Incarnation)> {
    hand.swim.member(&node(name)).map(|member| (member.state(), member.claim.incarnation))
}

fn word(claim: Claim) -> Update {
    let proof = Some(signed(claim.node.as_str(), &statement_of(&claim)));
    Update { claim, vote: None, proof }
}

fn vote_of(accuser: &str, subject: Claim, silence: Duration) -> Update {
    let claim = state(subject, State::Suspect);
    let Claim { node: accuser, life, .. } = alive(accuser);
    let vote = Vote { accuser, life, sign_ms: 5, silence, unanswered: silence, age: Duration::ZERO, ended: false };
    let proof = Some(signed(vote.accuser.as_str(), &statement_of_vote(&claim, &vote)));
    Update { claim, vote: Some(vote), proof }
}

fn tell(hand: &mut Hand, from: &str, update: Update) {
    hand.receive(from, DatagramKind::Gossip, 0, None, &[update]);
}

/// The requests to peers since the last call.
fn asked(hand: &mut Hand) -> Vec<(String, Request)> {
    let request = |output| match output {
        cluster_gossip::Output::Request { to, kind, body, .. } => {
            Some((to.to_string(), Request::decode(kind, &body).expect("a request").value))
        }
        _ => None,
    };
    hand.read().into_iter().filter_map(request).collect()
}

#[test]
fn a_leave_counts_only_when_sent_or_signed_by_the_leaving_member() {
    let mut hand = sealed();
    let left = state(raised(alive("x"), 1), State::Left);
    for forged in [None, Some(signed("a", &statement_of(&left))), Some(signed("x", b"something else"))] {
        tell(&mut hand, "a", Update { claim: left.clone(), vote: None, proof: forged });
        assert_eq!(held(&hand, "x").unwrap().0, State::Alive);
    }
    let stats = hand.swim.stats();
    assert_eq!((stats.unproven, stats.forged, hand.swim.violations(&node("a"))), (1, 2, 2), "unsigned is no lie");
    tell(&mut hand, "a", word(left.clone()));
    assert_eq!(held(&hand, "x").unwrap().0, State::Left);
    // Over the member's own link, it needs no signature.
    let mut hand = sealed();
    tell(&mut hand, "x", Update::unproven(left));
    assert_eq!(held(&hand, "x").unwrap().0, State::Left);
}

#[test]
fn a_statement_counts_only_for_its_author() {
    let mut hand = sealed();
    let elsewhere = Claim { addr: "10.9.9.9:9".parse().unwrap(), ..raised(alive("x"), 1) };
    let reborn = Claim { life: Life::new(1_895_000_000_000, 9), ..raised(alive("x"), 9) };
    for claim in [raised(alive("x"), 1), elsewhere, reborn.clone(), Claim { meta_version: 1, ..alive("x") }] {
        let before = hand.swim.member(&node("x")).cloned();
        tell(&mut hand, "b", Update::unproven(claim.clone()));
        assert_eq!(hand.swim.member(&node("x")).cloned(), before, "{claim:?}");
    }
    assert_eq!(hand.swim.violations(&node("b")), 0, "a member that joined through others has no signatures");
    tell(&mut hand, "b", word(reborn.clone()));
    assert_eq!(hand.swim.member(&node("x")).unwrap().claim, reborn);
    // It is passed on with its signature.
    hand.pass(ms(300), &PEERS);
    let told = hand.sent().into_iter().flat_map(|(_, datagram)| datagram.updates);
    let told: Vec<Update> = told.filter(|update| update.claim == reborn).collect();
    assert!(!told.is_empty() && told.iter().all(|update| *update == word(reborn.clone())), "{told:?}");
    // An unknown member is accepted without a signature.
    tell(&mut hand, "b", Update::unproven(alive("y")));
    assert_eq!(held(&hand, "y").unwrap().0, State::Alive);
}

#[test]
fn a_vote_counts_only_for_the_voter_that_signed_it() {
    let mut hand = sealed();
    let genuine = vote_of("b", alive("x"), ms(2_000));
    let votes = |hand: &Hand| hand.swim.explain(hand.now, &node("x")).unwrap().votes.len();
    let others = [
        Update { proof: None, ..genuine.clone() },
        Update { proof: Some(signed("a", b"")), ..genuine.clone() },
        Update {
            claim: raised(genuine.claim.clone(), 0),
            vote: vote_of("c", alive("x"), ms(1)).vote,
            ..genuine.clone()
        },
        Update { vote: vote_of("b", alive("x"), ms(40_000)).vote, ..genuine.clone() },
    ];
    for other in others {
        tell(&mut hand, "a", other.clone());
        assert_eq!((votes(&hand), held(&hand, "x").unwrap().0), (0, State::Alive), "{other:?}");
    }
    assert_eq!(hand.swim.violations(&node("a")), 3);
    tell(&mut hand, "a", genuine.clone());
    assert_eq!((votes(&hand), held(&hand, "x").unwrap().0), (1, State::Suspect));
    // It is passed on with its signature.
    let told = hand.sent().into_iter().flat_map(|(_, datagram)| datagram.updates);
    let told: Vec<_> = told.filter(|update| update.vote.is_some()).map(|update| update.proof).collect();
    assert!(!told.is_empty() && told.iter().all(|proof| *proof == genuine.proof), "{told:?}");
    // A node ignores votes in its own name: it knows best what it said.
    let mut hand = sealed();
    tell(&mut hand, "a", vote_of("m", alive("x"), ms(2_000)));
    assert_eq!(held(&hand, "x").unwrap().0, State::Alive);
}

/// A member could never refute an accusation that goes beyond its own claim. This node asks for that claim, once a
/// second.
#[test]
fn no_member_is_accused_beyond_its_own_statement() {
    let mut hand = sealed();
    for beyond in [raised(alive("x"), 3), Claim { life: Life::new(1, 77), ..raised(alive("x"), 1) }] {
        hand.pass(ms(2_000), &PEERS);
        hand.read();
        for _ in 0..3 {
            tell(&mut hand, "a", vote_of("b", beyond.clone(), ms(2_000)));
            tell(&mut hand, "a", Update::unproven(state(beyond.clone(), State::Failed)));
        }
        assert_eq!(held(&hand, "x").unwrap().0, State::Alive);
        let words: Vec<_> =
            asked(&mut hand).into_iter().filter(|(_, r)| *r == Request::Metadata(vec![node("x")])).collect();
        assert_eq!(words.len(), 1, "{words:?}");
    }
    // The member has made that claim meanwhile, so the accusation was correct.
    tell(&mut hand, "c", word(raised(alive("x"), 3)));
    tell(&mut hand, "a", vote_of("b", raised(alive("x"), 3), ms(2_000)));
    assert_eq!(held(&hand, "x").unwrap().0, State::Suspect);
    // A peer that asks for its claim now gets it, with its signature.
    let peer = PeerInfo::from(&alive("c"));
    let (kind, body) = Request::Metadata(vec![node("x")]).encode();
    let (kind, body) = hand.swim.handle_request(hand.now, &peer, kind, &body).unwrap();
    let Answer::Entries(entries) = Answer::decode(kind, &body).unwrap().value else { panic!("no entries") };
    assert_eq!(entries[0].update, word(raised(alive("x"), 3)));
}

/// One member's word that an unknown node is dead is hearsay; two are news.
#[test]
fn the_failure_of_an_unknown_node_needs_two_reports() {
    let mut hand = sealed();
    let failed = Update::unproven(state(alive("y"), State::Failed));
    for _ in 0..3 {
        tell(&mut hand, "a", failed.clone());
        assert_eq!(held(&hand, "y"), None);
    }
    tell(&mut hand, "b", failed.clone());
    assert_eq!(held(&hand, "y").unwrap().0, State::Failed);
    let mut hand = sealed();
    tell(&mut hand, "a", failed.clone());
    hand.pass(ms(37_800), &PEERS);
    tell(&mut hand, "a", failed);
    assert_eq!(held(&hand, "y").unwrap().0, State::Failed, "for so long nobody has said otherwise");
}

/// A member that keeps lying is ignored for a minute, except for what it says about itself.
#[test]
fn a_member_that_goes_on_lying_is_not_listened_to() {
    let mut hand = sealed();
    let lie = |nth: u64| {
        let claim = state(raised(alive("x"), nth), State::Left);
        Update { claim, vote: None, proof: Some(signed("x", b"made up")) }
    };
    for nth in 1..=8 {
        tell(&mut hand, "a", lie(nth));
    }
    assert_eq!(hand.swim.muted_until(&node("a")), None, "eight are tolerated in a minute");
    tell(&mut hand, "a", lie(9));
    assert_eq!(hand.swim.muted_until(&node("a")), Some(hand.now + Duration::from_secs(60)));
    tell(&mut hand, "a", Update::unproven(alive("y")));
    assert_eq!((held(&hand, "y"), hand.swim.stats().muted), (None, 1));
    tell(&mut hand, "a", word(raised(alive("a"), 1)));
    assert_eq!(held(&hand, "a").unwrap().1, raised(alive("a"), 1).incarnation, "of itself it may speak");
    hand.pass(ms(61_000), &PEERS);
    tell(&mut hand, "a", Update::unproven(alive("y")));
    assert_eq!(held(&hand, "y").unwrap().0, State::Alive);
}

/// A node whose accusation goes beyond its own claim sends that claim to the accuser, and does not raise its
/// incarnation.
#[test]
fn an_accusation_beyond_the_own_statement_is_answered_with_that_statement() {
    let mut hand = sealed();
    let before = hand.swim.own().incarnation;
    tell(&mut hand, "a", vote_of("b", raised(alive("m"), 1 << 19), ms(2_000)));
    assert_eq!(hand.swim.own().incarnation, before);
    let own = hand.swim.own().clone();
    let told = |hand: &mut Hand| {
        hand.sent().iter().filter(|(to, d)| to == "a" && d.updates.iter().any(|u| u.claim == own)).count()
    };
    assert_eq!(told(&mut hand), 1);
    // Two nodes that both insist do not correct each other as fast as the network allows.
    for _ in 0..5 {
        tell(&mut hand, "a", vote_of("b", raised(alive("m"), 1 << 19), ms(2_000)));
    }
    assert_eq!(told(&mut hand), 0);
    // It refutes an accusation at its own incarnation.
    tell(&mut hand, "a", vote_of("b", alive("m"), ms(2_000)));
    assert!(hand.swim.own().incarnation > before);
}

/// A newcomer may hear things about an unknown member that the member could never refute. The member's own claim,
/// signed or over its own link, replaces them.
#[test]
fn a_claim_by_the_subject_overrides_an_unproven_one_with_a_higher_incarnation() {
    let both = [State::Suspect, State::Alive];
    for (over_its_link, made_up) in both.into_iter().flat_map(|made_up| [(true, made_up), (false, made_up)]) {
        let mut hand = sealed();
        tell(&mut hand, "a", Update::unproven(state(raised(alive("y"), 1 << 19), made_up)));
        assert_eq!(held(&hand, "y").unwrap().0, made_up);
        hand.read();
        if over_its_link {
            hand.link("y");
        } else {
            let token = certificate_of(&mut hand, "y");
            hand.swim.handle_answer(hand.now, token, Ok(Answer::Certificates(vec![b"y".to_vec()]).encode()));
            (0..2).for_each(|_| tell(&mut hand, "c", word(alive("y"))));
            assert_ne!(held(&hand, "y").unwrap().1, alive("y").incarnation, "one sender may just be behind");
            tell(&mut hand, "b", word(alive("y")));
            assert_ne!(held(&hand, "y").unwrap().1, alive("y").incarnation, "old gossip may still go round");
            hand.now += ms(3_150);
            tell(&mut hand, "b", word(alive("y")));
        }
        assert_eq!(held(&hand, "y"), Some((State::Alive, alive("y").incarnation)));
        let taken_back = |output: &cluster_gossip::Output| match output {
            cluster_gossip::Output::Publish(statement) => statement.withdraws && *statement.member.node() == node("y"),
            _ => false,
        };
        assert!(hand.read().iter().any(taken_back), "subscribers hear it");
    }
    // An accusation at the incarnation that the member has announced stands until it is refuted.
    let mut hand = sealed();
    tell(&mut hand, "a", Update::unproven(state(alive("y"), State::Suspect)));
    hand.link("y");
    assert_eq!(held(&hand, "y").unwrap().0, State::Suspect);
}

/// An accusation of a former life, whose incarnation equals the first one of the present life. It is outdated, and its
/// sender is not lying.
#[test]
fn an_accusation_of_a_former_life_is_old_news_and_no_lie() {
    let mut hand = sealed();
    let former = alive("x");
    let present = Claim { life: Life::new(1_895_000_000_000, 9), ..alive("x") };
    hand.swim.handle_link_up(hand.now, PeerInfo::from(&present));
    tell(&mut hand, "a", word(raised(present.clone(), 1)));
    tell(&mut hand, "a", vote_of("c", raised(present, 1), ms(2_000)));
    assert_eq!(held(&hand, "x").unwrap().0, State::Suspect);
    tell(&mut hand, "a", vote_of("b", raised(former, 1), ms(2_000)));
    assert_eq!(hand.swim.explain(hand.now, &node("x")).unwrap().votes.len(), 1, "of another process");
    assert_eq!((hand.swim.violations(&node("a")), hand.swim.stats().forged), (0, 0));
}

/// A key that cannot sign: what its holder says itself counts here, but is not passed on, because no other member could
/// believe it.
#[test]
fn an_unsigned_accusation_counts_over_its_own_link_and_goes_no_further() {
    let mut hand = sealed();
    let unsigned = Update { proof: None, ..vote_of("b", alive("x"), ms(2_000)) };
    tell(&mut hand, "a", unsigned.clone());
    assert_eq!(held(&hand, "x").unwrap().0, State::Alive);
    tell(&mut hand, "b", unsigned);
    assert_eq!(held(&hand, "x").unwrap().0, State::Suspect);
    hand.pass(ms(1_000), &["a", "b", "c"]);
    // The suspect itself is told in every datagram.
    let to_others = hand.sent().into_iter().filter(|(to, _)| to != "x");
    let told: Vec<Update> = to_others.flat_map(|(_, datagram)| datagram.updates).collect();
    let of_b = |update: &&Update| update.vote.as_ref().is_some_and(|vote| vote.accuser == node("b"));
    assert_eq!(told.iter().filter(of_b).count(), 0, "{told:?}");
    // The suspicion itself is passed on, or the suspect could not refute it.
    let suspicions = told.iter().filter(|update| update.claim == state(alive("x"), State::Suspect)).count();
    assert!(suspicions > 0, "{told:?}");
}

/// A peer that links to a leaving node must not receive a signature that it would take for a forged one.
#[test]
fn a_hello_of_a_leaver_is_no_lie() {
    let known = Mutex::new(BTreeSet::from([tag("x")]));
    let mut leaver = Hand::named("x", &["m"], Arc::new(Names { own: node("x"), known }));
    leaver.swim.leave(leaver.now);
    let hello = leaver.swim.as_peer();
    assert_eq!(hello.proof, None, "it signs that it leaves, and a hello says that it is there");
    let mut hand = sealed();
    hand.swim.handle_link_up(hand.now, PeerInfo { incarnation: raised(alive("x"), 1).incarnation, ..hello });
    assert_eq!((hand.swim.violations(&node("x")), hand.swim.stats().forged), (0, 0));
}

/// What one member says about unknown nodes is forgotten if no other member confirms it, or if the nodes turn out to be
/// alive.
#[test]
fn hearsay_does_not_keep() {
    let mut hand = sealed();
    for i in 0..1_100 {
        tell(&mut hand, "a", Update::unproven(state(alive(&format!("ghost{i}")), State::Failed)));
    }
    let failed = Update::unproven(state(alive("y"), State::Failed));
    for from in ["b", "c"] {
        tell(&mut hand, from, failed.clone());
    }
    assert_eq!(held(&hand, "y"), None, "there is no room for more");
    hand.pass(ms(80_000), &PEERS);
    tell(&mut hand, "b", failed.clone());
    assert_eq!(held(&hand, "y"), None);
    tell(&mut hand, "c", failed);
    assert_eq!(held(&hand, "y").unwrap().0, State::Failed);
}

#[test]
fn metadata_that_comes_with_an_accusation_counts_only_for_its_own_version() {
    let versioned = |meta_version| Claim { meta_version, ..alive("x") };
    for (version, arrives) in [(1, false), (2, true), (3, false)] {
        let mut hand = sealed();
        tell(&mut hand, "x", word(versioned(2)));
        let update = Update::unproven(state(versioned(version), State::Suspect));
        let metadata = Metadata::new([("version".to_owned(), version.to_string())]).ok();
        let (kind, body) = Request::Push(vec![Entry { update, metadata, gone_for: ms(0) }]).encode();
        hand.swim.handle_request(hand.now, &PeerInfo::from(&alive("a")), kind, &body);
        let x = hand.swim.member(&node("x")).expect("a member");
        assert_eq!((x.claim.meta_version, x.metadata_arrived), (2, arrives), "metadata of version {version}");
    }
}
