//! `GET /shards` and `POST /drain`. Every node hears what the servers announce, whether it serves shards or not.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::{StatusCode, Uri};
use cluster_manager::Cluster;
use cluster_manager::health::ProblemKind;
use cluster_manager::shards::{ShardGroup, ShardMember};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::answers::{Answer, Refused, query};
use super::summaries::Problem;
use super::verbs::json_body;
use super::{Shared, caught_up};

/// The problems that leave shards of every group without an owner.
const NO_LEASES: [ProblemKind; 4] =
    [ProblemKind::NO_ROSTER, ProblemKind::NO_QUORUM, ProblemKind::MAJORITY_LOST, ProblemKind::ROSTER_CONFLICT];

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShardsQuery {
    /// Only this group.
    group: Option<String>,
    /// Also find the shard and the owner of this key.
    key: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ShardMap {
    name: String,
    /// The number of its shards.
    count: usize,
    /// The shards that no member serves.
    unowned: Vec<u32>,
    members: Vec<ShardOwner>,
    /// What is wrong with the group, or keeps its shards from having an owner.
    diagnosis: Vec<Problem>,
    /// Null unless a key was given.
    key: Option<KeyPlace>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ShardOwner {
    node: String,
    /// It is 0 while the member gives its shards away.
    weight: u32,
    drained: bool,
    /// The shards that it serves.
    shards: Vec<u32>,
    /// How many it has handed over since its start.
    moves: u64,
    /// Why it cannot serve some shard.
    problem: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct KeyPlace {
    shard: u32,
    owner: Option<String>,
}

pub(super) async fn list(State(shared): State<Shared>, uri: Uri) -> Answer<Json<Vec<ShardMap>>> {
    let ShardsQuery { group, key } = query(&uri)?;
    shared.caught_up().await?;
    let mut health = shared.cluster.health().await;
    caught_up::check_running(&shared.cluster)?;
    if let Some(name) = group {
        let known = Vec::from_iter(health.shards.iter().map(|group| group.name.clone()));
        health.shards.retain(|group| group.name == name);
        if health.shards.is_empty() {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let words = format!("no member serves a group {name:?}; known groups: {known}");
            return Err(Refused::new(StatusCode::NOT_FOUND, words));
        }
    }
    let mut causes = health.diagnose();
    causes.retain(|problem| NO_LEASES.contains(&problem.kind));
    Ok(Json(health.shards.iter().map(|group| ShardMap::new(group, key.as_deref(), &causes)).collect()))
}

impl ShardMap {
    fn new(group: &ShardGroup, key: Option<&str>, causes: &[cluster_manager::health::Problem]) -> Self {
        let owned = BTreeSet::from_iter(group.members.iter().flat_map(|member| &member.shards));
        let causes = if group.unowned > 0 { causes } else { &[] };
        let place = |key| {
            let shard = group.shard_of(key);
            let owner = group.members.iter().find(|member| member.shards.contains(&shard));
            KeyPlace { shard, owner: owner.map(|member| member.node.to_string()) }
        };
        Self {
            name: group.name.clone(),
            count: group.count,
            unowned: (0..group.count as u32).filter(|shard| !owned.contains(shard)).collect(),
            members: group.members.iter().map(Into::into).collect(),
            diagnosis: group.problems.iter().chain(causes).map(Into::into).collect(),
            key: key.map(place),
        }
    }
}

impl From<&ShardMember> for ShardOwner {
    fn from(member: &ShardMember) -> Self {
        let ShardMember { node, weight, is_drained, shards, moves, problem, .. } = member.clone();
        Self { node: node.to_string(), weight, drained: is_drained, shards, moves, problem }
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DrainBody {
    /// With false, the node takes its share again.
    drained: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct DrainedNode {
    node: String,
}

pub(super) async fn drain(
    State(cluster): State<Cluster>,
    body: Result<Json<DrainBody>, JsonRejection>,
) -> Answer<Json<DrainedNode>> {
    let DrainBody { drained } = json_body(body, r#"{"drained": true}"#)?;
    let node = cluster.node();
    let mut groups = cluster.health().await.shards;
    groups.retain(|group| group.member(node.as_str()).is_some());
    if groups.is_empty() {
        let words = format!("{node} serves no shards: ask the server itself, with --admin or --remote");
        return Err(Refused::new(StatusCode::CONFLICT, words));
    }
    let mut problems = groups.iter().flat_map(|group| &group.problems);
    if drained && let Some(mismatch) = problems.find(|problem| problem.kind == ProblemKind::SHARD_COUNT_MISMATCH) {
        return Err(Refused::new(StatusCode::CONFLICT, mismatch));
    }
    let takes_over = |member: &ShardMember| member.node != *node && member.weight > 0 && !member.is_drained;
    if drained && let Some(group) = groups.iter().find(|group| !group.members.iter().any(takes_over)) {
        let words =
            format!("no member but {node} takes shards of the group {:?}: start or undrain one first", group.name);
        return Err(Refused::new(StatusCode::CONFLICT, words));
    }
    cluster.this_node().set_drained(drained);
    tracing::info!(drained, "an operator has changed whether this node takes shards");
    Ok(Json(DrainedNode { node: node.to_string() }))
}
