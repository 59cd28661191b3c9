//! Leaders for programs in any language. `POST /lock` holds a name for as long as its response is open: server-sent
//! events say `held` when the term begins and `stopping` when it should end, and the response ends with the term.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::{Extension, Json};
use cluster_manager::{Cluster, LeadError, Leader, Roster, Term};
use futures_util::FutureExt as _;
use futures_util::stream::{self, Stream, StreamExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;

use super::Shared;
use super::answers::{Answer, Refused, wrong};
use super::verbs::json_body;
use super::visitor::Visitor;
use crate::spans::millis;

/// Concurrent locks, held or waited for. With the readers of events, they leave room for eight other requests.
pub(super) const LOCKS: usize = 24;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LockBody {
    name: String,
}

pub(super) async fn lock(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    body: Result<Json<LockBody>, JsonRejection>,
) -> Answer<Sse<impl Stream<Item = Result<Event, Infallible>>>> {
    let LockBody { name } = json_body(body, r#"{"name": NAME}"#)?;
    if matches!(visitor, Visitor::Client(..)) {
        let words = "a lock would pass on before a command on another machine had ended: ask the agent on this machine";
        return Err(Refused::new(StatusCode::CONFLICT, words));
    }
    let no_roster = "the agent has no roster: start it with --roster, and the names of the agents that vote";
    let roster = shared.cluster.roster().ok_or_else(|| Refused::new(StatusCode::CONFLICT, no_roster))?;
    let Ok(place) = Arc::clone(&shared.parts.locks).try_acquire_owned() else {
        let words = format!("{LOCKS} clients already hold or wait for locks here: more would leave no room for others");
        return Err(Refused::new(StatusCode::SERVICE_UNAVAILABLE, words));
    };
    // A term has two events.
    let (news, events) = mpsc::channel(2);
    let mut leading = Box::pin(async move {
        let (_place, mut news) = (place, Some(news));
        shared.cluster.lead(&name, &roster, |term| report(term, news.take())).await
    });
    match leading.as_mut().now_or_never() {
        Some(Err(error @ LeadError::Name { .. })) => return Err(wrong(error)),
        Some(Err(error)) => return Err(Refused::new(StatusCode::CONFLICT, error)),
        Some(Ok(())) | None => {}
    }
    let stream = stream::unfold((events, leading), |(mut events, mut leading)| async move {
        let event = tokio::select! {
            biased;
            event = events.recv() => event?,
            _ = &mut leading => return None,
        };
        Some((Ok(event), (events, leading)))
    });
    Ok(Sse::new(stream.take_until(Box::pin(visitor.closing()))).keep_alive(KeepAlive::new()))
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Held<'a> {
    name: &'a str,
    /// The fencing token.
    token: u64,
}

/// The job of a lock. It lasts until the client closes the response, or the term is over. A request has one term.
async fn report(term: Term, news: Option<mpsc::Sender<Event>>) {
    let Some(news) = news else { return };
    let (stopping, data) = (term.stopping(), json!(Held { name: term.name(), token: term.token() }).to_string());
    // An error means that the response has ended, and this future with it.
    let _ = news.try_send(Event::default().event("held").data(&data));
    stopping.await;
    let _ = news.try_send(Event::default().event("stopping").data(&data));
    std::future::pending().await
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TermBody {
    name: String,
    #[schemars(range(max = u64::MAX))]
    token: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Left {
    left_ms: u64,
}

/// How long a term stays valid, counted from before the request: a client needs that in case the agent hangs.
pub(super) async fn left(
    State(cluster): State<Cluster>,
    body: Result<Json<TermBody>, JsonRejection>,
) -> Answer<Json<Left>> {
    let TermBody { name, token } = json_body(body, r#"{"name": NAME, "token": TOKEN}"#)?;
    let term = cluster.term_of(&name).filter(|term| term.token() == token);
    Ok(Json(Left { left_ms: term.map_or(0, |term| millis(term.left())) }))
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Leaders {
    roster: Option<Vec<String>>,
    leaders: Vec<LedName>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct LedName {
    name: String,
    node: String,
    token: u64,
}

pub(super) async fn leaders(State(cluster): State<Cluster>) -> Json<Leaders> {
    let leader = |(name, Leader { node, token, .. })| LedName { name, node: node.to_string(), token };
    let leaders = cluster.leaders().into_iter().map(leader).collect();
    let roster = cluster.roster();
    let voters = roster.as_ref().map(|roster| Vec::from_iter(roster.voters().iter().map(|voter| voter.to_string())));
    Json(Leaders { roster: voters, leaders })
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RosterBody {
    roster: Vec<String>,
}

pub(super) async fn set_roster(
    State(cluster): State<Cluster>,
    body: Result<Json<RosterBody>, JsonRejection>,
) -> Answer<StatusCode> {
    let RosterBody { roster } = json_body(body, r#"{"roster": ["NAME", "OTHER"]}"#)?;
    cluster.set_roster(Roster::new(roster).map_err(wrong)?);
    Ok(StatusCode::ACCEPTED)
}
