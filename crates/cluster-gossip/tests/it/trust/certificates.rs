//! Statements that were signed with a certificate that this node does not have yet.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cluster_gossip::internal::wire::{Answer, Request, Update};
use cluster_gossip::{CertificateTag, PeerInfo, Proof};
use cluster_types::State;

use super::{Names, PEERS, asked, held, sealed, tag, tell, vote_of, word};
use crate::hand::{Hand, alive, ms, node, raised};

/// An unknown certificate is requested from the peer that sent the statement, which counts once the certificate has
/// arrived.
#[test]
fn a_vote_signed_with_an_unknown_certificate_waits_for_that_certificate() {
    let mut hand = sealed();
    tell(&mut hand, "b", Update::unproven(alive("far")));
    hand.read();
    let vote = vote_of("far", alive("x"), ms(2_000));
    tell(&mut hand, "b", vote.clone());
    tell(&mut hand, "c", vote);
    assert_eq!(held(&hand, "x").unwrap().0, State::Alive);
    let wanted = Request::Certificates(vec![CertificateTag(tag("far"))]);
    let mut requests = hand.read().into_iter().filter_map(|output| match output {
        cluster_gossip::Output::Request { to, token, kind, body } => {
            let request = Request::decode(kind, &body).expect("a request").value;
            (request == wanted).then(|| (to.to_string(), token))
        }
        _ => None,
    });
    let (first, second) = (requests.next().unwrap(), requests.next().unwrap());
    assert_eq!((first.0.as_str(), second.0.as_str(), requests.next()), ("b", "c", None));
    drop(requests);
    let (kind, body) = Answer::Certificates(vec![b"far".to_vec()]).encode();
    hand.swim.handle_answer(hand.now, first.1, Ok((kind, body)));
    assert_eq!(held(&hand, "x").unwrap().0, State::Suspect);
    // A statement that had to wait for its certificate is not held against its sender.
    assert_eq!(hand.swim.violations(&node("b")), 0);
    // This node provides its own certificate.
    let peer = PeerInfo::from(&alive("c"));
    let (kind, body) = Request::Certificates(vec![CertificateTag(tag("m")), CertificateTag(7)]).encode();
    let (kind, body) = hand.swim.handle_request(hand.now, &peer, kind, &body).unwrap();
    assert_eq!(Answer::decode(kind, &body).unwrap().value, Answer::Certificates(vec![b"m".to_vec()]));
}

/// Makes the core request a member's certificate; returns the request.
pub(super) fn certificate_of(hand: &mut Hand, name: &str) -> cluster_gossip::RequestToken {
    tell(hand, "b", vote_of(name, alive("x"), ms(2_000)));
    let last = hand.read().into_iter().rev().find_map(|output| match output {
        cluster_gossip::Output::Request { token, kind: 38, .. } => Some(token),
        _ => None,
    });
    last.expect("a request")
}

/// A member has a new certificate, but its link is older. What it says counts here at once, and is passed on as proven
/// once the certificate is known.
#[test]
fn a_statement_under_a_new_certificate_is_relayed_when_that_has_come() {
    let mut hand = sealed();
    let renewed = raised(alive("x"), 1);
    let proof = Proof::new(CertificateTag(tag("x'")), b"as x signs now");
    tell(&mut hand, "x", Update { claim: renewed.clone(), vote: None, proof: Some(proof) });
    assert_eq!(held(&hand, "x").unwrap().1, renewed.incarnation);
    let asked = asked(&mut hand);
    assert!(asked.contains(&("x".to_owned(), Request::Certificates(vec![CertificateTag(tag("x'"))]))), "{asked:?}");
    // Once the claim is signed with a known certificate, it is sent to any member that claims more about the subject.
    hand.pass(ms(3_000), &PEERS);
    tell(&mut hand, "x", word(renewed.clone()));
    hand.read();
    for unproven in [Update::unproven(raised(alive("x"), 9)), vote_of("b", raised(alive("x"), 9), ms(2_000))] {
        hand.pass(ms(200), &PEERS);
        hand.read();
        tell(&mut hand, "a", unproven);
        let told = hand.sent().into_iter().filter(|(to, _)| to == "a").flat_map(|(_, datagram)| datagram.updates);
        assert_eq!(told.collect::<Vec<_>>(), [word(renewed.clone())]);
    }
}

/// Like the previous test, to the end: the certificate arrives, and the others receive the claim with its signature.
#[test]
fn a_statement_relayed_unsigned_is_relayed_again_when_its_certificate_comes() {
    let known = Mutex::new(BTreeSet::from([tag("m")]));
    let mut hand = Hand::sealed(&PEERS, Arc::new(Names { own: node("m"), known }));
    hand.pass(ms(10_000), &PEERS);
    hand.read();
    let renewed = raised(alive("x"), 1);
    tell(&mut hand, "x", word(renewed.clone()));
    let of_renewed = |hand: &mut Hand| -> Vec<Option<Proof>> {
        let told = hand.sent().into_iter().flat_map(|(_, datagram)| datagram.updates);
        told.filter(|update| update.claim == renewed).map(|update| update.proof).collect()
    };
    let token = std::iter::from_fn(|| hand.swim.poll_output()).find_map(|output| match output {
        cluster_gossip::Output::Request { token, kind: 38, .. } => Some(token),
        _ => None,
    });
    assert!(of_renewed(&mut hand).iter().all(Option::is_none));
    let answer = Answer::Certificates(vec![b"x".to_vec()]).encode();
    hand.swim.handle_answer(hand.now, token.expect("an output"), Ok(answer));
    let told = of_renewed(&mut hand);
    assert!(!told.is_empty() && told.iter().all(Option::is_some), "{told:?}");
}
