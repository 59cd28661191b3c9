//! Which events a statement causes, and what readers see afterwards.

use super::*;
use cluster_types::{Incarnation, Life, Metadata};
use proptest::prelude::*;

fn claim(incarnation: u64, state: State, life: u32) -> Claim {
    Claim {
        node: "x".parse().unwrap(),
        life: Life::new(1, life),
        incarnation: Incarnation::from_raw(incarnation),
        state,
        meta_version: 0,
        addr: "10.0.0.1:1".parse().unwrap(),
        facts: cluster_types::Facts::NONE,
    }
}

fn apply(registry: &SharedNodeRegistry, claim: Claim) -> String {
    let statement = Statement::about(claim, Instant::ORIGIN, None);
    let events = registry.apply(Instant::ORIGIN, statement);
    events.iter().map(EventKind::as_str).collect::<Vec<_>>().join("+")
}

fn registry() -> SharedNodeRegistry {
    SharedNodeRegistry::new("me".parse().unwrap())
}

/// Each story lists what is heard and the events that must follow, worked out from the contract.
#[test]
fn one_event_a_transition() {
    use State::{Alive, Failed, Left, Suspect};
    let story = |steps: &[(u64, State, u32, &str)]| {
        let registry = registry();
        for (i, &(incarnation, state, life, events)) in steps.iter().enumerate() {
            assert_eq!(apply(&registry, claim(incarnation, state, life)), events, "step {i} of {steps:?}");
        }
    };
    story(&[(1, Alive, 1, "joined"), (1, Alive, 1, ""), (1, Suspect, 1, "suspected"), (2, Alive, 1, "alive")]);
    story(&[(1, Suspect, 1, "joined+suspected"), (1, Failed, 1, "failed"), (1, Suspect, 1, "")]);
    story(&[(1, Failed, 1, ""), (2, Alive, 1, "joined"), (3, Alive, 1, "")]);
    story(&[(1, Left, 1, ""), (2, Suspect, 1, "joined+suspected")]);
    story(&[(1, Alive, 1, "joined"), (2, Alive, 2, "alive"), (2, Left, 2, "left"), (3, Alive, 3, "alive")]);
    story(&[(1, Alive, 1, "joined"), (1, Failed, 1, "failed"), (1, Left, 1, "left"), (1, Failed, 1, "")]);
    story(&[(1, Alive, 1, "joined"), (1, Failed, 1, "failed"), (2, Suspect, 1, "alive+suspected")]);
    story(&[(1, Alive, 1, "joined"), (2, Suspect, 2, "alive+suspected"), (3, Suspect, 3, "alive+suspected")]);
    story(&[(1, Alive, 1, "joined"), (1, Failed, 1, "failed"), (2, Failed, 1, ""), (3, Failed, 2, "failed")]);
    story(&[(1, Alive, 1, "joined"), (1, Left, 1, "left"), (2, Left, 2, "left")]);
    story(&[(2, Alive, 1, "joined"), (1, Left, 1, ""), (2, Suspect, 1, "suspected"), (3, Suspect, 1, "")]);
}

/// A change is also published while the member is suspected: the next event about it may take a long time.
#[test]
fn a_change_of_a_suspect_is_an_update() {
    let registry = registry();
    apply(&registry, claim(1, State::Suspect, 1));
    let moved = Claim { addr: "10.0.0.2:1".parse().unwrap(), ..claim(2, State::Suspect, 1) };
    assert_eq!(apply(&registry, moved.clone()), "updated");
    assert_eq!(apply(&registry, moved), "");
}

#[test]
fn a_change_of_address_or_metadata_is_an_update() {
    let registry = registry();
    apply(&registry, claim(1, State::Alive, 1));
    let moved = Claim { addr: "10.0.0.2:1".parse().unwrap(), ..claim(2, State::Alive, 1) };
    assert_eq!(apply(&registry, moved.clone()), "updated");
    let metadata = Metadata::new([("zone".to_owned(), "a".to_owned())]).unwrap();
    let member = Member::new(moved, Instant::ORIGIN).with_metadata(metadata.clone());
    let body = Statement { member: Arc::new(member), evidence: None, withdraws: false };
    let events = registry.apply(Instant::ORIGIN, body.clone());
    assert_eq!(events.iter().map(EventKind::as_str).collect::<Vec<_>>(), ["updated"]);
    assert_eq!(registry.snapshot().member("x").unwrap().metadata, metadata);
    assert!(registry.apply(Instant::ORIGIN, body).is_empty(), "heard twice");
}

/// The claim that announces new metadata arrives before the metadata.
#[test]
fn metadata_have_the_version_they_were_announced_with() {
    let registry = registry();
    let shown = || {
        let table = registry.snapshot();
        let member = table.member("x").unwrap();
        (member.metadata.value("n").map(str::to_owned), member.claim.meta_version, member.metadata_arrived)
    };
    let announced = |life, meta_version| Claim { meta_version, ..claim(u64::from(life), State::Alive, life) };
    let told = |life, meta_version: u32| {
        let metadata = Metadata::new([("n".to_owned(), meta_version.to_string())]).unwrap();
        let member = Member::new(announced(life, meta_version), Instant::ORIGIN).with_metadata(metadata);
        Statement { member: Arc::new(member), evidence: None, withdraws: false }
    };
    apply(&registry, announced(1, 3));
    assert_eq!(shown(), (None, 0, false), "on their way");
    registry.apply(Instant::ORIGIN, told(1, 3));
    assert_eq!(shown(), (Some("3".to_owned()), 3, true));
    apply(&registry, announced(1, 4));
    assert_eq!(shown(), (Some("3".to_owned()), 3, true), "the fourth are still on their way");
    registry.apply(Instant::ORIGIN, told(1, 4));
    assert_eq!(shown(), (Some("4".to_owned()), 4, true));
    apply(&registry, announced(2, 1));
    assert_eq!(shown(), (Some("4".to_owned()), 0, false), "of another process: the former ones, until its own arrive");
    let same = told(2, 4);
    let events = registry.apply(Instant::ORIGIN, same.clone());
    assert_eq!(
        events.iter().map(EventKind::as_str).collect::<Vec<_>>(),
        ["updated"],
        "as before, and said to be its own"
    );
    assert_eq!(shown(), (Some("4".to_owned()), 4, true));
    assert!(registry.apply(Instant::ORIGIN, told(2, 3)).is_empty(), "older than what is known");
    assert!(registry.apply(Instant::ORIGIN, same).is_empty(), "heard twice");
}

#[test]
fn nothing_is_published_about_oneself() {
    let registry = SharedNodeRegistry::new("x".parse().unwrap());
    assert_eq!(apply(&registry, claim(1, State::Alive, 1)), "");
    assert_eq!(registry.snapshot().len(), 1);
}

#[test]
fn a_snapshot_is_untouched_by_later_writes() {
    let registry = registry();
    apply(&registry, claim(1, State::Alive, 1));
    let snapshot = registry.snapshot();
    apply(&registry, claim(1, State::Left, 1));
    assert_eq!(snapshot.member("x").unwrap().state(), State::Alive);
    registry.clear();
    assert!(registry.snapshot().is_empty());
}

#[test]
fn a_forgotten_member_is_reaped_once_and_may_join_again() {
    let registry = registry();
    let x: NodeId = "x".parse().unwrap();
    assert_eq!(registry.forget(Instant::ORIGIN, &x), None);
    apply(&registry, claim(1, State::Failed, 1));
    assert_eq!(registry.forget(Instant::ORIGIN, &x), None, "never introduced, so nobody misses it");
    apply(&registry, claim(1, State::Alive, 1));
    apply(&registry, claim(1, State::Left, 1));
    assert_eq!((registry.snapshot().len(), registry.snapshot().is_empty()), (1, false));
    let kind = registry.forget(Instant::ORIGIN, &x).unwrap();
    assert_eq!((kind.as_str(), kind.node()), ("reaped", Some(&x)));
    assert!(registry.snapshot().is_empty() && registry.forget(Instant::ORIGIN, &x).is_none());
    assert_eq!(registry.last_verdict(&x), None, "forgotten with it");
    assert_eq!(apply(&registry, claim(9, State::Alive, 2)), "joined");
}

#[test]
fn since_is_when_the_state_or_the_life_changed() {
    let registry = registry();
    let at = |s| Instant::after_origin(std::time::Duration::from_secs(s));
    let since_after = |s, claim| {
        registry.apply(at(s), Statement::about(claim, at(s), None));
        registry.snapshot().member("x").unwrap().since
    };
    assert_eq!(since_after(1, claim(1, State::Alive, 1)), at(1));
    assert_eq!(since_after(2, claim(2, State::Alive, 1)), at(1), "a higher incarnation is no change of state");
    assert_eq!(since_after(3, claim(2, State::Suspect, 1)), at(3));
    assert_eq!(since_after(4, claim(3, State::Suspect, 1)), at(3));
    assert_eq!(since_after(5, claim(4, State::Suspect, 2)), at(5), "another life is");
}

#[test]
fn the_last_accusation_is_kept_with_its_evidence_and_events_are_found_by_node() {
    let registry = registry();
    let (x, y): (NodeId, NodeId) = ("x".parse().unwrap(), "y".parse().unwrap());
    let at = |s| Instant::after_origin(std::time::Duration::from_secs(s));
    let evidence = |accuser: &NodeId| Evidence {
        accusers: vec![accuser.clone()],
        ..Evidence::bare(cluster_types::Accusation::Phi)
    };
    registry.apply(at(1), Statement::about(claim(1, State::Alive, 1), at(1), None));
    assert_eq!(registry.last_verdict(&x), None);
    registry.apply(at(2), Statement::about(claim(1, State::Suspect, 1), at(2), Some(evidence(&y))));
    registry.apply(at(3), Statement::about(claim(2, State::Alive, 1), at(3), None));
    let last = registry.last_verdict(&x).expect("why it was suspected is not forgotten with the suspicion");
    assert!(matches!(&last.kind, EventKind::Suspected(_, e) if e.accusers == [y.clone()]), "{last:?}");
    registry.apply(at(4), Statement::about(claim(2, State::Failed, 1), at(4), Some(evidence(&x))));
    let last = registry.last_verdict(&x).expect("kept");
    assert!(last.at == at(4) && matches!(&last.kind, EventKind::Failed(_, e) if e.accusers == [x.clone()]));
    registry.note(at(5), EventKind::BreakerOpen(y.clone()));
    let words = |node: &NodeId| registry.recent(node).iter().map(|e| e.kind.as_str()).collect::<Vec<_>>().join("+");
    assert_eq!(
        registry.event_counts(),
        [("alive", 1), ("breaker_open", 1), ("failed", 1), ("joined", 1), ("suspected", 1)]
    );
    assert_eq!((words(&x).as_str(), words(&y).as_str()), ("joined+suspected+alive+failed", "breaker_open"));
}

#[tokio::test]
async fn notes_reach_subscribers_and_the_end_ends_them() {
    let registry = registry();
    let mut events = registry.subscribe();
    assert!(matches!(events.recv().await, Some(cluster_types::Delivery::Snapshot { .. })));
    registry.note(Instant::ORIGIN, EventKind::Merged { members: 2 });
    let Some(cluster_types::Delivery::Event { event, .. }) = events.recv().await else { panic!("an event") };
    assert_eq!(event.kind, EventKind::Merged { members: 2 });
    assert_eq!(registry.dropped_events(), 0);
    for _ in 0..2 * EVENT_RING_LEN {
        registry.note(Instant::ORIGIN, EventKind::Merged { members: 2 });
    }
    assert!(matches!(events.recv().await, Some(cluster_types::Delivery::Lagged { .. })));
    assert!(registry.dropped_events() >= EVENT_RING_LEN as u64);
    registry.close();
    while events.recv().await.is_some() {}
}

proptest! {
    /// Whatever the order of statements, the record is their maximum, and the events lead to it.
    #[test]
    fn events_always_lead_to_the_record(
        heard in prop::collection::vec((0u64..4, 0usize..4, 0u32..2), 1..30),
    ) {
        let registry = registry();
        let mut told = None;
        let mut best: Option<Claim> = None;
        for (incarnation, state, life) in heard {
            let heard = claim(incarnation, State::ALL[state], life);
            for event in apply(&registry, heard.clone()).split('+').filter(|e| !e.is_empty()) {
                told = Some(event.to_owned());
            }
            if best.as_ref().is_none_or(|b| heard.supersedes(b)) {
                best = Some(heard);
            }
        }
        let record = registry.snapshot().member("x").unwrap().claim.clone();
        prop_assert_eq!(&record, &best.unwrap());
        let expected: &[&str] = match record.state {
            State::Alive => &["joined", "alive"],
            State::Suspect => &["suspected"],
            State::Failed => &["failed"],
            State::Away => &["away"],
            State::Left => &["left"],
        };
        match told {
            Some(last) => prop_assert!(expected.contains(&last.as_str()), "{last} then {}", record.state),
            None => prop_assert!(!record.state.is_live()),
        }
    }
}
