//! The text of explanations.

use super::*;
use cluster_gossip::internal::wire::{DatagramKind, DatagramWriter, Update};
use cluster_gossip::{PeerInfo, Swim, SwimConfig, Vote};
use cluster_types::{Claim, Feature, Incarnation, Life, Member, Metadata, Seed};

fn claim(name: &str, port: u16) -> Claim {
    let addr = SocketAddr::from(([10, 0, 0, 1], port));
    Claim::alive(
        name.parse().unwrap(),
        Life::new(1_795_000_000_000, 7),
        Incarnation::from_unix_ms(1_795_000_000_000),
        addr,
    )
}

fn at(ms: u64) -> Instant {
    Instant::START + Duration::from_millis(60_000 + ms)
}

/// A core that heard of `x` from `b`, which accuses it.
fn accused() -> Swim {
    let cluster = "test".parse().unwrap();
    let (boot, seed) = (1_795_000_000_000, Seed::new(5));
    let mut swim = Swim::new(SwimConfig::lan(), &cluster, claim("m", 1), Metadata::default(), boot, seed, at(0));
    let node = claim("b", 2).node;
    swim.handle_link_up(at(0), PeerInfo::from(&claim("b", 2)));
    let suspect = Claim { state: State::Suspect, ..claim("x", 3) };
    let vote = Vote {
        accuser: node.clone(),
        life: claim("b", 2).life,
        sign_ms: 57_600,
        silence: Duration::from_millis(2_500),
        unanswered: Duration::from_millis(1_500),
        age: Duration::ZERO,
        ended: false,
    };
    let mut writer = DatagramWriter::new(DatagramKind::Gossip, 0, None);
    for update in [(claim("b", 2), None), (claim("x", 3), None), (suspect, Some(vote))].map(|(claim, vote)| Update {
        claim,
        vote,
        proof: None,
    }) {
        assert!(writer.push(&update));
    }
    swim.handle_datagram(at(100), &node, &writer.finish());
    swim
}

#[test]
fn an_explanation_reads_as_a_story() {
    let swim = accused();
    let explain = |node: &str, own: bool| {
        let is_silent = node == "b";
        let node = node.parse().unwrap();
        let grounds = swim.explain(at(600), &node).expect("known");
        let evidence = Evidence {
            accusers: vec!["b".parse().unwrap()],
            votes_needed: 2,
            silence: Duration::from_millis(2_500),
            helpers_asked: 3,
            helpers_agreed: 1,
            send_refused: true,
            local_health: 2,
            ..Evidence::bare(Accusation::ProbeUnanswered)
        };
        let member = Arc::clone(&grounds.member);
        let event = |ms, kind| Arc::new(Event { at: at(ms), kind });
        let recent = vec![
            event(10, EventKind::Joined(Arc::clone(&member))),
            event(20, EventKind::LinkDown { node, incarnation: member.claim.incarnation, reason: "timed out".into() }),
            event(100, EventKind::Suspected(Arc::clone(&member), evidence.clone())),
        ];
        let verdict = (!own).then(|| Event { at: at(100), kind: EventKind::Suspected(member, evidence) });
        Explanation {
            own,
            at: at(600),
            grounds,
            verdict,
            recent: if own { Vec::new() } else { recent },
            link_failure: is_silent.then(|| "nobody listens on that port".to_owned()),
            link: None,
            peer: None,
        }
    };
    let [x, b, m] = [explain("x", false), explain("b", false), explain("m", true)].map(|e| e.to_string());
    insta::assert_snapshot!(format!("{x}\n{b}\n{m}"));
}

#[test]
fn spans_are_shown_in_the_unit_that_fits() {
    let told = [999, 1_000, 99_949, 100_000, 5_999_999, 6_000_000].map(|ms| span(Duration::from_millis(ms)));
    assert_eq!(told, ["999 ms", "1.0 s", "99.9 s", "2 min", "100 min", "2 h"]);
}

#[test]
fn what_a_kernel_reported_is_announced_once() {
    let text = |accusation, finding| sentence(&Evidence { finding: Some(finding), ..Evidence::bare(accusation) });
    for (finding, words) in [
        (Finding::ProcessEnded, "its process has ended"),
        (Finding::ProcessHangs, "it is stopped, or hangs"),
        (Finding::MachineSilent, "the machine is down or unreachable"),
    ] {
        assert!(text(Accusation::Gossip, finding).ends_with(words), "{finding:?}");
    }
    assert_eq!(text(Accusation::ProcessEnded, Finding::ProcessEnded).matches("has ended").count(), 1);
}

#[test]
fn recent_events_show_their_details() {
    let Claim { node, incarnation, addr, .. } = claim("x", 3);
    let member = Arc::new(Member::new(claim("x", 3), at(0)));
    let check = |fault| EventKind::HealthCheckFailed { member: Arc::clone(&member), fault };
    let feature = Feature::application(4).unwrap();
    for (kind, text) in [
        (EventKind::LinkUp { node: node.clone(), incarnation, addr }, "link_up: 10.0.0.1:3"),
        (check(HealthFault::Overdue { phi_milli: 8_400 }), "health_check_failed: phi 8.4"),
        (check(HealthFault::Unhealthy), "health_check_failed: its application is unhealthy"),
        (EventKind::Broadcast { node: node.clone(), payload: [0; 5].into() }, "broadcast: 5 bytes"),
        (EventKind::FeatureOff { feature, node }, &format!("feature_off: it does not support {feature}")),
    ] {
        assert_eq!(event_text(&kind), text);
    }
}

#[test]
fn a_verdict_without_accusers_names_none() {
    let member = Arc::new(Member::new(claim("x", 3), at(0)));
    let evidence = Evidence { silence: Duration::from_secs(60), ..Evidence::bare(Accusation::NotBack) };
    assert_eq!(event_text(&EventKind::Failed(Arc::clone(&member), evidence.clone())), "failed: silent for 60.0 s");
    assert_eq!(event_text(&EventKind::Suspected(member, evidence)), "suspected: silent for 60.0 s");
}
