//! Every line of the output, for people and for programs.

use cluster_manager::EventKind;
use cluster_manager::gossip::{SharedNodeRegistry, Statement};
use cluster_manager::types::{
    Accusation, Claim, Evidence, Facts, Feature, Finding, HealthFault, Incarnation, Instant, JoinFailure, Life, Member,
    Metadata,
};

use super::*;

const BOOT: Duration = Duration::from_secs(86_400);
const AT: Duration = Duration::from_millis(1_500);

fn node(name: &str) -> NodeId {
    name.parse().unwrap()
}

fn claim(name: &str) -> Claim {
    let alive = Claim::alive(node(name), Life::new(1, 1), Incarnation::from_raw(7), "10.0.0.2:7946".parse().unwrap());
    Claim { facts: Facts::NONE.back_within(Duration::from_secs(90)), ..alive }
}

fn both(say: &Record<'_>) -> String {
    format!("{}\n{}\n", text::line(say), json::line(say, BOOT))
}

fn evidence_of(accusation: Accusation, finding: Option<Finding>) -> Evidence {
    let (silence, rtt) = (Duration::from_millis(6_300), Some(Duration::from_micros(250)));
    Evidence {
        accusers: vec![node("a"), node("c")],
        votes_needed: 2,
        silence,
        rtt,
        unanswered_for: (accusation == Accusation::ProbeUnanswered).then_some(Duration::from_millis(5_000)),
        finding,
        ..Evidence::bare(accusation)
    }
}

#[test]
fn every_event_has_a_sentence_and_an_object() {
    let b =
        || Arc::new(Member::new(claim("b"), Instant::START).with_metadata(Metadata::new([("zone", "eu")]).unwrap()));
    let (Claim { incarnation, addr, .. }, feature) = (claim("b"), Feature::application(3).unwrap());
    let kinds = [
        EventKind::Joined(b()),
        EventKind::Alive(b()),
        EventKind::Suspected(b(), evidence_of(Accusation::Gossip, None)),
        EventKind::Failed(b(), evidence_of(Accusation::ProcessEnded, Some(Finding::ProcessEnded))),
        EventKind::Failed(b(), evidence_of(Accusation::ProbeUnanswered, Some(Finding::ProcessHangs))),
        EventKind::Failed(b(), evidence_of(Accusation::Phi, Some(Finding::MachineSilent))),
        EventKind::Failed(b(), evidence_of(Accusation::NotBack, None)),
        EventKind::Away(b()),
        EventKind::Left(b()),
        EventKind::Updated(b()),
        EventKind::Reaped(b()),
        EventKind::HealthCheckFailed { member: b(), fault: HealthFault::Overdue { phi_milli: 8_250 } },
        EventKind::HealthCheckFailed { member: b(), fault: HealthFault::Unhealthy },
        EventKind::LinkUp { node: node("b"), incarnation, addr },
        EventKind::LinkDown { node: node("b"), incarnation, reason: "timed out".into() },
        EventKind::Conflict { node: node("b"), incarnation, addr, reason: "two processes".into() },
        EventKind::BreakerOpen(node("b")),
        EventKind::BreakerHalfOpen(node("b")),
        EventKind::BreakerClosed(node("b")),
        EventKind::Merged { members: 1 },
        EventKind::Merged { members: 2 },
        EventKind::Broadcast { node: node("b"), payload: b"hello"[..].into() },
        EventKind::FeatureOn { feature },
        EventKind::FeatureOff { feature, node: node("b") },
        EventKind::JoinFailed { seed: "db:7946".into(), failure: JoinFailure::Silent, reason: "no answer".into() },
        EventKind::Isolated { silence: Duration::from_millis(4_200) },
    ];
    let mut words = Vec::from_iter(kinds.iter().map(EventKind::as_str));
    words.dedup();
    assert_eq!(words, EventKind::NAMES);
    let lines = kinds.map(|kind| both(&Record::Event { seq: 4, event: &Event { at: Instant::START + AT, kind } }));
    insta::assert_snapshot!(lines.concat());
}

#[test]
fn a_reader_that_lags_is_told_and_gets_a_snapshot() {
    let registry = SharedNodeRegistry::new(node("a"));
    for name in ["a", "b"] {
        registry.apply(Instant::START, Statement::about(claim(name), Instant::START, None));
    }
    let heard = Heard { from: node("b"), text: "hello".into() };
    let lines = [
        both(&Record::Lagged { at: AT, seq: 4, of: "events", missed: 9 }),
        both(&Record::Snapshot { at: AT, seq: 5, members: &registry.snapshot(), own: &node("a") }),
        both(&Record::Message { at: AT, seq: 6, heard: &heard }),
        streamed(&Delivery::Lagged { missed: 9 }, BOOT).2,
        streamed_text(&heard),
    ];
    insta::assert_snapshot!(lines.join("\n"));
}
