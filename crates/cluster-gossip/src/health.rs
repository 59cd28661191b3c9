//! Phi accrual for many members: reports a member that is overdue by its own rhythm, once until it recovers.
//!
//! Inside the core, an overdue member is probed first, and suspected only if it does not answer. Used alone, the
//! [`HealthChecker`] suspects it directly, in the registry it is given, and withdraws that when it hears the member
//! again.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{ConfigError, FailureDetector, PhiAccrualDetector};
use cluster_types::{Accusation, EventKind, Evidence, HealthFault, Incarnation, Instant, Life, Member, NodeId, State};

use crate::registry::{SharedNodeRegistry, Statement};

/// Phi at which a member is overdue. [`PhiAccrualDetector`] explains the scale.
const THRESHOLD: f64 = 8.0;
/// How many beats are remembered, and how many are needed before they count.
const WINDOW: usize = 100;
const MIN_SAMPLES: usize = 5;

/// The rhythm of one member's scheduled beats.
#[derive(Debug, Clone)]
pub(crate) struct Heartbeat<D = PhiAccrualDetector> {
    detector: D,
    tripped: bool,
}

impl Heartbeat {
    pub(crate) fn new(period: Duration, now: Instant) -> Self {
        let phi = PhiAccrualDetector::new(THRESHOLD, WINDOW, MIN_SAMPLES).and_then(|phi| phi.with_period(period));
        let phi = phi.unwrap_or_else(|e| unreachable!("constants, and a period above zero: {e}"));
        Self::of(phi.started_at(now))
    }

    /// A scheduled beat arrived; one is expected every `period`.
    pub(crate) fn beat_of(&mut self, now: Instant, period: Duration) {
        self.detector.set_period(period);
        self.beat(now);
    }

    /// Phi cannot reach the threshold before this, even if nothing arrives. [`beat_of`](Self::beat_of) may make it
    /// earlier.
    pub(crate) fn quiet_until(&self) -> Instant {
        self.detector.quiet_until()
    }
}

impl<D: FailureDetector> Heartbeat<D> {
    const fn of(detector: D) -> Self {
        Self { detector, tripped: false }
    }

    /// A scheduled beat arrived.
    fn beat(&mut self, now: Instant) {
        self.detector.handle_beat(now);
        self.tripped = false;
    }

    /// Another sign of life arrived.
    pub(crate) fn sign(&mut self, now: Instant) {
        self.detector.handle_sign(now);
        self.tripped = false;
    }

    /// The observer itself was stopped, so this silence does not count.
    pub(crate) fn excuse(&mut self, now: Instant) {
        self.detector.handle_sign(now);
        self.detector.skip_interval();
    }

    /// Whether the member was heard since it became overdue, and is not overdue again.
    fn has_recovered(&mut self, now: Instant) -> bool {
        !self.tripped && self.crossing(now).is_none()
    }

    /// Phi in thousandths. It saturates instead of becoming infinite.
    pub(crate) fn phi_milli(&self, now: Instant) -> u64 {
        (self.detector.level(now) * 1_000.0) as u64
    }

    /// Phi in thousandths, if it has just crossed the threshold. Reported once until the next sign of life.
    pub(crate) fn crossing(&mut self, now: Instant) -> Option<u64> {
        if self.tripped || !self.detector.is_overdue(now) {
            return None;
        }
        self.tripped = true;
        // The outage is not part of the rhythm. If it counted, it would hide the next one.
        self.detector.skip_interval();
        Some(self.phi_milli(now))
    }
}

/// Settings of a [`HealthChecker`].
#[derive(Debug, Clone, PartialEq)]
pub struct HealthConfig {
    /// Phi at which a member is overdue. Default 8.
    pub threshold: f64,
    /// How many beats are remembered. Default 100.
    pub window: usize,
    /// How many beats are needed before they count. Default 5.
    pub min_samples: usize,
    /// The interval between scheduled beats. Default 1 s.
    pub period: Duration,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self { threshold: THRESHOLD, window: WINDOW, min_samples: MIN_SAMPLES, period: Duration::from_secs(1) }
    }
}

#[derive(Debug)]
struct Watched<D> {
    life: Life,
    beats: Heartbeat<D>,
    /// The incarnation that this checker has suspected, while that suspicion stands.
    suspected: Option<Incarnation>,
}

/// Creates the detector of a member when the member starts being watched.
struct Fresh<D>(Box<dyn Fn(Instant) -> D + Send + Sync>);

impl<D> fmt::Debug for Fresh<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fresh")
    }
}

/// A phi accrual detector for each member of a registry, for users that have heartbeats but no [`Swim`](crate::Swim).
///
/// The caller reports the beats that arrive ([`note_beat`](Self::note_beat)) and calls [`check`](Self::check) at
/// regular intervals. An overdue member is suspected until it is heard again. The checker never declares it failed.
/// It does not learn from such a silence, so the configured period must be about right.
///
/// To declare it failed, apply a claim with `State::Failed` to the registry. Beats do not undo that: it takes an alive
/// claim with a higher incarnation. After a pause of your own process, report the waiting beats before you check.
///
/// ```
/// use cluster_gossip::{HealthChecker, HealthConfig, SharedNodeRegistry, Statement};
/// use cluster_gossip::types::{Claim, EventKind, Incarnation, Instant, Life, NodeId, State};
/// use std::time::Duration;
///
/// let (own, other): (NodeId, NodeId) = ("a".parse()?, "b".parse()?);
/// let (mut now, period) = (Instant::ORIGIN, Duration::from_secs(1));
/// let registry = SharedNodeRegistry::new(own.clone());
/// let alive = Claim::alive(other.clone(), Life::new(1, 1), Incarnation::from_unix_ms(1), "10.0.0.2:4000".parse()?);
/// registry.apply(now, Statement::about(alive, now, None));
///
/// let mut checker = HealthChecker::new(own, &HealthConfig { period, ..HealthConfig::default() })?;
/// for _ in 0..10 {
///     checker.note_beat(now, &other);
///     assert!(checker.check(now, &registry).is_empty());
///     now += period;
/// }
///
/// // Then the beats stop.
/// now += period * 2;
/// let events = checker.check(now, &registry);
/// assert_eq!(events.iter().map(EventKind::as_str).collect::<Vec<_>>(), ["health_check_failed", "suspected"]);
/// assert_eq!(registry.snapshot().member("b").map(|member| member.state()), Some(State::Suspect));
///
/// // The member is back ten minutes later.
/// now += period * 600;
/// checker.note_beat(now, &other);
/// assert!(matches!(checker.check(now, &registry)[..], [EventKind::Alive(_)]));
///
/// // Its next failure is noticed as quickly as the first.
/// assert!(matches!(checker.check(now + period * 3, &registry)[..], [_, EventKind::Suspected(..)]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct HealthChecker<D = PhiAccrualDetector> {
    own: NodeId,
    fresh: Fresh<D>,
    watched: BTreeMap<NodeId, Watched<D>>,
}

impl HealthChecker {
    /// Creates a checker for node `own`, which it never suspects.
    ///
    /// # Errors
    /// See [`PhiAccrualDetector::new`] and [`PhiAccrualDetector::with_period`].
    pub fn new(own: NodeId, config: &HealthConfig) -> Result<Self, ConfigError> {
        let HealthConfig { threshold, window, min_samples, period } = *config;
        let fresh = PhiAccrualDetector::new(threshold, window, min_samples)?.with_period(period)?;
        Ok(Self::with_detector(own, move |now| fresh.clone().started_at(now)))
    }

    /// The current phi of a member, if the member is watched.
    #[must_use]
    pub fn phi(&self, now: Instant, node: &NodeId) -> Option<f64> {
        self.watched.get(node).map(|watched| watched.beats.detector.phi(now))
    }
}

impl<D: FailureDetector> HealthChecker<D> {
    /// As [`new`](HealthChecker::new), with custom detectors: `fresh` creates one for each life of a member when it
    /// starts being watched. The detector's level is reported as phi.
    pub fn with_detector(own: NodeId, fresh: impl Fn(Instant) -> D + Send + Sync + 'static) -> Self {
        Self { own, fresh: Fresh(Box::new(fresh)), watched: BTreeMap::new() }
    }

    /// Records a scheduled beat of a member. Ignored until a [`check`](Self::check) has seen the member.
    pub fn note_beat(&mut self, now: Instant, node: &NodeId) {
        if let Some(watched) = self.watched.get_mut(node) {
            watched.beats.beat(now);
        }
    }

    /// Records any other authenticated sign of life from a member.
    pub fn note_sign(&mut self, now: Instant, node: &NodeId) {
        if let Some(watched) = self.watched.get_mut(node) {
            watched.beats.sign(now);
        }
    }

    /// Checks every live member of the registry. An overdue member is reported (`health_check_failed`, once until it
    /// recovers) and suspected. Returns the events that were published.
    ///
    /// Once the member is heard again, the checker withdraws its suspicion (`alive`). Members that others have
    /// suspected, for example another checker, are skipped.
    pub fn check(&mut self, now: Instant, registry: &SharedNodeRegistry) -> Vec<EventKind> {
        let table = registry.snapshot();
        let live = |node: &NodeId| table.member(node.as_str()).is_some_and(|member| member.state().is_live());
        self.watched.retain(|node, _| live(node));
        let mut published = Vec::new();
        for member in table.iter().filter(|member| *member.node() != self.own && member.state().is_live()) {
            let life = member.claim.life;
            let fresh = || Watched { life, beats: Heartbeat::of((self.fresh.0)(now)), suspected: None };
            let watched = self.watched.entry(member.node().clone()).or_insert_with(fresh);
            if watched.life != life {
                // What was learnt about the former process says nothing about this one.
                *watched = fresh();
            }
            if member.state() == State::Suspect {
                if watched.suspected == Some(member.claim.incarnation) && watched.beats.has_recovered(now) {
                    watched.suspected = None;
                    published.extend(withdraw(now, member, registry));
                }
                continue;
            }
            watched.suspected = None;
            let Some(phi_milli) = watched.beats.crossing(now) else { continue };
            watched.suspected = Some(member.claim.incarnation);
            let fault = HealthFault::Overdue { phi_milli };
            let failed = EventKind::HealthCheckFailed { member: Arc::clone(member), fault };
            registry.note(now, failed.clone());
            published.push(failed);
            let evidence = Some(self.evidence(now, member.node()));
            let suspicion = Statement { member: with_state(member, State::Suspect), evidence, withdraws: false };
            published.extend(registry.apply(now, suspicion));
        }
        published
    }

    fn evidence(&self, now: Instant, node: &NodeId) -> Evidence {
        let silence = self.watched.get(node).map(|watched| watched.beats.detector.silence(now)).unwrap_or_default();
        Evidence { accusers: vec![self.own.clone()], votes_needed: 1, silence, ..Evidence::bare(Accusation::Phi) }
    }
}

/// Makes a suspect alive again, in the same incarnation, because only the member may raise that.
fn withdraw(now: Instant, suspect: &Member, registry: &SharedNodeRegistry) -> Vec<EventKind> {
    let alive = Statement { member: with_state(suspect, State::Alive), evidence: None, withdraws: true };
    // A withdrawal would also undo a verdict or a leave that another thread has applied since the snapshot.
    registry.apply_if(now, alive, |table| {
        table.member(suspect.node().as_str()).is_some_and(|held| held.claim == suspect.claim)
    })
}

fn with_state(member: &Member, state: State) -> Arc<Member> {
    let mut member = member.clone();
    member.claim.state = state;
    Arc::new(member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_types::Claim;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn node(name: &str) -> NodeId {
        name.parse().unwrap()
    }

    fn alive(incarnation: u64, life: u32) -> Claim {
        Claim::alive(node("x"), Life::new(1, life), Incarnation::from_raw(incarnation), "10.0.0.1:1".parse().unwrap())
    }

    fn registry() -> SharedNodeRegistry {
        let registry = SharedNodeRegistry::new(node("me"));
        registry.apply(at(0), Statement::about(alive(1, 1), at(0), None));
        registry
    }

    fn checker() -> HealthChecker {
        HealthChecker::new(node("me"), &HealthConfig::default()).unwrap()
    }

    /// Sends a beat each second and checks after it; returns the published events.
    fn beat(checker: &mut HealthChecker, registry: &SharedNodeRegistry, from: u64, until: u64) -> Vec<EventKind> {
        let mut published = Vec::new();
        for second in from..until {
            checker.note_beat(at(second * 1_000), &node("x"));
            published.extend(checker.check(at(second * 1_000), registry));
        }
        published
    }

    #[test]
    fn test_event_emission_on_phi_threshold() {
        let (registry, mut checker) = (registry(), checker());
        assert_eq!(checker.check(at(0), &registry), []);
        assert_eq!(beat(&mut checker, &registry, 1, 20), []);
        assert_eq!(checker.check(at(21_000), &registry), [], "phi 8 of steady seconds is at 2.4 s");
        let events = checker.check(at(22_000), &registry);
        let words: Vec<&str> = events.iter().map(EventKind::as_str).collect();
        assert_eq!(words, ["health_check_failed", "suspected"]);
        let EventKind::HealthCheckFailed { member, fault: HealthFault::Overdue { phi_milli } } = &events[0] else {
            panic!("{events:?}")
        };
        assert_eq!(member.node(), &node("x"));
        assert!((8_000..100_000).contains(phi_milli), "{phi_milli}");
        let EventKind::Suspected(_, evidence) = &events[1] else { panic!("{events:?}") };
        assert_eq!((evidence.accusation, evidence.silence), (Accusation::Phi, Duration::from_secs(3)));
        assert_eq!(evidence.accusers, [node("me")]);
        assert_eq!(checker.check(at(60_000), &registry), [], "once until recovery");
        // It refutes and beats again; the next silence is a new failure.
        registry.apply(at(60_000), Statement::about(alive(2, 1), at(60_000), None));
        assert_eq!(beat(&mut checker, &registry, 61, 70), []);
        let again: Vec<&str> = checker.check(at(300_000), &registry).iter().map(EventKind::as_str).collect();
        assert_eq!(again, ["health_check_failed", "suspected"]);
    }

    #[test]
    fn test_health_checker_shared_registry() {
        let registry = registry();
        let (mut one, mut other) = (checker(), checker());
        assert!(one.check(at(0), &registry).is_empty() && other.check(at(0), &registry).is_empty());
        for second in 1..20 {
            one.note_beat(at(second * 1_000), &node("x"));
            other.note_beat(at(second * 1_000), &node("x"));
        }
        assert_eq!(one.check(at(30_000), &registry).len(), 2);
        assert_eq!(registry.snapshot().member("x").unwrap().state(), State::Suspect);
        assert_eq!(other.check(at(30_000), &registry), [], "the other sees that it is suspect already");
        registry.apply(at(31_000), Statement::about(alive(2, 1), at(31_000), None));
        let words: Vec<&str> = other.check(at(31_000), &registry).iter().map(EventKind::as_str).collect();
        assert_eq!(words, ["health_check_failed", "suspected"], "and that it is not any more");
    }

    #[test]
    fn a_new_life_is_learnt_anew_and_who_went_is_forgotten() {
        let (registry, mut checker) = (registry(), checker());
        beat(&mut checker, &registry, 0, 10);
        registry.apply(at(20_000), Statement::about(alive(9, 2), at(20_000), None));
        assert_eq!(checker.check(at(20_000), &registry), [], "its silence counts from its start");
        assert!(checker.phi(at(20_000), &node("x")).unwrap() < 0.02);
        let left = Claim { state: State::Left, ..alive(9, 2) };
        registry.apply(at(21_000), Statement::about(left, at(21_000), None));
        assert_eq!(checker.check(at(90_000), &registry), []);
        assert_eq!(checker.phi(at(90_000), &node("x")), None);
    }

    #[test]
    fn other_packets_put_it_off_and_absurd_settings_are_refused() {
        let (registry, mut checker) = (registry(), checker());
        beat(&mut checker, &registry, 0, 10);
        for second in 10..30 {
            checker.note_sign(at(second * 1_000), &node("x"));
            assert_eq!(checker.check(at(second * 1_000 + 900), &registry), []);
        }
        checker.note_sign(at(1), &node("stranger"));
        checker.note_beat(at(1), &node("stranger"));
        assert_eq!(checker.phi(at(1), &node("stranger")), None);
        let absurd = HealthConfig { threshold: 0.0, ..HealthConfig::default() };
        assert_eq!(HealthChecker::new(node("me"), &absurd).unwrap_err().field, "threshold");
    }
}
