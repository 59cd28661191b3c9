//! Members that are gone: they are reaped after their time, outdated news does not bring them back, and those that
//! return after a partition are reported as one merge.

use std::time::Duration;

use cluster_gossip::Output;
use cluster_gossip::internal::wire::DatagramKind::Gossip;
use cluster_types::limits::MEMBERS_MAX;
use cluster_types::{Claim, EventKind, Life, State};

use crate::hand::{BOOT_MS, Hand, alive, ms, node, raised, state};

const THREE_DAYS: Duration = Duration::from_secs(72 * 60 * 60);

fn leap(hand: &mut Hand, span: Duration) {
    hand.now += span;
    hand.swim.handle_timeout(hand.now);
}

fn forgotten(hand: &mut Hand) -> Vec<String> {
    let forgotten = |output| if let Output::Forget { node } = output { Some(node.to_string()) } else { None };
    hand.read().into_iter().filter_map(forgotten).collect()
}

/// The states of `about` in the datagrams to `to`.
fn told(hand: &mut Hand, to: &str, about: &str) -> Vec<State> {
    let datagrams = hand.sent().into_iter().filter(|(peer, datagram)| peer == to && datagram.kind == Gossip);
    let updates = datagrams.flat_map(|(_, datagram)| datagram.updates);
    updates.filter(|update| update.claim.node.as_str() == about).map(|update| update.claim.state).collect()
}

#[test]
fn dead_members_are_reaped_on_time_and_old_news_does_not_bring_them_back() {
    for (end, kept) in [(State::Failed, THREE_DAYS), (State::Left, Duration::from_secs(3_600))] {
        let mut hand = Hand::with(&["a", "b"]);
        hand.hear("a", &[state(alive("x"), end)]);
        hand.hear("b", &[state(alive("x"), end)]);
        leap(&mut hand, kept - ms(1_000));
        assert_eq!(forgotten(&mut hand), Vec::<String>::new());
        leap(&mut hand, ms(2_000));
        assert_eq!(forgotten(&mut hand), ["x"]);
        assert!(hand.swim.member(&node("x")).is_none() && hand.swim.lost_members().is_empty());
        for story in [
            alive("x"),
            state(alive("x"), State::Suspect),
            state(alive("x"), end),
            state(raised(alive("x"), 5), State::Failed),
        ] {
            hand.hear("b", std::slice::from_ref(&story));
            assert!(hand.swim.member(&node("x")).is_none(), "{story:?}");
        }
        leap(&mut hand, ms(200));
        hand.read();
        hand.hear("b", &[alive("x")]);
        assert_eq!(told(&mut hand, "b", "x"), [end], "the sender of a stale claim is sent the final one");
        hand.hear("b", &[raised(alive("x"), 1)]);
        assert_eq!(
            hand.swim.member(&node("x")).map(|member| member.state()),
            Some(State::Alive),
            "it came back itself"
        );
    }
}

#[test]
fn a_peer_that_reports_a_left_member_as_alive_is_corrected() {
    let mut hand = Hand::with(&["a", "b"]);
    hand.hear("a", &[alive("x"), state(alive("x"), State::Left)]);
    hand.pass(ms(10_000), &["a", "b"]);
    hand.read();
    hand.hear("b", &[alive("x")]);
    assert_eq!(told(&mut hand, "b", "x"), [State::Left]);
    hand.hear("b", &[state(alive("x"), State::Left)]);
    assert_eq!(told(&mut hand, "b", "x"), [], "who knows needs not be told");
}

#[test]
fn failed_members_that_come_back_together_are_one_merge() {
    let mut hand = Hand::with(&["a", "b"]);
    let failed = ["x", "y", "z"].map(|name| state(alive(name), State::Failed));
    hand.hear("a", &failed);
    hand.hear("b", &failed);
    hand.hear("b", &[raised(alive("x"), 1)]);
    hand.pass(ms(300), &["a", "b"]);
    hand.hear("b", &[raised(alive("y"), 1)]);
    // A new process under the old name means that the former one did fail, so it is not part of the merge.
    let reborn = Claim { life: Life::new(BOOT_MS + 1, 9), ..raised(alive("z"), 1 << 12) };
    hand.hear("b", &[reborn]);
    let merged = |hand: &mut Hand| -> Vec<usize> {
        let merged =
            |output| if let Output::Event(EventKind::Merged { members }) = output { Some(members) } else { None };
        hand.read().into_iter().filter_map(merged).collect()
    };
    assert_eq!(merged(&mut hand), []);
    hand.pass(ms(1_100), &["a", "b"]);
    assert_eq!(merged(&mut hand), [2]);
    hand.pass(ms(5_000), &["a", "b"]);
    assert_eq!(merged(&mut hand), []);
}

/// In a large cluster, only the nodes that would observe a lost member dial it, not all nodes.
#[test]
fn a_lost_member_is_sought_by_a_few() {
    let names: Vec<String> = (0..60).map(|i| format!("p{i:02}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut hand = Hand::with(&names[30..]);
    let failed: Vec<Claim> = names.iter().map(|name| state(alive(name), State::Failed)).collect();
    for ten in failed[..30].chunks(10) {
        hand.hear("p58", ten);
        hand.hear("p59", ten);
    }
    let sought = hand.swim.lost_members().len();
    // Ten of the remaining 31 nodes would observe each lost member, so about ten of the thirty are this node's to dial.
    assert!((3..=18).contains(&sought), "{sought} of 30");
}

#[test]
fn the_oldest_dead_member_makes_room_for_a_newcomer() {
    let mut hand = Hand::with(&["a", "b"]);
    ["a", "b"].into_iter().for_each(|teller| hand.hear(teller, &[state(alive("cut-off"), State::Failed)]));
    assert_eq!(hand.swim.missing(), 0, "this node has never seen it present");
    let left = |name: &str| state(alive(name), State::Left);
    hand.hear("a", &[left("x-first")]);
    hand.now += ms(1);
    let others: Vec<Claim> = (4..MEMBERS_MAX).map(|i| left(&format!("p{i}"))).collect();
    others.chunks(20).for_each(|some| hand.hear("a", some));
    hand.hear("a", &[left("one-too-many")]);
    assert_eq!((forgotten(&mut hand).len(), hand.swim.stats().over_limit), (0, 1), "no room is made for the dead");
    hand.hear("a", &[alive("newcomer")]);
    assert_eq!(forgotten(&mut hand), ["x-first"]);
    assert_eq!(hand.swim.live_others(), 3);
}
