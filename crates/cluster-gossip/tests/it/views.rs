//! Changes of the view in batches, and the ids of views.

use cluster_gossip::ViewId;
use cluster_gossip::internal::ViewBatcher;
use cluster_types::State::{Alive, Away, Failed, Left, Suspect};
use cluster_types::{Claim, Instant, Life, NodeId, State};

use crate::hand::{alive, ms, node};

fn at(t: u64) -> Instant {
    Instant::after_origin(ms(1_000 + t))
}

fn claim(name: &str, life: u32, state: State) -> Claim {
    Claim { life: Life::new(1, life), state, ..alive(name) }
}

/// A batcher that has reported the first lives of a, b and c.
fn batcher() -> ViewBatcher {
    let mut batcher = ViewBatcher::new(ms(100), ms(2_000));
    batcher.handle_snapshot(Instant::ORIGIN, &["a", "b", "c"].map(|name| claim(name, 1, Alive)));
    assert_eq!(batcher.poll_change(at(0)).unwrap().joined, ["a", "b", "c"].map(node));
    batcher
}

/// Plays (millisecond, name, life, state). Expects `MILLISECOND: +JOINED !FAILED -LEFT` for each change.
#[track_caller]
fn check(claims: &[(u64, &str, u32, State)], expected: &[&str]) {
    let (mut batcher, mut changes) = (batcher(), Vec::new());
    let list = |sign: char, nodes: &[NodeId]| nodes.iter().map(|node| format!(" {sign}{node}")).collect::<String>();
    for t in 0..5_000 {
        for (_, name, life, state) in claims.iter().filter(|(due, ..)| *due == t) {
            batcher.handle_claim(at(t), &claim(name, *life, *state));
        }
        if let Some(c) = batcher.poll_change(at(t)) {
            changes.push(format!("{t}:{}{}{}", list('+', &c.joined), list('!', &c.failed), list('-', &c.left)));
        }
    }
    assert_eq!(changes, expected);
}

#[test]
fn changes_within_the_window_are_one() {
    check(
        &[(0, "d", 1, Alive), (50, "a", 1, Failed), (99, "b", 1, Left), (101, "e", 1, Alive)],
        &["100: +d !a -b", "201: +e"],
    );
}

#[test]
fn events_that_leave_the_view_the_same_produce_no_change() {
    check(&[(0, "a", 1, Suspect), (10, "b", 1, Away), (20, "c", 1, Failed), (30, "c", 1, Alive)], &[]);
    check(&[(0, "d", 1, Alive), (10, "d", 1, Left)], &[]);
}

#[test]
fn a_restart_is_an_end_and_a_join() {
    check(&[(0, "a", 2, Alive)], &["100: +a !a"]);
    check(&[(0, "a", 1, Away), (900, "a", 2, Alive), (2_000, "a", 2, Failed)], &["1000: +a -a", "2100: !a"]);
    check(&[(0, "a", 1, Away), (900, "a", 1, Failed)], &["1000: !a"]);
}

#[test]
fn a_failure_waits_for_other_suspects_but_not_for_ever() {
    check(&[(0, "b", 1, Suspect), (10, "a", 1, Failed), (900, "b", 1, Failed)], &["900: !a !b"]);
    check(&[(0, "b", 1, Suspect), (10, "a", 1, Failed), (700, "b", 1, Alive)], &["700: !a"]);
    check(&[(0, "b", 1, Suspect), (10, "a", 1, Failed)], &["2110: !a"]);
    check(&[(0, "b", 1, Suspect), (10, "a", 1, Left), (20, "d", 1, Alive)], &["110: +d -a"]);
}

#[test]
fn a_snapshot_makes_up_for_missed_claims() {
    let mut batcher = batcher();
    batcher.handle_claim(at(0), &claim("x", 1, Suspect));
    batcher.handle_snapshot(at(0), &[claim("a", 1, Alive), claim("b", 1, Left)]);
    let change = batcher.poll_change(at(100)).unwrap();
    assert_eq!((change.joined, change.failed, change.left), (vec![], vec![node("c")], vec![node("b")]));
    assert_eq!(change.view, ViewId::of([(&node("a"), Life::new(1, 1))]));
}

#[test]
fn an_id_depends_on_the_processes_and_not_on_their_order() {
    let (a, b, first, second) = (node("a"), node("b"), Life::new(1, 1), Life::new(1, 2));
    let id = ViewId::of([(&a, first), (&b, second)]);
    assert_eq!(id, ViewId::of([(&b, second), (&a, first)]));
    assert_ne!(id, ViewId::of([(&a, second), (&b, first)]));
    assert_ne!(id, ViewId::of([(&a, first)]));
    assert_eq!(u64::from_str_radix(&id.to_string(), 16), Ok(id.get()));
}
