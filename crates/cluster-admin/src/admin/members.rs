//! The members as a list, as the owners of a key, and as targets for Prometheus.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::{NonZeroU16, NonZeroU32};

use axum::Json;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use cluster_manager::{Cluster, MemberInfo, State as MemberState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Shared;
use super::answers::{Answer, Refused, query, wrong};
use crate::cause;
use crate::list::key_value;
use crate::spans::{micros, millis};

pub(super) type Meta = BTreeMap<String, String>;

/// The pattern of `KEY=VALUE`.
const PAIR: &str = "^[^=]+=";

/// A member, as this agent sees it.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Member {
    node: String,
    addr: SocketAddr,
    /// Its second address.
    also_at: Option<SocketAddr>,
    #[schemars(extend("enum" = states()))]
    state: &'static str,
    /// How long it has been in that state.
    for_ms: Option<u64>,
    incarnation: u64,
    /// The round trip, if this agent has a link to it.
    rtt_us: Option<u64>,
    meta: Meta,
    /// Whether `meta` comes from its current process.
    meta_arrived: bool,
    /// Why it is suspected or has failed.
    why: Option<&'static str>,
}

impl Member {
    fn new(cluster: &Cluster, info: &MemberInfo) -> Self {
        Self {
            node: info.node.to_string(),
            addr: info.addr,
            also_at: info.also_at,
            state: info.state.as_str(),
            for_ms: info.state_for.map(millis),
            incarnation: info.incarnation.get(),
            rtt_us: info.rtt.map(micros),
            meta: meta(info),
            meta_arrived: info.metadata_arrived,
            why: cause::of(cluster, info),
        }
    }
}

fn states() -> [&'static str; 5] {
    MemberState::ALL.map(MemberState::as_str)
}

pub(super) fn meta(info: &MemberInfo) -> Meta {
    info.metadata.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// The filter of the parameter `meta`.
fn having(pair: Option<String>) -> Answer<impl Fn(&MemberInfo) -> bool> {
    let pair = pair.as_deref().map(key_value).transpose().map_err(|e| wrong(format!("the parameter meta: {e}")))?;
    Ok(move |info: &MemberInfo| pair.as_ref().is_none_or(|(key, value)| info.metadata.value(key) == Some(value)))
}

// Unknown parameters are ignored.
#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct ListQuery {
    /// Only the members in this state.
    #[schemars(extend("enum" = states()))]
    state: Option<String>,
    /// Only the members with this metadata: `KEY=VALUE`.
    #[schemars(pattern(PAIR))]
    meta: Option<String>,
    /// Answer with 503 until the agent has joined its cluster, and while it is isolated.
    #[serde(default, deserialize_with = "super::answers::flag")]
    complete: bool,
}

pub(super) async fn list(State(shared): State<Shared>, uri: Uri) -> Answer<Json<Vec<Member>>> {
    let ListQuery { state, meta, complete } = query(&uri)?;
    let has_meta = having(meta)?;
    if let Some(other) = state.as_deref().filter(|state| !states().contains(state)) {
        return Err(wrong(format!("{other:?} is not a state: use one of {}", states().join(", "))));
    }
    if complete {
        shared.caught_up().await?;
    }
    let mut members = shared.cluster.members();
    members.retain(|info| has_meta(info) && state.as_ref().is_none_or(|state| state == info.state.as_str()));
    Ok(Json(members.iter().map(|info| Member::new(&shared.cluster, info)).collect()))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OwnersQuery {
    /// Any text. It need not be a member key.
    key: String,
    /// How many owners, in different zones as far as possible; 1 by default.
    #[schemars(range(max = u32::MAX))]
    count: Option<NonZeroU32>,
    /// Only the members with this metadata own keys: `KEY=VALUE`.
    #[schemars(pattern(PAIR))]
    meta: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Owners {
    /// The first owner comes first. There are fewer than `count` if there are fewer members.
    owners: Vec<Member>,
    /// Agents that give the same value here give every key the same owners.
    placement: String,
}

pub(super) async fn owners(State(shared): State<Shared>, uri: Uri) -> Answer<Json<Owners>> {
    let OwnersQuery { key, count, meta } = query(&uri)?;
    let has_meta = having(meta)?;
    shared.caught_up().await?;
    let cluster = &shared.cluster;
    let placement = cluster.placement(|info| has_meta(info).into());
    let nodes = placement.owners(key, count.map_or(1, |count| count.get() as usize));
    let owners = nodes.iter().filter_map(|node| Some(Member::new(cluster, &cluster.member(node.as_str())?))).collect();
    Ok(Json(Owners { owners, placement: placement.id().to_string() }))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TargetsQuery {
    /// The port to scrape on each member; by default, that of this agent's `--metrics`.
    port: Option<NonZeroU16>,
    /// Only the members with this metadata: `KEY=VALUE`.
    #[schemars(pattern(PAIR))]
    meta: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct TargetGroup {
    targets: [SocketAddr; 1],
    /// `__meta_cluster_` followed by `name`, `node`, `state`, and `meta_KEY` for each key of the metadata.
    labels: BTreeMap<String, String>,
}

pub(super) async fn targets(State(shared): State<Shared>, uri: Uri) -> Answer<Json<Vec<TargetGroup>>> {
    let TargetsQuery { port, meta } = query(&uri)?;
    let has_meta = having(meta)?;
    let port = port.or_else(|| NonZeroU16::new(shared.parts.metrics_port?)).ok_or_else(|| {
        Refused::new(StatusCode::CONFLICT, "the agent has no --metrics with a fixed port: give the port to scrape")
    })?;
    shared.caught_up().await?;
    let mut members = shared.cluster.members();
    // A failed member stays, so that Prometheus reports it as down.
    members.retain(|info| info.state != MemberState::Left && has_meta(info));
    let group = |info: &MemberInfo| TargetGroup {
        targets: [SocketAddr::new(info.addr.ip(), port.get())],
        labels: labels(shared.cluster.this_node().cluster_name().as_str(), info),
    };
    Ok(Json(members.iter().map(group).collect()))
}

fn labels(cluster: &str, info: &MemberInfo) -> BTreeMap<String, String> {
    // Prometheus refuses the whole list for one invalid name.
    let label = |name: &str, value: &str| {
        (format!("__meta_cluster_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")), value.to_owned())
    };
    let fixed = [label("name", cluster), label("node", info.node.as_str()), label("state", info.state.as_str())];
    info.metadata.iter().map(|(key, value)| label(&format!("meta_{key}"), value)).chain(fixed).collect()
}
