//! Events as sentences for people.

use cluster_manager::types::{Accusation, Evidence, Finding, HealthFault};
use cluster_manager::{Event, EventKind};

use super::Record;
use crate::plain::plain;

pub(super) fn line(say: &Record<'_>) -> String {
    match say {
        Record::Ready(ready) => {
            let admin = ready.admin.iter().map(|place| format!(", admin on {}", plain(place))).collect::<String>();
            let found = if ready.advertise == ready.bind { String::new() } else { format!(" as {}", ready.advertise) };
            format!("{} listens on {}{found}{admin}", ready.node, ready.bind)
        }
        Record::Event { event, .. } => event_line(event),
        Record::Lagged { of, missed, .. } => format!("(too slow: {missed} {of} were missed)"),
        Record::Snapshot { members, .. } => {
            let list = members.iter().map(|m| format!("{} {}", m.node(), m.state())).collect::<Vec<_>>().join(", ");
            format!("members now: {list}")
        }
        Record::Message { at, heard, .. } => {
            format!("{:9.3}  {:<12} says: {}", at.as_secs_f64(), heard.from, plain(&heard.text))
        }
        Record::Shutdown(report) => format!("shut down:\n{}", report.to_string().trim_end()),
    }
}

fn event_line(event: &Event) -> String {
    let seconds = event.at.since_start().as_secs_f64();
    let node = event.kind.node().map(ToString::to_string).unwrap_or_default();
    let what = match &event.kind {
        EventKind::Joined(m) => format!("joined from {}", m.claim.addr),
        EventKind::Alive(m) => format!("is alive at {}", m.claim.addr),
        EventKind::Suspected(_, evidence) => format!("is suspected: {}", why(evidence)),
        EventKind::Failed(_, evidence) => format!("has FAILED: {}", why(evidence)),
        EventKind::Away(m) => {
            let within = m.claim.facts.returns_within().unwrap_or_default();
            format!("is restarting, and expected back within {}", humantime::format_duration(within))
        }
        EventKind::Left(_) => "left".into(),
        EventKind::Updated(m) => format!("changed, now at {}", m.claim.addr),
        EventKind::Reaped(_) => "was forgotten".into(),
        EventKind::HealthCheckFailed { fault: HealthFault::Overdue { phi_milli }, .. } => {
            format!("is overdue (phi {})", *phi_milli as f64 / 1_000.0)
        }
        EventKind::HealthCheckFailed { fault: HealthFault::Unhealthy, .. } => "says that it is unhealthy".into(),
        EventKind::LinkUp { addr, .. } => format!("link up to {addr}"),
        EventKind::LinkDown { reason, .. } => format!("link down: {}", plain(reason)),
        EventKind::Broadcast { payload, .. } => format!("broadcasts: {}", plain(&String::from_utf8_lossy(payload))),
        EventKind::Merged { members: 1 } => "1 member is back after a pause or a partition".into(),
        EventKind::Merged { members } => format!("{members} members are back after a pause or a partition"),
        EventKind::Isolated { silence } => format!("this node has heard no member for {:.1} s", silence.as_secs_f64()),
        EventKind::Conflict { reason, .. } => format!("CONFLICT: {}", plain(reason)),
        EventKind::FeatureOn { feature } => format!("every member supports {feature}: it is ON"),
        EventKind::FeatureOff { feature, .. } => format!("does not support {feature}: it is OFF"),
        EventKind::JoinFailed { seed, reason, .. } => format!("could not join through {seed}: {}", plain(reason)),
        other => other.as_str().replace('_', " "),
    };
    format!("{seconds:9.3}  {node:<12} {what}")
}

fn why(evidence: &Evidence) -> String {
    if evidence.accusation == Accusation::NotBack {
        return format!(
            "it did not return from its restart in time; silent for {:.1} s",
            evidence.silence.as_secs_f64()
        );
    }
    let accusers = evidence.accusers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let silent = evidence.silence.as_secs_f64();
    let what = match evidence.finding {
        Some(Finding::ProcessEnded) => return format!("its process has ended, as its kernel told {accusers}"),
        Some(Finding::ProcessHangs) => "its process is stopped or hangs, ",
        Some(Finding::MachineSilent) => "its machine is down or unreachable, ",
        _ => "",
    };
    format!("{what}silent for {silent:.1} s, suspected by {accusers} ({} needed)", evidence.votes_needed)
}
