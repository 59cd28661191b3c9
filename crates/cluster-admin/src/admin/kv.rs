//! The routes for member keys: `GET /kv`, `POST /kv`, and `GET /kv/watch` as server-sent events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::{StatusCode, Uri, header};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use cluster_manager::keys::{KEY_LEN_MAX, KeyBatch, KeyChange, MemberKeys};
use cluster_manager::{Cluster, KeyError, KeyEvent, MemberInfo, NodeId};
use futures_util::stream::{Stream, StreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use super::answers::{Answer, NODE_NAME, Refused, integer, query, wrong};
use super::verbs::json_body;
use super::visitor::Visitor;
use super::{Shared, caught_up, stream};

/// The size of the longest answer.
const READ_MAX: usize = 32 << 20;

/// An answer up to this size is built at once. Any single key fits.
const SHORT_READ_MAX: usize = 128 << 10;

/// What an entry counts for besides its key and value.
const ENTRY_OVERHEAD: usize = 256;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadQuery {
    /// Only this member's keys. Those of the agent itself can be read before it has joined.
    #[schemars(pattern(NODE_NAME))]
    node: Option<String>,
    /// Only this key.
    key: Option<String>,
    /// Only the keys that begin with this.
    #[serde(default)]
    prefix: String,
    /// At most this many.
    #[schemars(range(max = usize::MAX))]
    limit: Option<usize>,
}

/// One key of one member.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct MemberEntry<'a> {
    node: &'a str,
    #[serde(flatten)]
    entry: Entry<'a>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Entry<'a> {
    key: &'a str,
    /// Null if the value is not UTF-8.
    value: Option<&'a str>,
    /// The bytes of a value that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
}

impl<'a> Entry<'a> {
    fn new(key: &'a str, bytes: &'a [u8]) -> Self {
        let value = str::from_utf8(bytes).ok();
        Self { key, value, hex: value.is_none().then(|| hex::encode(bytes)) }
    }
}

/// The keys that match all parameters: by member, then by key.
pub(super) async fn read(State(shared): State<Shared>, uri: Uri) -> Answer<Response> {
    let query: ReadQuery = query(&uri)?;
    let cluster = &shared.cluster;
    let node = query.node.as_deref().map(str::parse::<NodeId>).transpose().map_err(wrong)?;
    if node.as_ref() != Some(cluster.node()) {
        shared.caught_up().await?;
    }
    let nodes = match node {
        Some(node) => vec![node],
        None => cluster.members().into_iter().map(|member| member.node).collect(),
    };
    let members =
        Vec::from_iter(nodes.into_iter().filter_map(|node| cluster.keys().of(&node).map(|keys| (node, keys))));
    caught_up::check_running(cluster)?;
    if let Some(entries) = query.select(&members, SHORT_READ_MAX) {
        return Ok(Json(entries).into_response());
    }
    let place = shared.readers.admit()?;
    let json = shared.readers.compute(move || serde_json::to_vec(&query.select(&members, READ_MAX)?).ok()).await;
    let json = json.ok_or_else(caught_up::stopped)?;
    let json = json.ok_or_else(|| wrong("more than 32 MiB of keys match: narrow them with node, prefix or limit"))?;
    Ok(in_parts(json.into(), place))
}

impl ReadQuery {
    /// `None` if the entries exceed `size_max`.
    fn select<'a>(&'a self, members: &'a [(NodeId, MemberKeys)], size_max: usize) -> Option<Vec<MemberEntry<'a>>> {
        let mut entries = Vec::new();
        let mut room = size_max;
        for (node, keys) in members {
            let named = self.key.as_deref().filter(|key| key.starts_with(&self.prefix));
            let named = named.and_then(|key| Some((key, keys.get(key)?)));
            let scanned = self.key.is_none().then(|| keys.scan(&self.prefix));
            let left = self.limit.unwrap_or(usize::MAX) - entries.len();
            for (key, value) in scanned.into_iter().flatten().chain(named).take(left) {
                room = room.checked_sub(key.len() + value.len() + ENTRY_OVERHEAD)?;
                entries.push(MemberEntry { node: node.as_str(), entry: Entry::new(key, value) });
            }
        }
        Some(entries)
    }
}

/// The server takes the parts as the client reads them, so a slow reader keeps counting as a reader.
fn in_parts(json: Bytes, place: OwnedSemaphorePermit) -> Response {
    let len = json.len();
    let parts = (0..len).step_by(SHORT_READ_MAX).map(move |from| {
        let _held_by_the_body = &place;
        Ok::<_, Infallible>(json.slice(from..len.min(from + SHORT_READ_MAX)))
    });
    let headers = [(header::CONTENT_TYPE, "application/json".to_owned()), (header::CONTENT_LENGTH, len.to_string())];
    (headers, Body::from_stream(futures_util::stream::iter(parts))).into_response()
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Batch {
    /// Keys of 1 to 256 bytes, with values of at most 64 KiB.
    #[schemars(extend("propertyNames" = { "minLength": 1, "maxLength": KEY_LEN_MAX }))]
    #[serde(default)]
    set: BTreeMap<String, String>,
    /// None of these may also be set.
    #[serde(default)]
    remove: Vec<String>,
    /// The keys that are set are removed after this time: with 0 at once, and without it never.
    #[serde(default, deserialize_with = "integer")]
    #[schemars(range(max = u64::MAX))]
    ttl_ms: Option<u64>,
}

/// Changes this agent's keys, all at once.
pub(super) async fn write(
    State(shared): State<Shared>,
    body: Result<Json<Batch>, JsonRejection>,
) -> Answer<StatusCode> {
    let Batch { set, remove, ttl_ms } =
        json_body(body, r#"{"set": {"KEY": "VALUE"}, "remove": ["KEY"], "ttl_ms": MS}"#)?;
    if let Some(both) = remove.iter().find(|key| set.contains_key(*key)) {
        return Err(wrong(format!("{both:?} is both set and removed")));
    }
    let batch = remove.iter().fold(KeyBatch::new(), |batch, key| batch.remove(key));
    let batch = set.iter().fold(batch, |batch, (key, value)| match ttl_ms {
        Some(ms) => batch.set_for(key, value, Duration::from_millis(ms)),
        None => batch.set(key, value),
    });
    shared.cluster.keys().apply(batch).map_err(|error| match error {
        KeyError::Stopped => Refused::new(StatusCode::SERVICE_UNAVAILABLE, error),
        KeyError::Full { .. } => Refused::new(StatusCode::CONFLICT, error),
        _ => wrong(error),
    })?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchQuery {
    /// Only the keys that begin with this.
    #[serde(default)]
    prefix: String,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum WatchEvent<'a> {
    /// Keys of one member were set or removed. With `departed`, they have gone with their member.
    Changed { node: &'a str, version: u64, set: Vec<Entry<'a>>, removed: &'a [String], departed: bool },
    /// The agent has joined, and the events so far hold all keys that it has heard of.
    CaughtUp,
}

pub(super) async fn watch(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
) -> Answer<Sse<impl Stream<Item = Result<Event, Infallible>>>> {
    let WatchQuery { prefix } = query(&uri)?;
    let place = shared.readers.admit()?;
    let events = reliable_events(&shared.cluster, &prefix).map(move |event| {
        let _held_by_the_stream = &place;
        let (name, data) = match &event {
            KeyEvent::Changed(change) => ("changed", changed(change)),
            _ => ("caught_up", WatchEvent::CaughtUp),
        };
        Ok(Event::default().event(name).data(serde_json::to_string(&data).unwrap_or_default()))
    });
    Ok(stream::served(shared.readers.compute_each(events), visitor))
}

/// An isolated agent ends up declaring all others failed, which a reader must not take for their departure. So the
/// stream ends instead. The agent counts as isolated before any of those verdicts shows.
fn reliable_events(cluster: &Cluster, prefix: &str) -> impl Stream<Item = KeyEvent> + Send + Unpin + use<> {
    let (weak, first_epoch) = (cluster.downgrade(), cluster.membership().contact_epoch());
    cluster.keys().watch(prefix).into_stream().take_while(move |event| {
        ready(match event {
            KeyEvent::Changed(change) if change.departed => {
                weak.upgrade().is_some_and(|cluster| is_reliable(&cluster, first_epoch, change))
            }
            _ => true,
        })
    })
}

/// A slow reader may get to a departure only when the agent is back in touch. By then the agent has checked its
/// verdicts, so it lists a member that it had only lost sight of.
fn is_reliable(cluster: &Cluster, first_epoch: Option<u64>, departure: &KeyChange) -> bool {
    let is_back = |member: MemberInfo| member.life == departure.life && member.state.is_live();
    let epoch = cluster.membership().contact_epoch();
    epoch.is_some() && (epoch == first_epoch || !cluster.member(departure.node.as_str()).is_some_and(is_back))
}

fn changed(KeyChange { node, version, set, removed, departed, .. }: &KeyChange) -> WatchEvent<'_> {
    let set = set.iter().map(|(key, value)| Entry::new(key, value)).collect();
    WatchEvent::Changed { node: node.as_str(), version: *version, set, removed, departed: *departed }
}

#[cfg(test)]
mod tests {
    use cluster_manager::gossip::internal::MemberKeysInternals;
    use cluster_testkit::{StackConfig, StackWorld};
    use futures_util::FutureExt as _;

    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn set(world: &StackWorld, node: usize, value: &str) {
        world.cluster(node).keys().set("k", value).unwrap();
    }

    /// A cluster in which each node has a key, and a stream of node 0 that has reported them all.
    fn watched(nodes: usize, seed: u64) -> (StackWorld, impl Stream<Item = KeyEvent> + Unpin) {
        let mut world = StackWorld::new(StackConfig::default(), seed);
        world.start_cluster(nodes);
        (0..nodes).for_each(|node| set(&world, node, "1"));
        world.run_for(10 * S);
        let mut events = reliable_events(world.cluster(0), "");
        world.run_for(S);
        assert_eq!(read(&mut events), [vec!["set"; nodes], vec!["caught up"]].concat());
        (world, events)
    }

    fn read_one(events: &mut (impl Stream<Item = KeyEvent> + Unpin)) -> Option<&'static str> {
        Some(match events.next().now_or_never()? {
            Some(KeyEvent::Changed(change)) if change.departed => "departed",
            Some(KeyEvent::Changed(_)) => "set",
            Some(_) => "caught up",
            None => "end",
        })
    }

    /// All that has arrived.
    fn read(events: &mut (impl Stream<Item = KeyEvent> + Unpin)) -> Vec<&'static str> {
        let mut seen = Vec::new();
        while seen.last() != Some(&"end")
            && let Some(event) = read_one(events)
        {
            seen.push(event);
        }
        seen
    }

    #[test]
    fn an_agent_that_is_cut_off_reports_not_even_the_first_departure() {
        for (nodes, seed) in [(2, 1), (3, 2), (5, 3)] {
            let (mut world, mut events) = watched(nodes, seed);
            world.partition(&[0], &Vec::from_iter(1..nodes));
            let first = world.block_on(async move { tokio::time::timeout(120 * S, events.next()).await });
            assert_eq!(first, Ok(None), "{nodes} nodes");
        }
    }

    #[test]
    fn a_slow_reader_gets_no_departure_from_an_isolation_that_is_over() {
        for nodes in [2, 3] {
            let (mut world, mut events) = watched(nodes, 1);
            set(&world, 1, "2");
            world.run_for(5 * S);
            world.partition(&[0], &Vec::from_iter(1..nodes));
            world.run_for(60 * S);
            assert_eq!(read_one(&mut events), Some("set"), "the last value of node 1");
            world.heal();
            world.run_for(60 * S);
            assert_eq!(world.cluster(0).membership().contact_epoch(), Some(1));
            assert_eq!(read(&mut events), ["end"], "{nodes} nodes");
        }
    }

    #[test]
    fn true_departures_are_reported_after_a_short_isolation() {
        let (mut world, mut events) = watched(4, 1);
        world.partition(&[0], &[1, 2, 3]);
        world.run_for(5 * S);
        world.heal();
        world.run_for(30 * S);
        assert_eq!(world.cluster(0).membership().contact_epoch(), Some(1));
        for (node, ends) in [(1, StackWorld::crash as fn(&mut _, _)), (2, StackWorld::leave)] {
            ends(&mut world, node);
            world.run_for(30 * S);
            assert_eq!(read(&mut events), ["departed"], "node {node}");
        }
    }

    #[test]
    fn a_slow_reader_learns_that_another_member_was_cut_off() {
        let (mut world, mut events) = watched(3, 1);
        set(&world, 1, "2");
        world.run_for(5 * S);
        world.partition(&[1], &[0, 2]);
        world.run_for(30 * S);
        assert_eq!(read_one(&mut events), Some("set"));
        world.heal();
        world.run_for(60 * S);
        assert_eq!(read(&mut events), ["departed", "set"]);
    }

    #[test]
    fn a_short_answer_has_at_most_128_kib_and_any_at_most_32_mib() {
        let value = vec![0; (32 << 10) - ENTRY_OVERHEAD - 1];
        let keys = MemberKeys::new(cluster_manager::Life::new(1, 1)).edited(1, &[("k".into(), Some(value.into()))]);
        let members = vec![("a".parse().unwrap(), keys); 1_025];
        let all = ReadQuery { node: None, key: None, prefix: String::new(), limit: None };
        for (count, max) in [(4, SHORT_READ_MAX), (1_024, READ_MAX)] {
            assert!(all.select(&members[..count], max).is_some() && all.select(&members[..=count], max).is_none());
        }
    }
}
