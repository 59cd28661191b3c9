//! The handlers of the admin routes, one function each. Errors are JSON with one key, `error`, that says what to do.

use std::str::FromStr;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_manager::{
    Cluster, ExplainError, Fate, Health, MemberInfo, Message, MessageError, NodeId, Outcome, Priority,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Admin, Leave, Shared, Visitor, explained, process};
use crate::cause;
use crate::doctor::{self, Examination};
use crate::echo::Echo;
use crate::spans::{micros, millis};
use crate::texts::Text;

/// The longest that a caller may wait for the outcome of a text, or for a reply.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// An error response: a status and a sentence.
pub(super) struct Refused(StatusCode, String);

impl Refused {
    pub(super) fn new(status: StatusCode, why: impl ToString) -> Self {
        Self(status, why.to_string())
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

pub(super) fn wrong(what: impl ToString) -> Refused {
    Refused(StatusCode::BAD_REQUEST, what.to_string())
}

pub(super) type Answer<T> = Result<T, Refused>;

/// The page uses only what it contains, and requests data only from this agent.
const PAGE_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'; img-src data:";

/// The status page: the cluster as this agent sees it.
pub(super) async fn page() -> Response {
    let policy = (header::CONTENT_SECURITY_POLICY, PAGE_POLICY);
    ([policy, (header::CONTENT_TYPE, "text/html; charset=utf-8")], include_str!("page.html")).into_response()
}

pub(super) async fn members(State(shared): State<Shared>) -> Json<Vec<Value>> {
    let with_cause = |info: &MemberInfo| {
        let mut member = member(info);
        member["why"] = cause::of(&shared.cluster, info).into();
        member
    };
    Json(shared.cluster.members().iter().map(with_cause).collect())
}

pub(super) fn member(info: &MemberInfo) -> Value {
    let meta: serde_json::Map<String, Value> = info.metadata.iter().map(|(k, v)| (k.to_owned(), v.into())).collect();
    json!({
        "node": info.node.as_str(),
        "addr": info.addr,
        "also_at": info.also_at,
        "state": info.state.as_str(),
        "for_ms": info.state_for.map(millis),
        "incarnation": info.incarnation.get(),
        "rtt_us": info.rtt.map(micros),
        "meta": meta,
        "meta_arrived": info.metadata_arrived,
    })
}

/// The body of `POST /leave`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaveBody {
    restart_within_ms: Option<u64>,
}

pub(super) async fn leave(State(shared): State<Shared>, payload: Bytes) -> Answer<StatusCode> {
    let payload: LeaveBody = match &payload[..] {
        [] => LeaveBody::default(),
        payload => serde_json::from_slice(payload)
            .map_err(|e| wrong(format!("{e}; send nothing, or {{\"restart_within_ms\": MS}}")))?,
    };
    let restart_within = payload.restart_within_ms.map(Duration::from_millis);
    // Fails only if the agent is leaving already.
    let _ = shared.parts.leave.send(Some(Leave { restart_within }));
    Ok(StatusCode::ACCEPTED)
}

/// 200 while the process works at all.
pub(super) async fn healthz(State(cluster): State<Cluster>, visitor: Option<Extension<Visitor>>) -> Response {
    let health = cluster.health().await;
    health_response(&cluster, health.is_live(), &health, visitor.is_some())
}

/// 200 while the node takes part in its cluster.
pub(super) async fn readyz(State(cluster): State<Cluster>, visitor: Option<Extension<Visitor>>) -> Response {
    let health = cluster.health().await;
    health_response(&cluster, health.is_ready(), &health, visitor.is_some())
}

/// Problems name files, addresses and other members, so a stranger learns only that there are some.
fn health_response(cluster: &Cluster, healthy: bool, health: &Health, is_known: bool) -> Response {
    let mut problems = health.problems();
    if !is_known {
        problems.fill("not shown at this address: run `cluster health`".to_owned());
    }
    let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let answer = json!({
        "node": cluster.node().as_str(),
        "cluster": cluster.cluster_name().as_str(),
        "live": health.is_live(),
        "ready": health.is_ready(),
        "problems": problems,
        "isolated": health.isolated,
        "view": cluster.view().id.to_string(),
        "others": health.live_others,
        "lost": health.lost,
        "links_up": health.links_up,
        "links_wanted": health.links_wanted,
        "lifelines": health.lifelines,
        "local_health": health.local_health,
        "tokens": if is_known { &health.tokens[..] } else { &[] },
    });
    (status, Json(answer)).into_response()
}

/// Asks all members, so it may take a few seconds.
pub(super) async fn doctor(State(shared): State<Shared>) -> Json<Examination> {
    Json(doctor::examine(&shared.cluster).await)
}

pub(super) async fn doctor_with_pairs(State(cluster): State<Cluster>) -> Answer<Json<Examination>> {
    let (members, most) = (cluster.live_members().len(), doctor::pairs::MEMBERS_MAX);
    if members > most {
        return Err(wrong(format!(
            "pair checks support at most {most} members, but there are {members}: omit --pairs"
        )));
    }
    Ok(Json(doctor::examine_with_pairs(&cluster).await))
}

pub(super) async fn metrics(State(cluster): State<Cluster>) -> Response {
    let mut page = cluster.metrics().await.page();
    page += &process::page(cluster.node());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], page).into_response()
}

pub(super) async fn explain(State(shared): State<Shared>, Path(node): Path<String>) -> Answer<Json<Value>> {
    let node = parse(&node)?;
    match shared.cluster.explain(&node).await {
        Ok(explanation) => Ok(Json(explained::json(&explanation))),
        Err(error @ ExplainError::Unknown { .. }) => Err(Refused(StatusCode::NOT_FOUND, error.to_string())),
        Err(error) => Err(Refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
    }
}

fn parse(node: &str) -> Answer<NodeId> {
    NodeId::from_str(node).map_err(wrong)
}

/// The body of `POST /send` and `POST /request`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MessageBody {
    node: String,
    text: String,
    /// `high`, `normal` or `low`; for texts only.
    priority: Option<String>,
    /// How long to wait for the outcome, in milliseconds; 5,000 by default.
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

pub(super) async fn send(
    State(shared): State<Shared>,
    payload: Result<Json<MessageBody>, JsonRejection>,
) -> Answer<Json<Value>> {
    let payload = body(payload)?;
    let (node, timeout, priority) = (parse(&payload.node)?, payload.timeout(), payload.priority()?);
    let message = Message::of(&Text(payload.text)).map_err(wrong)?.with_priority(priority).with_time_to_live(timeout);
    let ticket = shared.cluster.send(&node, message).await.map_err(|e| failed(&e))?;
    let outcome = tokio::time::timeout(timeout, ticket).await;
    match outcome {
        Ok(outcome @ Outcome::Delivered { .. }) => Ok(Json(json!({ "outcome": outcome.to_string() }))),
        Ok(outcome) => Err(Refused(StatusCode::BAD_GATEWAY, format!("to {node}: {outcome}"))),
        Err(_elapsed) => {
            let words = format!("to {node}: no outcome within {timeout:?}; see `cluster explain {node}`");
            Err(Refused(StatusCode::GATEWAY_TIMEOUT, words))
        }
    }
}

pub(super) async fn request(
    State(shared): State<Shared>,
    payload: Result<Json<MessageBody>, JsonRejection>,
) -> Answer<Json<Value>> {
    let payload = body(payload)?;
    let (node, timeout) = (parse(&payload.node)?, payload.timeout());
    payload.priority()?;
    let started = tokio::time::Instant::now();
    let reply = shared.cluster.ask(&node, &Echo(payload.text), timeout).await.map_err(|e| failed(&e))?;
    let took = micros(started.elapsed());
    Ok(Json(json!({ "reply": reply, "took_us": took })))
}

/// The response also says whether the message may have been handled.
fn failed(error: &MessageError) -> Refused {
    let status = match error {
        MessageError::NotAMember { .. } => StatusCode::NOT_FOUND,
        MessageError::Myself | MessageError::Typed(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::BAD_GATEWAY,
    };
    let known = match error.fate() {
        Fate::NotSent => "it was certainly not handled",
        Fate::MaybeDelivered => "it may have been handled",
    };
    Refused(status, format!("{error} ({known})"))
}

/// The response for unknown paths.
pub(super) async fn unknown(uri: axum::http::Uri) -> Refused {
    Refused(StatusCode::NOT_FOUND, format!("unknown path {}; available: {}", uri.path(), Admin::ROUTES.join(", ")))
}

/// The same on the server for metrics and health.
pub(super) async fn only_metrics(uri: axum::http::Uri) -> Refused {
    let words = format!("unknown path {}; available: /metrics, /healthz and /readyz", uri.path());
    Refused(StatusCode::NOT_FOUND, words)
}

/// The response for a known path with the wrong method.
pub(super) async fn wrong_method(method: axum::http::Method, uri: axum::http::Uri) -> Refused {
    let there = Admin::ROUTES.iter().find(|route| route.ends_with(uri.path())).map_or("", |route| route);
    Refused(StatusCode::METHOD_NOT_ALLOWED, format!("{method} {} is not understood; use {there}", uri.path()))
}
