//! Leaders for programs in any language. `POST /lock` holds a name for as long as its response is open: server-sent
//! events say `held` when the term begins and `stopping` when it should end, and the response ends with the term.

pub(super) mod clients;
pub(super) mod holders;
pub(super) mod requests;

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::{Extension, Json};
use cluster_manager::leaders::{Leader, StopReason};
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{Cluster, LeadError, NodeId, Roster, Term};
use futures_util::FutureExt as _;
use futures_util::stream::{self, Stream, StreamExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::Shared;
use super::answers::{Answer, NODE_NAME, Refused, integer, wrong};
use super::backlog::MayGoUnread;
use super::caught_up::{PATIENCE, check_running, stopped};
use super::verbs::json_body;
use super::visitor::Visitor;
use crate::spans::millis;
use clients::Permit;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LockBody {
    name: String,
    /// Make one attempt instead of waiting.
    #[serde(default, rename = "try")]
    try_once: bool,
    /// End the term unless the client asks `/lock/left` again before the time in the last answer is over.
    #[serde(default)]
    confirm: bool,
}

pub(super) async fn lock(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    body: Result<Json<LockBody>, JsonRejection>,
) -> Answer<(Extension<MayGoUnread>, Sse<impl Stream<Item = Result<Event, Infallible>>>)> {
    let body = json_body(body, r#"{"name": NAME}"#)?;
    require_local(&visitor)?;
    let permit = admit(&shared, &body.name).await?;
    let try_once = body.try_once;
    let mut events = Box::pin(term_events(shared.cluster, body, permit).fuse());
    // The status tells the outcome of an attempt. A waiter gets its status at once.
    let first = if try_once { events.next().await } else { events.next().now_or_never().flatten() };
    let rest = events.filter_map(|event| std::future::ready(event.ok()));
    let events = stream::iter(first.transpose().map_err(refusal)?).chain(rest).map(Ok);
    Ok((Extension(MayGoUnread), Sse::new(events.take_until(Box::pin(visitor.closing()))).keep_alive(KeepAlive::new())))
}

fn require_local(visitor: &Visitor) -> Answer<()> {
    if matches!(visitor, Visitor::Client(..)) {
        let words =
            "a remote client cannot take a lock, because its command could outlive it: ask the agent on this machine";
        return Err(Refused::new(StatusCode::CONFLICT, words));
    }
    Ok(())
}

/// A place for one more client that holds or waits for a name.
async fn admit(shared: &Shared, name: &str) -> Answer<Permit> {
    require_voters(&shared.cluster).await?;

    shared.parts.locks.admit(name).map_err(|why| Refused::new(StatusCode::SERVICE_UNAVAILABLE, why))
}

/// Without voters, a client would wait for ever. But an agent that is still joining may find some, and those of a
/// roster in force may come back.
async fn require_voters(cluster: &Cluster) -> Answer<()> {
    let roster = cluster.roster();
    if roster.as_ref().is_some_and(|roster| roster.contains(cluster.node()))
        || !timeout(PATIENCE, cluster.membership().find_voters()).await.is_ok_and(|voters| voters.is_empty())
        || cluster.health().await.quorum.is_some_and(|quorum| quorum.in_force.is_some() && !quorum.is_hearsay)
    {
        return Ok(());
    }
    check_running(cluster)?;
    let why = match roster {
        Some(roster) => format!("the roster {roster} lacks this node, and none of its voters is known: start them"),
        None => "the agent knows of no voters: let it join them, or start it with --roster and their names".to_owned(),
    };
    Err(Refused::new(StatusCode::CONFLICT, why))
}

fn refusal(error: LeadError) -> Refused {
    let status = match error {
        LeadError::Name { .. } => StatusCode::BAD_REQUEST,
        LeadError::Taken { .. } => StatusCode::LOCKED,
        LeadError::NoQuorum { .. } | LeadError::Expired => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::CONFLICT,
    };
    Refused::new(status, error)
}

/// The events of one term, or why there is none. The name is wanted for as long as the stream lives.
fn term_events(cluster: Cluster, body: LockBody, permit: Permit) -> impl Stream<Item = Result<Event, LeadError>> {
    // A term has two events.
    let (news, events) = mpsc::channel(2);
    let holding = Box::pin(async move {
        // No answer of `/lock/left` promises more than the failure timeout.
        let patience = if body.confirm { cluster.config().swim.budget.total() } else { Duration::MAX };
        let mut news = Some(news);
        let job = |term| report(term, news.take(), permit.unconfirmed_for(patience));
        if body.try_once { cluster.try_hold(&body.name, job).await } else { cluster.hold(&body.name, job).await }
    });
    stream::unfold(Some((events, holding)), |state| async move {
        let (mut events, mut holding) = state?;
        tokio::select! {
            biased;
            event = events.recv() => Some((Ok(event?), Some((events, holding)))),
            ended = &mut holding => Some((Err(ended.err()?), None)),
        }
    })
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Held<'a> {
    name: &'a str,
    /// The fencing token.
    token: u64,
    /// With `stopping`: `shutdown`, `roster_change` or `expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

fn stop_reason(term: &Term) -> Option<&'static str> {
    Some(match term.stop_reason()? {
        StopReason::Shutdown => "shutdown",
        StopReason::RosterChange => "roster_change",
        _ => "expired",
    })
}

/// The job of a lock. It lasts until the client closes the response or falls silent, or the term is over. A request
/// has one term.
async fn report(term: Term, news: Option<mpsc::Sender<Event>>, unconfirmed: impl Future<Output = ()>) {
    let Some(news) = news else { return };
    let stopping = term.stopping();
    let data = |reason| json!(Held { name: term.name(), token: term.token(), reason }).to_string();
    let announce = async {
        // An error means that the response has ended, and this future with it.
        let _ = news.try_send(Event::default().event("held").data(data(None)));
        stopping.await;
        let _ = news.try_send(Event::default().event("stopping").data(data(stop_reason(&term))));
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = unconfirmed => tracing::warn!(name = term.name(), "a lock is released because its client has not confirmed it"),
        () = announce => {}
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TermBody {
    name: String,
    #[schemars(range(max = u64::MAX))]
    #[serde(deserialize_with = "integer")]
    token: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Left {
    left_ms: u64,
}

/// How long a term stays valid, counted from before the request: a client needs that in case the agent hangs. Asking
/// also confirms the term.
pub(super) async fn left(
    State(shared): State<Shared>,
    body: Result<Json<TermBody>, JsonRejection>,
) -> Answer<Json<Left>> {
    let TermBody { name, token } = json_body(body, r#"{"name": NAME, "token": TOKEN}"#)?;
    let term = shared.cluster.term_of(&name).filter(|term| term.token() == token);
    if term.is_some() {
        shared.parts.locks.confirm(&name);
    }
    Ok(Json(Left { left_ms: term.map_or(0, |term| millis(term.left())) }))
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Leaders {
    /// The roster that this agent was given, which need not be in force.
    roster: Option<Vec<String>>,
    leaders: Vec<LedName>,
    /// The live members that say that they vote.
    voters: Vec<String>,
    /// Null while this agent neither knows of a roster nor asks for a name.
    quorum: Option<Quorum>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct Quorum {
    in_force: Option<Vec<String>>,
    answering: Vec<String>,
    missing: Vec<String>,
    /// Whether this agent goes by what the voters announce, instead of asking them.
    hearsay: bool,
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
    let names = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string));
    let listed = |roster: Option<Roster>| roster.map(|roster| names(roster.voters()));
    let quorum = cluster.health().await.quorum.map(|it| Quorum {
        in_force: listed(it.in_force),
        answering: names(&it.answering),
        missing: names(&it.missing),
        hearsay: it.is_hearsay,
    });
    Json(Leaders { roster: listed(cluster.roster()), leaders, voters: names(&cluster.membership().voters()), quorum })
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RosterBody {
    #[schemars(length(min = 1, max = 15), inner(pattern(NODE_NAME)))]
    roster: Vec<String>,
}

pub(super) async fn set_roster(
    State(cluster): State<Cluster>,
    body: Result<Json<RosterBody>, JsonRejection>,
) -> Answer<StatusCode> {
    let RosterBody { roster } = json_body(body, r#"{"roster": ["NAME", "OTHER"]}"#)?;
    cluster.set_roster(Roster::new(roster).map_err(|e| wrong(display_chain(&e)))?).map_err(refusal)?;
    Ok(StatusCode::ACCEPTED)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RecoveryBody {
    #[schemars(length(min = 1, max = 15), inner(pattern(NODE_NAME)))]
    roster: Vec<String>,
    /// The lost voters, which the operator has made sure are not running.
    #[serde(default)]
    #[schemars(inner(pattern(NODE_NAME)))]
    stopped: Vec<String>,
    /// All new tokens are higher than this one.
    #[schemars(range(max = u64::MAX))]
    #[serde(default, deserialize_with = "integer")]
    token_floor: Option<u64>,
}

/// Puts a roster in force without the majority of the present one. Answers after the longest lease has run out.
pub(super) async fn recover(
    State(cluster): State<Cluster>,
    body: Result<Json<RecoveryBody>, JsonRejection>,
) -> Answer<StatusCode> {
    let RecoveryBody { roster, stopped, token_floor } =
        json_body(body, r#"{"roster": ["NAME"], "stopped": ["LOST"]}"#)?;
    let stopped: Vec<NodeId> = stopped.iter().map(|name| name.parse()).collect::<Result<_, _>>().map_err(wrong)?;
    let recovered =
        cluster.recover_roster(Roster::new(roster).map_err(|e| wrong(display_chain(&e)))?, &stopped, token_floor).await;
    recovered.map(|()| StatusCode::NO_CONTENT).map_err(|error| Refused::new(StatusCode::CONFLICT, error))
}
