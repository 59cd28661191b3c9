//! A `HealthChecker` without a `Swim` reports recoveries, and the failures after them.

use std::sync::Arc;

use cluster_failure::MockFailureDetector;
use cluster_gossip::{HealthChecker, HealthConfig, SharedNodeRegistry, Statement};
use cluster_types::{Claim, EventKind, Instant, Member, Metadata, State};

use crate::hand::{alive, ms, node, raised, state};

const FAILURE: [&str; 2] = ["health_check_failed", "suspected"];

/// A checker of the member `x`.
struct Monitor {
    checker: HealthChecker,
    registry: SharedNodeRegistry,
    now: Instant,
}

impl Monitor {
    fn steady() -> Self {
        let (registry, now) = (SharedNodeRegistry::new(node("me")), Instant::ORIGIN);
        let member = Member::new(alive("x"), now).with_metadata(Metadata::new([("role", "db")]).unwrap());
        registry.apply(now, Statement { member: Arc::new(member), evidence: None, withdraws: false });
        let checker = HealthChecker::new(node("me"), &HealthConfig::default()).unwrap();
        let mut monitor = Self { checker, registry, now };
        assert!(monitor.beat(30, 1).is_empty());
        monitor
    }

    /// Checks once a second, and returns the events.
    fn wait(&mut self, seconds: usize) -> Vec<&'static str> {
        let mut events = Vec::new();
        for _ in 0..seconds {
            self.now += ms(1_000);
            events.extend(self.checker.check(self.now, &self.registry).iter().map(EventKind::as_str));
        }
        events
    }

    /// Waits so many seconds after each beat.
    fn beat(&mut self, times: usize, seconds: usize) -> Vec<&'static str> {
        let once = |_| {
            self.checker.note_beat(self.now, &node("x"));
            self.wait(seconds)
        };
        (0..times).flat_map(once).collect()
    }
}

fn say(registry: &SharedNodeRegistry, claim: Claim) {
    registry.apply(Instant::ORIGIN, Statement::about(claim, Instant::ORIGIN, None));
}

#[test]
fn a_member_that_beats_again_recovers_and_its_next_failure_is_reported() {
    let mut monitor = Monitor::steady();
    for (outage, beats) in [(1, 600), (600, 30), (60, 1)] {
        assert_eq!(monitor.wait(2), FAILURE);
        assert!(monitor.wait(outage).is_empty());
        assert_eq!(monitor.beat(beats, 1), ["alive"]);
    }
    assert_eq!(monitor.wait(2), FAILURE);
}

#[test]
fn any_recent_sign_of_life_restores_the_member_as_it_was() {
    let mut monitor = Monitor::steady();
    assert_eq!(monitor.wait(60), FAILURE);
    assert_eq!(monitor.registry.snapshot().member("x").unwrap().metadata.value("role"), Some("db"));
    monitor.checker.note_sign(monitor.now - ms(30_000), &node("x"));
    assert!(monitor.wait(1).is_empty(), "that sign is too old");
    monitor.checker.note_sign(monitor.now, &node("x"));
    assert_eq!(monitor.wait(1), ["alive"]);
    let table = monitor.registry.snapshot();
    let member = table.member("x").unwrap();
    assert_eq!((&member.claim, member.metadata.value("role")), (&alive("x"), Some("db")));
}

#[test]
fn a_crash_loop_does_not_hide_the_next_failure() {
    let mut monitor = Monitor::steady();
    assert_eq!(monitor.beat(5, 300).iter().filter(|event| **event == "suspected").count(), 5);
    assert_eq!(monitor.beat(30, 1), ["alive"]);
    assert_eq!(monitor.wait(2), FAILURE);
}

#[test]
fn a_checker_withdraws_only_its_own_suspicion() {
    let suspect = state(alive("x"), State::Suspect);
    for (silence, claim) in [(0, suspect.clone()), (5, raised(suspect, 1)), (5, state(alive("x"), State::Failed))] {
        let mut monitor = Monitor::steady();
        monitor.wait(silence);
        say(&monitor.registry, claim.clone());
        assert!(monitor.beat(10, 1).is_empty(), "{claim:?}");
    }
}

#[test]
fn a_recovery_does_not_undo_a_leave_that_arrives_during_the_check() {
    let registry = SharedNodeRegistry::new(node("me"));
    say(&registry, alive("x"));
    let shared = registry.clone();
    let mut checker = HealthChecker::with_detector(node("me"), move |_| {
        let (mut detector, shared) = (MockFailureDetector::new(), shared.clone());
        detector.expect_is_overdue().times(1).return_const(true);
        // The checker asks its detector after it has taken its snapshot.
        detector.expect_is_overdue().returning(move |_| {
            say(&shared, state(alive("x"), State::Left));
            false
        });
        detector.expect_level().return_const(9.0);
        detector.expect_silence().return_const(ms(3_000));
        detector.expect_skip_interval().return_const(());
        detector.expect_handle_beat().return_const(());
        detector
    });
    assert_eq!(checker.check(Instant::ORIGIN, &registry).len(), 2);
    checker.note_beat(Instant::ORIGIN, &node("x"));
    assert_eq!(checker.check(Instant::ORIGIN, &registry), []);
    assert_eq!(registry.snapshot().member("x").unwrap().state(), State::Left);
}
