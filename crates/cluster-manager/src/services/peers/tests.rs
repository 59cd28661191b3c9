//! What is published about the breakers of peers, and which members keep their peers.

use super::*;
use cluster_failure::breaker::BreakerState::{Closed, HalfOpen, Open};
use cluster_testkit::mocks::{MockNodeRegistry, alive_member};

/// If events were missed, the breaker's present state is published, once.
#[test]
fn missed_breaker_events_are_replaced_by_the_current_state() {
    let mut told = PublishedBreaker::default();
    let after_missing = |told: &mut PublishedBreaker, now| told.news(&PeerEvent::Lagged(70), || now);
    assert_eq!(after_missing(&mut told, Some(Closed)), None, "it is what it was");
    assert_eq!(after_missing(&mut told, Some(Open)), Some(Open));
    assert_eq!(after_missing(&mut told, Some(Open)), None, "told already");
    let held = PeerEvent::Breaker { from: Closed, to: Open };
    assert_eq!(told.news(&held, || unreachable!("nothing was missed")), None, "it was still held, and is told already");
    let trial = PeerEvent::Breaker { from: Open, to: HalfOpen };
    assert_eq!(told.news(&trial, || unreachable!("nothing was missed")), Some(HalfOpen));
    assert_eq!(after_missing(&mut told, None), None, "there is no such peer any more");
    assert_eq!(after_missing(&mut told, Some(Closed)), Some(Closed));
    assert_eq!(told.news(&PeerEvent::Closed, || unreachable!("nothing was missed")), None);
}

fn b_in(state: State) -> Member {
    let mut member = alive_member("b");
    member.claim.state = state;
    member
}

/// The registry is read once, because the member may change between two readings.
fn presence(member: Option<Member>) -> Presence {
    let mut registry = MockNodeRegistry::new();
    registry.expect_lookup_member().once().withf(|node| node.as_str() == "b").return_once(|_| member);
    Presence::of(&registry, &"b".parse().unwrap())
}

#[test]
fn a_member_that_is_back_suspected_or_restarting_keeps_its_peer() {
    for member in [State::Alive, State::Suspect, State::Away].map(b_in) {
        assert_eq!(presence(Some(member.clone())), Presence::Present(Box::new(member)));
    }
}

#[test]
fn only_a_failed_member_names_a_process_whose_links_are_closed() {
    let failed = b_in(State::Failed);
    assert_eq!(presence(Some(failed.clone())), Presence::Failed(failed.claim.life));
    assert_eq!(presence(Some(b_in(State::Left))), Presence::Left);
    assert_eq!(presence(None), Presence::Unknown);
}
