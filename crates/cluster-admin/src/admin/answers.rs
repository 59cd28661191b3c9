//! The handlers of the admin routes, one function each. Errors are JSON with one key, `error`, that says what to do.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_manager::cluster::traits::Messenger;
use cluster_manager::explain::ExplainError;
use cluster_manager::health::Health;
use cluster_manager::pool::peer::{NotSent, Receipt};
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{Cluster, Fate, Message, MessageError, NodeId, Outcome, Priority};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::explained::Explained;
use super::summaries::{Problem, ShardGroup};
use super::{Leave, Shared};
use crate::audience::Audience;
use crate::calls;
use crate::doctor::{self, Examination};
use crate::echo::Echo;
use crate::plain::abridged;
use crate::spans::micros;
use crate::texts::Text;

/// The longest that a caller may wait for the outcome of a text, or for a reply.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// The pattern of a node's name, for schemas.
pub(super) const NODE_NAME: &str = "^[a-zA-Z0-9][a-zA-Z0-9._-]{0,63}$";

/// The characters that are kept at each end of a long error.
const ERROR_END_LEN: usize = 1_000;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ErrorBody {
    /// What is wrong, and what to do.
    error: String,
}

/// An error response: a status and a sentence.
pub(super) struct Refused(StatusCode, String);

impl Refused {
    pub(super) fn new(status: StatusCode, why: impl ToString) -> Self {
        Self(status, why.to_string())
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0, Json(ErrorBody { error: abridged(self.1, ERROR_END_LEN) })).into_response()
    }
}

pub(super) fn wrong(what: impl ToString) -> Refused {
    Refused(StatusCode::BAD_REQUEST, what.to_string())
}

pub(super) type Answer<T> = Result<T, Refused>;

/// The parameters of a request.
pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Answer<T> {
    // `Query` would replace invalid bytes, and so ask for another key.
    percent_decode_str(uri.query().unwrap_or_default()).decode_utf8().map_err(|e| wrong(format!("the query: {e}")))?;
    // Of a parameter that is repeated, the last value counts.
    let pairs = uri.query().unwrap_or_default().split('&');
    let last = BTreeMap::from_iter(pairs.map(|pair| (pair.split('=').next(), pair)));
    let uri: Uri = format!("/?{}", Vec::from_iter(last.into_values()).join("&")).parse().map_err(wrong)?;
    Query::try_from_uri(&uri).map(|Query(query)| query).map_err(|e| wrong(e.body_text()))
}

/// Reads a parameter that is `true` or `false` in any case: Python's requests sends `True`.
pub(super) fn flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    String::deserialize(deserializer)?.to_ascii_lowercase().parse().map_err(serde::de::Error::custom)
}

/// Reads an integer as JSON Schema defines it: `1500.0`, which Python makes of `1.5 * 1000`, is one too.
pub(super) fn integer<'de, D: Deserializer<'de>, T: DeserializeOwned>(deserializer: D) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let whole = value.as_f64().filter(|n| value.is_f64() && n.fract() == 0.0 && (0.0..u64::MAX as f64).contains(n));
    T::deserialize(whole.map_or(value, |n| Value::from(n as u64))).map_err(serde::de::Error::custom)
}

/// The page uses only what it contains, and requests data only from this agent.
const PAGE_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; img-src data:";

/// The status page: the cluster as this agent sees it.
pub(super) async fn page() -> Response {
    let policy = (header::CONTENT_SECURITY_POLICY, PAGE_POLICY);
    ([policy, (header::CONTENT_TYPE, "text/html; charset=utf-8")], include_str!("page.html")).into_response()
}

/// The body of `POST /leave`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaveBody {
    #[serde(default, deserialize_with = "integer")]
    #[schemars(range(max = u64::MAX))]
    restart_within_ms: Option<u64>,
}

pub(super) async fn leave(State(shared): State<Shared>, payload: Bytes) -> Answer<StatusCode> {
    let payload: LeaveBody = match &payload[..] {
        [] => LeaveBody::default(),
        payload => serde_json::from_slice(payload)
            .map_err(|e| wrong(format!("{e}; send nothing, or {{\"restart_within_ms\": MS}}")))?,
    };
    let restart_within = payload.restart_within_ms.map(Duration::from_millis);
    shared.parts.leave.send(Some(Leave { restart_within })).map_err(|_nobody_waits| {
        Refused::new(
            StatusCode::CONFLICT,
            "this application takes no requests to leave: stop it through its supervisor",
        )
    })?;
    Ok(StatusCode::ACCEPTED)
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct HealthReport {
    node: String,
    cluster: String,
    live: bool,
    ready: bool,
    problems: Vec<String>,
    /// The same problems, each with its kind. Empty at the address of `--metrics`.
    diagnosis: Vec<Problem>,
    /// Whether it has lost contact with all other members.
    isolated: bool,
    /// The same on agents that see the same members.
    view: String,
    /// The number of other members that take part.
    others: usize,
    /// The number of members that have failed.
    lost: usize,
    links_up: usize,
    links_wanted: usize,
    lifelines: usize,
    /// How much it trusts its own judgement, from 0 (fully) to 8.
    local_health: u8,
    /// Whether it was told to give its shards away.
    drained: bool,
    /// The fingerprints of the tokens that it accepts.
    tokens: Vec<String>,
    /// The groups of shards that members serve. Empty at the address of `--metrics`.
    shards: Vec<ShardGroup>,
}

/// 200 while the process works at all.
pub(super) async fn healthz(State(cluster): State<Cluster>, audience: Option<Extension<Audience>>) -> Response {
    let health = cluster.health().await;
    health_response(&cluster, health.is_live(), &health, audience.map(|audience| audience.0))
}

/// 200 while the node takes part in its cluster.
pub(super) async fn readyz(State(cluster): State<Cluster>, audience: Option<Extension<Audience>>) -> Response {
    let health = cluster.health().await;
    health_response(&cluster, health.is_ready(), &health, audience.map(|audience| audience.0))
}

/// Problems name files, addresses and other members, so a stranger learns only that there are some.
fn health_response(cluster: &Cluster, healthy: bool, health: &Health, audience: Option<Audience>) -> Response {
    let is_known = audience.is_some();
    let diagnosis = audience.unwrap_or(Audience::Reader).problems(health);
    let mut problems = Vec::from_iter(diagnosis.iter().map(|problem| problem.text.clone()));
    if !is_known {
        for (number, problem) in (1..).zip(&mut problems) {
            *problem = format!("problem {number} is not shown at this address: run `cluster health`");
        }
    }
    let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let answer = HealthReport {
        node: cluster.node().to_string(),
        cluster: cluster.this_node().cluster_name().to_string(),
        live: health.is_live(),
        ready: health.is_ready(),
        problems,
        diagnosis: if is_known { diagnosis.iter().map(Into::into).collect() } else { Vec::new() },
        isolated: health.isolated,
        view: cluster.membership().view().id.to_string(),
        others: health.live_others,
        lost: health.lost,
        links_up: health.links_up,
        links_wanted: health.links_wanted,
        lifelines: health.lifelines,
        local_health: health.local_health,
        drained: health
            .shards
            .iter()
            .filter_map(|group| group.member(cluster.node().as_str()))
            .any(|own| own.is_drained),
        tokens: if is_known { health.tokens.clone() } else { Vec::new() },
        shards: health.shards.iter().filter(|_| is_known).map(Into::into).collect(),
    };
    (status, Json(answer)).into_response()
}

/// Asks all members, so it may take a few seconds.
pub(super) async fn doctor(
    State(shared): State<Shared>,
    Extension(audience): Extension<Audience>,
) -> Answer<Json<Examination>> {
    shared.check_links_run()?;
    Ok(Json(doctor::examine(&shared.cluster, audience).await))
}

pub(super) async fn doctor_with_pairs(
    State(shared): State<Shared>,
    Extension(audience): Extension<Audience>,
) -> Answer<Json<Examination>> {
    shared.check_links_run()?;
    let cluster = shared.cluster;
    let (members, most) = (cluster.live_members().len(), doctor::pairs::MEMBERS_MAX);
    if members > most {
        return Err(wrong(format!(
            "pair checks support at most {most} members, but there are {members}: omit --pairs"
        )));
    }
    Ok(Json(doctor::examine_with_pairs(&cluster, audience).await))
}

pub(super) async fn explain(
    State(shared): State<Shared>,
    node: Result<Path<String>, PathRejection>,
) -> Answer<Json<Explained>> {
    let Path(node) = node.map_err(|e| wrong(e.body_text()))?;
    let node = parse(&node)?;
    match shared.cluster.explain(&node).await {
        Ok(explanation) => Ok(Json(Explained::new(&explanation, shared.cluster.life().boot()))),
        Err(error @ ExplainError::Unknown { .. }) => Err(Refused(StatusCode::NOT_FOUND, error.to_string())),
        Err(error) => Err(Refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}

fn parse(node: &str) -> Answer<NodeId> {
    NodeId::from_str(node).map_err(wrong)
}

/// The body of `POST /send` and `POST /request`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageBody {
    #[schemars(pattern(NODE_NAME))]
    node: String,
    text: String,
    /// `high`, `normal` or `low`; for texts only.
    #[schemars(extend("enum" = ["high", "normal", "low", null]))]
    priority: Option<String>,
    /// How long to wait for the outcome, in milliseconds; 5,000 by default.
    #[serde(default, deserialize_with = "integer")]
    #[schemars(range(max = u64::MAX))]
    timeout_ms: Option<u64>,
}

impl MessageBody {
    fn timeout(&self) -> Duration {
        self.timeout_ms.map_or(Duration::from_secs(5), Duration::from_millis).min(TIMEOUT_MAX)
    }

    fn priority(&self) -> Answer<Priority> {
        match self.priority.as_deref() {
            None | Some("normal") => Ok(Priority::Normal),
            Some("high") => Ok(Priority::High),
            Some("low") => Ok(Priority::Low),
            Some(other) => Err(wrong(format!("{other:?} is not a priority: use high, normal or low"))),
        }
    }
}

fn body(payload: Result<Json<MessageBody>, JsonRejection>) -> Answer<MessageBody> {
    let Json(payload) =
        payload.map_err(|e| wrong(format!("{}; send {{\"node\": NAME, \"text\": TEXT}}", e.body_text())))?;
    Ok(payload)
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Sent {
    outcome: String,
}

pub(super) async fn send(
    State(shared): State<Shared>,
    payload: Result<Json<MessageBody>, JsonRejection>,
) -> Answer<Json<Sent>> {
    let payload = body(payload)?;
    let (node, timeout, priority) = (parse(&payload.node)?, payload.timeout(), payload.priority()?);
    let message = Message::of(&Text(payload.text)).map_err(wrong)?.with_priority(priority).with_time_to_live(timeout);
    deliver(&shared.cluster, &node, message, timeout).await.map(Json)
}

async fn deliver(messenger: &impl Messenger, node: &NodeId, message: Message, timeout: Duration) -> Answer<Sent> {
    let ticket = messenger.send(node, message.with_headers(calls::headers())).await.map_err(|e| failed(node, &e))?;
    match tokio::time::timeout(timeout, ticket.receipt()).await {
        Ok(Receipt { outcome: outcome @ Outcome::Delivered { .. }, .. }) => Ok(Sent { outcome: outcome.to_string() }),
        Ok(Receipt { outcome: Outcome::NotSent(NotSent::Refused(CloseCode::UNSUPPORTED)), .. }) => {
            Err(Refused(StatusCode::BAD_GATEWAY, calls::unserved(node)))
        }
        Ok(outcome) => Err(Refused(StatusCode::BAD_GATEWAY, format!("to {node}: {outcome}"))),
        Err(_elapsed) => {
            let words = format!("to {node}: no outcome within {timeout:?}; see `cluster explain {node}`");
            Err(Refused(StatusCode::GATEWAY_TIMEOUT, words))
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Echoed {
    reply: String,
    took_us: u64,
}

pub(super) async fn request(
    State(shared): State<Shared>,
    payload: Result<Json<MessageBody>, JsonRejection>,
) -> Answer<Json<Echoed>> {
    let payload = body(payload)?;
    let (node, timeout) = (parse(&payload.node)?, payload.timeout());
    payload.priority()?;
    let started = tokio::time::Instant::now();
    let reply =
        calls::ask(&shared.cluster, &node, &Echo(payload.text), timeout).await.map_err(|e| failed(&node, &e))?;
    Ok(Json(Echoed { reply, took_us: micros(started.elapsed()) }))
}

/// The response also says whether the message may have been handled.
fn failed(node: &NodeId, error: &MessageError) -> Refused {
    let status = match error {
        MessageError::NotAMember { .. } => StatusCode::NOT_FOUND,
        MessageError::Myself | MessageError::Typed(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::BAD_GATEWAY,
    };
    let known = match error.fate() {
        Fate::NotSent => "it was certainly not handled",
        Fate::MaybeDelivered => "it may have been handled",
    };
    Refused(status, format!("{} ({known})", calls::in_words(node, error)))
}

/// The response for unknown paths on the server for metrics and health.
pub(super) async fn only_metrics(uri: Uri) -> Refused {
    let words = format!("unknown path {}; available: /metrics, /healthz and /readyz", uri.path());
    Refused(StatusCode::NOT_FOUND, words)
}

#[cfg(test)]
mod tests;
