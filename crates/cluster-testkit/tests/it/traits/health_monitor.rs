//! What every `HealthMonitor` does.

use std::time::Duration;

use cluster_failure::FixedTimeout;
use cluster_gossip::{HealthChecker, HealthConfig, SharedNodeRegistry, Statement};
use cluster_manager::cluster::traits::{HealthMonitor, NodeRegistry};
use cluster_manager::{EventKind, State};
use cluster_testkit::mocks::alive_member;
use cluster_types::Instant;

use super::name;

/// The monitor is that of `a`, and expects a heartbeat every second.
fn conforms(mut monitor: impl HealthMonitor) {
    let at = |second| Instant::after_origin(Duration::from_secs(second));
    let in_words = |events: Vec<EventKind>| Vec::from_iter(events.iter().map(EventKind::as_str));
    let (registry, b) = (SharedNodeRegistry::new(name("a")), name("b"));
    let state_of_b = || registry.lookup_member(&b).unwrap().state();
    for node in ["a", "b"] {
        registry.apply(at(0), Statement::about(alive_member(node).claim, at(0), None));
    }

    for second in 0..20 {
        monitor.note_beat(at(second), &b);
        assert_eq!(monitor.check(at(second), &registry), [], "b beats, and a does not watch itself");
    }
    for second in 20..40 {
        monitor.note_sign(at(second), &b);
        assert_eq!(monitor.check(at(second), &registry), [], "any sign of life will do");
    }

    assert_eq!(in_words(monitor.check(at(60), &registry)), ["health_check_failed", "suspected"]);
    assert_eq!(state_of_b(), State::Suspect);
    assert_eq!(monitor.check(at(61), &registry), [], "a silence is reported once");

    monitor.note_beat(at(62), &b);
    assert_eq!(in_words(monitor.check(at(62), &registry)), ["alive"]);
    assert_eq!(state_of_b(), State::Alive);
}

#[test]
fn a_checker_with_phi_conforms() {
    let checker = HealthChecker::new(name("a"), &HealthConfig::default()).unwrap();
    conforms(Box::new(checker) as Box<dyn HealthMonitor>);
}

#[test]
fn a_checker_with_a_fixed_timeout_conforms() {
    let detector = |now| FixedTimeout::new(Duration::from_secs(3), now).unwrap();
    let checker = HealthChecker::with_detector(name("a"), detector);
    conforms(Box::new(checker) as Box<dyn HealthMonitor>);
}
