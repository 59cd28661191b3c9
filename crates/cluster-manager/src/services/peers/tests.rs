//! What is published about the breakers of peers.

use super::*;
use cluster_failure::BreakerState::{Closed, HalfOpen, Open};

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
