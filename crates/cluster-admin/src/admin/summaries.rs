//! Problems and groups of shards, as a node's health shows them.

use cluster_manager::shards;
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Problem {
    /// A stable name for programs, such as `majority_lost`. Later versions and applications add their own.
    kind: &'static str,
    /// What is wrong and what to do. The wording may change.
    text: String,
}

impl From<&cluster_manager::health::Problem> for Problem {
    fn from(problem: &cluster_manager::health::Problem) -> Self {
        Self { kind: problem.kind.as_str(), text: problem.text.clone() }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ShardGroup {
    name: String,
    /// The number of its shards.
    count: usize,
    /// How many of them no member serves.
    unowned: usize,
    /// The members that serve it, by name.
    members: Vec<ShardMember>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct ShardMember {
    node: String,
    /// It is 0 while the member gives its shards away.
    weight: u32,
    /// How many shards it serves.
    owned: usize,
    /// How many it has handed over since its start.
    moves: u64,
}

impl From<&shards::ShardGroup> for ShardGroup {
    fn from(group: &shards::ShardGroup) -> Self {
        let members = group.members.iter().map(Into::into).collect();
        Self { name: group.name.clone(), count: group.count, unowned: group.unowned, members }
    }
}

impl From<&shards::ShardMember> for ShardMember {
    fn from(member: &shards::ShardMember) -> Self {
        Self { node: member.node.to_string(), weight: member.weight, owned: member.owned, moves: member.moves }
    }
}
