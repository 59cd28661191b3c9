//! Requests that change something in a running agent.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use cluster_manager::JoinSeed;
use cluster_manager::gossip::ForgetError;
use cluster_manager::membership::SeedOutcome;
use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::answers::{Answer, NODE_NAME, Refused, TIMEOUT_MAX, integer, wrong};
use super::{Shared, members};
use crate::echo::Echo;
use crate::plain::plain;
use crate::{calls, logging, reload};

/// The body of a request. If it is invalid, the error shows what to send.
pub(super) fn json_body<T>(extracted: Result<Json<T>, JsonRejection>, like: &str) -> Answer<T> {
    let Json(body) = extracted.map_err(|e| wrong(format!("{}; send {like}", e.body_text())))?;
    Ok(body)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Seeds {
    /// Each is `HOST` or `HOST:PORT`.
    #[schemars(length(min = 1))]
    seeds: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Joined {
    /// The member that has accepted this agent.
    through: Option<String>,
}

/// Joins through the first seed that accepts this node.
pub(super) async fn join(
    State(shared): State<Shared>,
    seeds: Result<Json<Seeds>, JsonRejection>,
) -> Answer<Json<Joined>> {
    let Seeds { seeds } = json_body(seeds, r#"{"seeds": ["HOST:PORT"]}"#)?;
    if seeds.is_empty() {
        return Err(wrong("no seed was given"));
    }
    let seeds: Vec<JoinSeed> =
        seeds.iter().map(|seed| JoinSeed::with_default_port(seed)).collect::<Result<_, _>>().map_err(wrong)?;
    let report = shared.cluster.join(seeds).await.map_err(|e| Refused::new(StatusCode::BAD_GATEWAY, e))?;
    let through = report.seeds.iter().find_map(|(_, outcome)| match outcome {
        SeedOutcome::Joined(node) => Some(node.to_string()),
        _ => None,
    });
    Ok(Json(Joined { through }))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ForgetBody {
    #[schemars(pattern(NODE_NAME))]
    node: String,
}

/// Forgets a member that will not return.
pub(super) async fn forget(
    State(shared): State<Shared>,
    whom: Result<Json<ForgetBody>, JsonRejection>,
) -> Answer<StatusCode> {
    let ForgetBody { node } = json_body(whom, r#"{"node": NAME}"#)?;
    let node = node.parse().map_err(wrong)?;
    shared.cluster.membership().forget(&node).await.map_err(|e| match e {
        ForgetError::Unknown { .. } => Refused::new(StatusCode::NOT_FOUND, e),
        _ => Refused::new(StatusCode::CONFLICT, e),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Changes {
    /// The new value of each key; null removes the key.
    meta: BTreeMap<String, Option<String>>,
}

/// Changes some of this node's metadata. The rest stays.
pub(super) async fn change_metadata(
    State(shared): State<Shared>,
    changes: Result<Json<Changes>, JsonRejection>,
) -> Answer<Json<members::Meta>> {
    let Changes { meta } = json_body(changes, r#"{"meta": {"KEY": "VALUE", "OTHER": null}}"#)?;
    if !meta.is_empty() {
        shared.cluster.change_metadata(meta).await.map_err(wrong)?;
    }
    let own = shared.cluster.member(shared.cluster.node().as_str());
    Ok(Json(own.as_ref().map(members::meta).unwrap_or_default()))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TextBody {
    /// At most 200 bytes.
    #[schemars(length(max = 200))]
    text: String,
}

/// Sends a text to every other member. There are no replies.
pub(super) async fn broadcast(
    State(shared): State<Shared>,
    words: Result<Json<TextBody>, JsonRejection>,
) -> Answer<StatusCode> {
    let TextBody { text } = json_body(words, r#"{"text": TEXT}"#)?;
    shared.cluster.broadcast(text).await.map_err(wrong)?;
    Ok(StatusCode::ACCEPTED)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Question {
    text: String,
    /// How long each member has, in milliseconds; 5,000 by default.
    #[serde(default, deserialize_with = "integer")]
    #[schemars(range(max = u64::MAX))]
    timeout_ms: Option<u64>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum Reply {
    Answered { node: String, reply: String },
    Failed { node: String, error: String },
}

/// Asks every live member to send a text back. Lists them by name, each with its reply or its error.
pub(super) async fn request_all(
    State(shared): State<Shared>,
    question: Result<Json<Question>, JsonRejection>,
) -> Answer<Json<Vec<Reply>>> {
    let Question { text, timeout_ms } = json_body(question, r#"{"text": TEXT}"#)?;
    let timeout = Duration::from_millis(timeout_ms.unwrap_or(5_000)).min(TIMEOUT_MAX);
    let cluster = &shared.cluster;
    let echo = &Echo(text);
    let asked = cluster.live_members().into_iter().map(|member| async move {
        let reply = calls::ask(cluster, &member.node, echo, timeout).await;
        (member.node, reply)
    });
    let replies: BTreeMap<_, _> = stream::iter(asked).buffer_unordered(calls::AT_ONCE).collect().await;
    let listed = replies.into_iter().map(|(node, reply)| match reply {
        Ok(reply) => Reply::Answered { node: node.to_string(), reply },
        Err(error) => Reply::Failed { node: node.to_string(), error: calls::in_words(&node, &error) },
    });
    Ok(Json(listed.collect()))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Levels {
    /// As in `CLUSTER_LOG`, such as `info,cluster_pool=debug`.
    levels: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct LevelsInEffect {
    levels: String,
}

/// Changes the log levels from now on.
pub(super) async fn log(levels: Result<Json<Levels>, JsonRejection>) -> Answer<Json<LevelsInEffect>> {
    let Levels { levels } = json_body(levels, r#"{"levels": "info,cluster_pool=debug"}"#)?;
    logging::change(&levels).map_err(wrong)?;
    Ok(Json(LevelsInEffect { levels }))
}

/// Does the same as SIGHUP.
pub(super) async fn reload(State(shared): State<Shared>) -> Answer<Json<reload::Reloaded>> {
    reload::now(&shared.cluster).await.map(Json).map_err(|e| Refused::new(StatusCode::CONFLICT, plain(&e.to_string())))
}
