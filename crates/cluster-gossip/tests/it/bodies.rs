//! Missing metadata: which node is asked for it, how often, and when a newcomer is introduced.

use cluster_gossip::Output;
use cluster_gossip::internal::wire::{Answer, Entry, Request, Update};
use cluster_types::{Claim, Life, Metadata, NodeId, State};

use crate::hand::{Hand, alive, ms, node, state};

/// A member that announces metadata of this version.
fn saying(name: &str, version: u32) -> Claim {
    Claim { meta_version: version, ..alive(name) }
}

fn body(role: &str) -> Metadata {
    Metadata::new([("role".to_owned(), role.to_owned())]).expect("it is short")
}

/// Which nodes were asked for whose metadata since the last call, with the tokens for the answers.
fn asked(hand: &mut Hand) -> Vec<(String, Vec<String>, cluster_gossip::RequestToken)> {
    let names = |nodes: Vec<NodeId>| nodes.iter().map(NodeId::to_string).collect::<std::collections::BTreeSet<_>>();
    let requests = hand.read().into_iter().filter_map(|output| match output {
        Output::Request { to, token, kind, body } => match Request::decode(kind, &body).expect("a request").value {
            Request::Metadata(nodes) => Some((to.to_string(), names(nodes).into_iter().collect(), token)),
            _ => None,
        },
        _ => None,
    });
    requests.collect()
}

/// The members introduced since the last call, and their roles.
fn introduced(hand: &mut Hand) -> Vec<(String, Option<String>)> {
    let published = hand.read().into_iter().filter_map(|output| match output {
        Output::Publish(statement) => {
            let role = statement.member.metadata.value("role").map(str::to_owned);
            Some((statement.member.node().to_string(), role))
        }
        _ => None,
    });
    published.collect()
}

fn answer(hand: &mut Hand, token: cluster_gossip::RequestToken, of: &[(&str, u32, &str)]) {
    let entries = of.iter().map(|(name, version, role)| Entry {
        update: Update::unproven(saying(name, *version)),
        metadata: Some(body(role)),
        gone_for: ms(0),
    });
    let answer = Answer::Entries(entries.collect()).encode();
    hand.swim.handle_answer(hand.now, token, Ok(answer));
}

#[test]
fn missing_metadata_is_requested_in_one_batch_from_the_peer_that_announced_it() {
    let mut hand = Hand::with(&["a", "b"]);
    hand.hear("a", &[saying("x", 1), saying("y", 1)]);
    hand.hear("b", &[saying("z", 3)]);
    hand.pass(ms(10), &["a", "b"]);
    let asked = asked(&mut hand);
    let told: Vec<_> = asked.iter().map(|(to, nodes, _)| (to.as_str(), nodes.join(" "))).collect();
    assert_eq!(told, [("a", "x y".to_owned()), ("b", "z".to_owned())]);
}

#[test]
fn a_newcomer_is_introduced_with_its_metadata() {
    let mut hand = Hand::with(&["a"]);
    hand.hear("a", &[saying("x", 1)]);
    hand.pass(ms(10), &["a"]);
    let (_, _, token) = asked(&mut hand).pop().expect("it is asked for");
    hand.pass(ms(100), &["a"]);
    assert_eq!(introduced(&mut hand), []);
    answer(&mut hand, token, &[("x", 1, "leader")]);
    assert_eq!(introduced(&mut hand), [("x".to_owned(), Some("leader".to_owned()))]);
}

#[test]
fn a_newcomer_whose_metadata_takes_too_long_is_introduced_without() {
    let mut hand = Hand::with(&["a"]);
    hand.hear("a", &[saying("x", 1)]);
    hand.pass(ms(499), &["a"]);
    assert_eq!(introduced(&mut hand), []);
    hand.pass(ms(1), &["a"]);
    assert_eq!(introduced(&mut hand), [("x".to_owned(), None)]);
    assert!(hand.swim.member(&node("x")).is_some());
}

/// Members without metadata, and members that are known already, do not wait.
#[test]
fn only_newcomers_with_metadata_wait() {
    let mut hand = Hand::with(&["a"]);
    hand.hear("a", &[alive("x")]);
    assert_eq!(introduced(&mut hand), [("x".to_owned(), None)]);
    hand.hear("a", &[saying("x", 1)]);
    assert_eq!(introduced(&mut hand), [("x".to_owned(), None)]);
}

/// Metadata that no nearby node has is requested again, at growing intervals.
#[test]
fn unanswered_metadata_requests_are_retried_with_backoff() {
    let mut hand = Hand::with(&["a"]);
    hand.hear("a", &[saying("x", 1)]);
    let mut times = Vec::new();
    for step in 0..200 {
        hand.pass(ms(50), &["a"]);
        times.extend(asked(&mut hand).iter().map(|_| step * 50 + 50));
    }
    // After 10 and 110 ms; every 50 ms until it is introduced; then another 100, 200, 400, 800, 1,600 and 3,200 ms later.
    let awaited = (150..=550).step_by(50);
    assert_eq!(times, Vec::from_iter([50].into_iter().chain(awaited).chain([650, 850, 1_250, 2_050, 3_650, 6_850])));
}

#[test]
fn a_member_from_a_comparison_waits_for_its_metadata_but_one_from_a_join_does_not() {
    let listed = || vec![Entry { update: Update::unproven(saying("x", 1)), metadata: None, gone_for: ms(0) }];
    let mut hand = Hand::with(&["a"]);
    let (kind, body) = Request::Push(listed()).encode();
    hand.swim.handle_request(hand.now, &(&alive("a")).into(), kind, &body);
    assert_eq!(introduced(&mut hand), []);

    let mut hand = Hand::with(&["a"]);
    hand.swim.join(&node("a"));
    let Some(Output::Request { token, .. }) = hand.read().pop() else { panic!("no request to join") };
    hand.swim.handle_answer(hand.now, token, Ok(Answer::Entries(listed()).encode()));
    assert_eq!(introduced(&mut hand), [("x".to_owned(), None)]);
}

/// A core that knows of `x`, which is down and whose metadata it lacks.
fn with_down_member(peers: &[&str], down: State) -> Hand {
    let mut hand = Hand::with(peers);
    // It takes two peers to tell of a failed member.
    peers.iter().for_each(|peer| hand.hear(peer, &[state(saying("x", 2), down)]));
    assert_eq!(hand.state_of("x"), down);
    hand
}

#[test]
fn the_peers_are_asked_in_turn_about_a_member_that_is_down_and_not_for_ever() {
    let mut hand = with_down_member(&["a", "b"], State::Failed);
    let mut peers = String::new();
    for _ in 0..600 {
        hand.pass(ms(1_000), &["a", "b"]);
        peers.extend(asked(&mut hand).into_iter().map(|(peer, ..)| peer));
    }
    assert_eq!(peers, "ab".repeat(8));
}

#[test]
fn a_member_that_is_down_gets_only_the_metadata_of_its_listed_life_and_version_and_is_not_probed() {
    for down in [State::Failed, State::Left] {
        let mut hand = with_down_member(&["a", "b"], down);
        let earlier_life = Claim { life: Life::new(1, 1), ..saying("x", 2) };
        for (claim, is_taken) in [(saying("x", 1), false), (earlier_life, false), (saying("x", 2), true)] {
            hand.pass(ms(4_000), &["a", "b"]);
            let (_, _, token) = asked(&mut hand).pop().expect("it is asked for");
            let entry = Entry { update: Update::unproven(claim), metadata: Some(body("store")), gone_for: ms(0) };
            hand.swim.handle_answer(hand.now, token, Ok(Answer::Entries(vec![entry]).encode()));
            let expected = is_taken.then(|| ("x".to_owned(), Some("store".to_owned())));
            assert_eq!(introduced(&mut hand), Vec::from_iter(expected));
        }
        hand.pass(ms(60_000), &["a", "b"]);
        assert!(asked(&mut hand).is_empty() && hand.state_of("x") == down);
        assert!(hand.swim.wanted_links().iter().all(|(peer, _)| *peer != node("x")));
    }
}

/// Each answer has room for only some of them.
#[test]
fn the_rounds_go_on_while_they_bring_something() {
    let mut hand = Hand::with(&["a"]);
    let names = Vec::from_iter((0..40).map(|number| format!("x{number}")));
    names.iter().for_each(|name| hand.hear("a", &[state(saying(name, 1), State::Left)]));
    for name in &names {
        hand.pass(ms(100), &["a"]);
        let (_, _, token) = asked(&mut hand).pop().expect("it is asked for");
        answer(&mut hand, token, &[(name, 1, "store")]);
    }
    assert!(names.iter().all(|name| hand.swim.member(&node(name)).is_some_and(|member| member.metadata_arrived)));
}
