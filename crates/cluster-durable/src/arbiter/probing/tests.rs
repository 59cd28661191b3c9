//! Which members become suspects, and which outcomes of a probe show that they are reached.

use cluster_manager::Reply;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::types::Life;
use cluster_testkit::mocks::{MockMessenger, MockNodeRegistry, alive_member};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(1);

fn b() -> NodeId {
    "b".parse().unwrap()
}

/// A registry in which `b` has this life, or is unknown.
fn registry(life: Option<Life>) -> MockNodeRegistry {
    let mut registry = MockNodeRegistry::new();
    registry.expect_lookup_member().returning(move |node| {
        let mut member = alive_member(node.as_str());
        member.claim.life = life?;
        Some(member)
    });
    registry
}

async fn is_reached_after(outcome: Result<Reply, MessageError>) -> bool {
    let mut messenger = MockMessenger::new();
    let is_probe = |to: &NodeId, request: &Request| (to, request.channel, request.timeout) == (&b(), PROBE, TIMEOUT);
    messenger.expect_call().once().withf(is_probe).return_once(|_, _| outcome);
    is_reached(&messenger, &b(), TIMEOUT).await
}

#[tokio::test]
async fn a_member_that_answers_or_refuses_is_reached() {
    assert!(is_reached_after(Ok(Reply::new(Life::new(1, 0), ""))).await);
    for code in [CloseCode::UNSUPPORTED, CloseCode::DRAINING] {
        let refused = PeerError::Refused { node: b(), code, words: String::new() };
        assert!(is_reached_after(Err(refused.into())).await, "{code}");
    }
}

#[tokio::test]
async fn a_probe_without_an_answer_reaches_nobody() {
    let errors: [MessageError; 6] = [
        PeerError::Timeout { node: b(), timeout: TIMEOUT }.into(),
        PeerError::NotConnected { node: b(), timeout: TIMEOUT, last: String::new() }.into(),
        PeerError::BreakerOpen { node: b(), retry_in: TIMEOUT, failures: 5, last: String::new() }.into(),
        PeerError::Unwritten { node: b(), reason: String::new() }.into(),
        PeerError::Closed { node: b() }.into(),
        MessageError::NotAMember { node: b() },
    ];
    for error in errors {
        let words = error.to_string();
        assert!(!is_reached_after(Err(error)).await, "{words}");
    }
}

#[test]
fn a_link_that_fails_after_its_member_was_reaped_makes_no_suspect() {
    let mut suspects = BTreeMap::new();
    assert!(!add_suspect(&registry(None), &mut suspects, &b()));
    assert!(suspects.is_empty());
}

#[test]
fn failed_probes_count_against_a_member_until_it_restarts() {
    let is_cleared_by_one_probe = |life_at_second_failure| {
        let mut suspects = BTreeMap::new();
        assert!(add_suspect(&registry(Some(Life::new(1, 0))), &mut suspects, &b()));
        suspects.get_mut(&b()).unwrap().handle_probe(false);
        assert!(add_suspect(&registry(Some(life_at_second_failure)), &mut suspects, &b()));
        let suspicion = suspects.get_mut(&b()).unwrap();
        suspicion.handle_probe(true);
        suspicion.is_cleared()
    };
    assert!(!is_cleared_by_one_probe(Life::new(1, 0)));
    assert!(is_cleared_by_one_probe(Life::new(2, 0)));
}
