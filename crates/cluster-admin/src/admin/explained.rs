//! An explanation as JSON: the facts, and the same in sentences.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_manager::explain::Explanation;
use cluster_manager::{Event, NodeId};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::events;
use crate::spans::{micros, millis};

/// What this agent knows about a member, and on what grounds.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Explained {
    node: String,
    /// Whether it is this agent itself.
    own: bool,
    addr: SocketAddr,
    state: &'static str,
    incarnation: u64,
    for_ms: u64,
    /// The members that may vote on it.
    observers: Vec<String>,
    link: Option<Link>,
    link_failure: Option<String>,
    heard_ms_ago: Option<u64>,
    /// How unusual its silence is. It is overdue at 8.
    phi: Option<f64>,
    /// Whether it says that its application is unhealthy.
    unwell: bool,
    /// Whether it says that it hears no member.
    deaf: bool,
    clock_ahead_s: Option<i64>,
    unreachable: bool,
    local_health: u8,
    /// As in the event `suspected`.
    #[schemars(with = "Option<Map<String, Value>>")]
    evidence: Option<Value>,
    votes: Vec<Vote>,
    fails_in_ms: Option<u64>,
    forgotten_in_ms: Option<u64>,
    /// The last suspicion or failure, even if it was refuted.
    last_case: Option<PastEvent>,
    recent: Vec<PastEvent>,
    messages: Option<Messages>,
    /// All of this in sentences.
    text: String,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Link {
    addr: SocketAddr,
    rtt_us: u64,
    dialled_here: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Vote {
    accuser: String,
    silence_ms: u64,
    unanswered_ms: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
struct PastEvent {
    ago_ms: u64,
    #[schemars(with = "events::Line<'static>")]
    event: Value,
}

/// The state of the messages to a member.
#[derive(Debug, Serialize, JsonSchema)]
struct Messages {
    state: &'static str,
    failures: u32,
    last_error: Option<String>,
    retry_in_ms: Option<u64>,
    waiting: usize,
}

impl Explained {
    /// `boot` is when the process started, since 1970.
    pub(super) fn new(explanation: &Explanation, boot: Duration) -> Self {
        let grounds = &explanation.grounds;
        let claim = &grounds.member.claim;
        let votes = grounds.votes.iter().map(|vote| Vote {
            accuser: vote.accuser.to_string(),
            silence_ms: millis(vote.silence),
            unanswered_ms: millis(vote.unanswered),
        });
        let past = |event: &Event| PastEvent {
            ago_ms: millis(explanation.at.since(event.at)),
            event: events::body(event, boot),
        };
        let link = explanation.link.as_ref().map(|link| Link {
            addr: link.remote_addr,
            rtt_us: micros(link.rtt),
            dialled_here: link.outbound,
        });
        let messages = explanation.peer.as_ref().map(|peer| Messages {
            state: peer.state.as_str(),
            failures: peer.failures,
            last_error: peer.last_error.clone(),
            retry_in_ms: peer.retry_in.map(millis),
            waiting: peer.metrics.queue_len,
        });
        Self {
            node: claim.node.to_string(),
            own: explanation.own,
            addr: claim.addr,
            state: claim.state.as_str(),
            incarnation: claim.incarnation.get(),
            for_ms: millis(grounds.held_for),
            observers: grounds.observers.iter().map(NodeId::to_string).collect(),
            link,
            link_failure: explanation.link_failure.clone(),
            heard_ms_ago: grounds.last_sign.map(millis),
            phi: grounds.phi_milli.map(|phi| phi as f64 / 1e3),
            unwell: grounds.unhealthy,
            deaf: grounds.deaf,
            clock_ahead_s: grounds.clock_offset.map(|offset| offset.ahead_s),
            unreachable: grounds.unreachable,
            local_health: grounds.local_health,
            evidence: grounds.evidence.as_ref().map(events::evidence),
            votes: votes.collect(),
            fails_in_ms: grounds.fails_in.map(millis),
            forgotten_in_ms: grounds.forgotten_in.map(millis),
            last_case: explanation.verdict.as_ref().map(past),
            recent: explanation.recent.iter().map(|event| past(event)).collect(),
            messages,
            text: explanation.to_string(),
        }
    }
}
