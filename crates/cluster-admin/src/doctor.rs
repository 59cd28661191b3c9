//! `cluster doctor`: each agent reports its own state and its view of the others, and one of them finds what does not
//! match.

mod findings;
mod metadata;
pub(crate) mod pairs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::cluster::traits::Messenger;
use cluster_manager::health::ProblemKind;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::pool::internal::LinkInternals;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::LinkClass;
use cluster_manager::{Channel, Cluster, Context, HandlerError, MessageError, NodeId, Reply, State, TypedRequest};
use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::audience::Audience;
use crate::calls::{self, AT_ONCE};
use crate::cause;
use crate::spans::{micros, millis};

pub use findings::{Finding, Level};

/// An agent that takes longer to answer has a problem.
const TIMEOUT: Duration = Duration::from_millis(1_500);

/// A link begins with short packets. By this time it has found out how long they may be.
const MTU_FOUND_AFTER: Duration = Duration::from_secs(30);

/// A path that carries packets of this length is not narrow, even if others have jumbo frames.
const ETHERNET: u16 = 1_452;

/// The state of each member, as the agent that asks sees it.
type States = BTreeMap<String, String>;

/// Asks an agent for its own state and its view of the others.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Examine;

impl TypedRequest for Examine {
    const CHANNEL: Channel = Channel(3);
    type Reply = Checkup;
}

/// An agent's own state and its view of the others.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Checkup {
    version: String,
    unix_ms: u64,
    /// The settings that must be the same on all agents, in words.
    settings: Vec<(String, String)>,
    /// The longest round trip that the settings are made for.
    longest_path_ms: u64,
    ready: bool,
    problems: Vec<String>,
    /// Packets that found the socket's receive buffer full, since the start.
    packets_dropped: u64,
    /// The system's limit for that buffer, if known.
    buffer_bytes_max: Option<u64>,
    sees: Vec<PeerView>,
    /// The kind of each problem. An agent without problems leaves it out, as 0.9.0 does.
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    kinds: Vec<String>,
}

impl Checkup {
    fn read(reply: &Reply) -> Option<Self> {
        let with_kinds = reply.decode().map(|(checkup, kinds): (Self, _)| Self { kinds, ..checkup });
        with_kinds.or_else(|_| reply.decode()).ok()
    }

    fn has_lost_majority(&self) -> bool {
        self.kinds.iter().any(|kind| kind == ProblemKind::MAJORITY_LOST.as_str())
    }
}

/// One member, as another one sees it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct PeerView {
    node: String,
    state: String,
    round_trip_us: Option<u64>,
    /// The longest packet that the path to it is known to carry, in bytes of UDP payload.
    largest_packet: Option<u16>,
}

/// A member that was asked.
#[derive(Debug, Clone)]
pub(crate) struct Examinee {
    node: String,
    answer: Result<Answer, Silence>,
}

#[derive(Debug, Clone)]
pub(crate) struct Answer {
    took: Duration,
    /// How far its clock is ahead of that of the agent that asks.
    clock_ahead_ms: i64,
    checkup: Checkup,
}

/// Why a member has not reported its state.
#[derive(Debug, Clone)]
pub(crate) enum Silence {
    /// It is reachable, but does not understand the request.
    NoAgent,
    /// With the reason.
    Unreachable(String),
    /// It was declared failed this long ago, for this cause.
    Failed(Duration, &'static str),
    /// It left for a restart this long ago.
    Away(Duration),
}

/// The result of the whole examination.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "a field's comment would become part of the published schema")]
pub struct Examination {
    pub asked: usize,
    pub answered: usize,
    pub took_ms: u64,
    states: States,
    pub(crate) agents: Vec<Agent>,
    /// Empty unless all pairs were tried.
    pub pairs: Vec<pairs::Pair>,
    pub findings: Vec<Finding>,
}

/// An agent that has answered.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Agent {
    node: String,
    version: String,
    ready: bool,
    answered_in_us: u64,
    clock_ahead_ms: i64,
    /// The members that it is linked to, or sees otherwise than [`Examination::states`].
    sees: Vec<PeerView>,
}

/// Answers [`Examine`].
pub(crate) async fn checkup(context: Context, _: Examine) -> Result<Checkup, HandlerError> {
    let cluster = Cluster::of(&context).ok_or_else(|| HandlerError::rejected("this agent is shutting down"))?;
    let (health, config) = (cluster.health().await, cluster.config());
    // Control links do not search for long packets.
    let links = cluster.links().of_class(LinkClass::Data);
    let settled = links.iter().filter(|link| link.age() >= MTU_FOUND_AFTER);
    let paths: BTreeMap<&NodeId, u16> =
        settled.filter_map(|link| Some((link.node(), link.path()?.mtu.min(ETHERNET)))).collect();
    let sees = cluster.members().into_iter().map(|member| PeerView {
        state: member.state.as_str().to_owned(),
        round_trip_us: member.rtt.map(micros),
        largest_packet: paths.get(&member.node).copied(),
        node: member.node.to_string(),
    });
    let dropped = cluster.metrics_now().value("cluster_limits_reached_total", "socket");
    let problems = Audience::of_call(&context).problems(&health);
    let (kinds, problems) = problems.into_iter().map(|it| (it.kind.to_string(), it.text)).unzip();
    Ok(Checkup {
        kinds,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        unix_ms: unix_ms(),
        settings: config.shared().into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        longest_path_ms: millis(config.swim.probe_timeout),
        ready: health.is_ready(),
        problems,
        packets_dropped: dropped.unwrap_or_default() as u64,
        buffer_bytes_max: std::fs::read_to_string("/proc/sys/net/core/rmem_max")
            .ok()
            .and_then(|max| max.trim().parse().ok()),
        sees: sees.collect(),
    })
}

/// Keeps the sights that say more than `states` does: another state, or a path. All sights of a thousand agents would
/// be a million.
fn beyond(states: &States, mut sees: Vec<PeerView>) -> Vec<PeerView> {
    let seen: BTreeSet<&String> = sees.iter().map(|sight| &sight.node).collect();
    let unknown = |node: &String| PeerView {
        node: node.clone(),
        state: "unknown".into(),
        round_trip_us: None,
        largest_packet: None,
    };
    let mut kept: Vec<PeerView> = states.keys().filter(|node| !seen.contains(node)).map(unknown).collect();
    sees.retain(|sight| {
        sight.round_trip_us.is_some() || sight.largest_packet.is_some() || states.get(&sight.node) != Some(&sight.state)
    });
    kept.append(&mut sees);
    kept
}

/// Asks every member, this agent included.
pub(crate) async fn examine(cluster: &Cluster, audience: Audience) -> Examination {
    let started = tokio::time::Instant::now();
    let members = cluster.members();
    let misplacing = metadata::findings(&members);
    let (live, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.state.is_live());
    let states: States =
        live.iter().chain(&others).map(|member| (member.node.to_string(), member.state.to_string())).collect();
    let asked = live.into_iter().map(|member| ask(cluster, member.node, &states, audience));
    let mut examinees: Vec<Examinee> = stream::iter(asked).buffer_unordered(AT_ONCE).collect().await;
    // Members that have left are not missing.
    examinees.extend(others.iter().filter_map(|member| {
        let span = member.state_for.unwrap_or_default();
        let silence = match member.state {
            State::Failed => Silence::Failed(span, cause::of(cluster, member)?),
            State::Away => Silence::Away(span),
            _ => return None,
        };
        Some(Examinee { node: member.node.to_string(), answer: Err(silence) })
    }));
    examinees.sort_by(|a, b| a.node.cmp(&b.node));
    let agents: Vec<Agent> = examinees.iter().filter_map(Agent::of).collect();
    let mut findings = [findings::of(&examinees, &states), misplacing].concat();
    findings.sort_by_key(|finding| finding.level);
    Examination {
        asked: examinees.len(),
        answered: agents.len(),
        took_ms: millis(started.elapsed()),
        agents,
        pairs: Vec::new(),
        findings,
        states,
    }
}

/// As [`examine`], and then every agent that has answered tries its paths to all members.
pub(crate) async fn examine_with_pairs(cluster: &Cluster, audience: Audience) -> Examination {
    let mut examination = examine(cluster, audience).await;
    let agents = examination.agents.iter().filter_map(|agent| agent.node.parse().ok()).collect();
    examination.pairs = pairs::try_all(cluster, agents).await;
    examination.findings.extend(pairs::findings(&examination.pairs));
    examination.findings.sort_by_key(|finding| finding.level);
    examination
}

async fn ask(messenger: &impl Messenger, node: NodeId, states: &States, audience: Audience) -> Examinee {
    let (began, began_at) = (tokio::time::Instant::now(), unix_ms());
    let answer =
        match calls::call(messenger, &node, &Examine, TIMEOUT, audience).await.map(|reply| Checkup::read(&reply)) {
            Ok(Some(mut checkup)) => {
                audience.filter_reply(&mut checkup.problems, &checkup.kinds);
                let took = began.elapsed();
                // Assumes that the agent read its clock half way between the request and the reply.
                let here = i128::from(began_at) + i128::from(millis(took / 2));
                let clock_ahead_ms = i64::try_from(i128::from(checkup.unix_ms) - here).unwrap_or(i64::MAX);
                Ok(Answer { took, clock_ahead_ms, checkup: Checkup { sees: beyond(states, checkup.sees), ..checkup } })
            }
            Ok(None) | Err(MessageError::Peer(PeerError::Refused { .. })) => Err(Silence::NoAgent),
            Err(error) => Err(Silence::Unreachable(error.to_string())),
        };
    Examinee { node: node.to_string(), answer }
}

impl Agent {
    fn of(examinee: &Examinee) -> Option<Self> {
        let Answer { took, clock_ahead_ms, checkup } = examinee.answer.clone().ok()?;
        Some(Self {
            node: examinee.node.clone(),
            version: checkup.version,
            ready: checkup.ready,
            answered_in_us: micros(took),
            clock_ahead_ms,
            sees: checkup.sees,
        })
    }
}

fn unix_ms() -> u64 {
    millis(UNIX_EPOCH.elapsed().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use cluster_manager::pool::transport::CloseCode;

    use super::*;
    use crate::calls::tests::{answering, garbage, node, refused, reply, timed_out};

    async fn silence(outcome: Result<Reply, MessageError>) -> Silence {
        ask(&answering(outcome), node("b"), &States::new(), Audience::Reader).await.answer.unwrap_err()
    }

    #[tokio::test]
    async fn a_member_that_answers_without_a_checkup_is_no_agent() {
        assert!(matches!(silence(Ok(garbage())).await, Silence::NoAgent));
        assert!(matches!(silence(Err(refused("b", CloseCode::UNSUPPORTED))).await, Silence::NoAgent));
    }

    #[tokio::test]
    async fn a_key_in_the_checkup_of_a_member_of_0_9_0_reaches_only_an_operator() {
        let problems = vec![r#"in the group "g", the key "ann" gets 1000 requests a second"#.into()];
        let checkup = Checkup { problems, kinds: vec!["durable_key_hot".into()], ..Checkup::default() };
        for (audience, sees_key) in [(Audience::Reader, false), (Audience::Operator, true)] {
            let member = answering(Ok(reply::<Examine>(&checkup)));
            let answer = ask(&member, node("b"), &States::new(), audience).await.answer.unwrap();
            assert_eq!(answer.checkup.problems[0].contains("ann"), sees_key);
        }
    }

    #[tokio::test]
    async fn a_member_that_does_not_answer_is_unreachable_with_the_reason() {
        let silence = silence(Err(timed_out("b"))).await;
        assert!(matches!(&silence, Silence::Unreachable(why) if *why == timed_out("b").to_string()), "{silence:?}");
    }
}
