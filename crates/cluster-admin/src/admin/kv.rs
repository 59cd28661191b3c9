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
use cluster_manager::keys::KEY_LEN_MAX;
use cluster_manager::{KeyBatch, KeyChange, KeyError, KeyEvent, MemberKeys, NodeId};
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
    let cluster = shared.cluster.downgrade();
    // An isolated agent ends up declaring all others failed, which a reader must not take for their departure.
    let is_reliable = move |event: &KeyEvent| {
        let is_departure = matches!(event, KeyEvent::Changed(change) if change.departed);
        ready(!is_departure || cluster.upgrade().is_some_and(|cluster| cluster.contact_epoch().is_some()))
    };
    let events = shared.cluster.keys().watch(&prefix).into_stream().take_while(is_reliable).map(move |event| {
        let _held_by_the_stream = &place;
        let (name, data) = match &event {
            KeyEvent::Changed(change) => ("changed", changed(change)),
            _ => ("caught_up", WatchEvent::CaughtUp),
        };
        Ok(Event::default().event(name).data(serde_json::to_string(&data).unwrap_or_default()))
    });
    Ok(stream::served(shared.readers.compute_each(events), visitor))
}

fn changed(KeyChange { node, version, set, removed, departed, .. }: &KeyChange) -> WatchEvent<'_> {
    let set = set.iter().map(|(key, value)| Entry::new(key, value)).collect();
    WatchEvent::Changed { node: node.as_str(), version: *version, set, removed, departed: *departed }
}

#[cfg(test)]
mod tests {
    use super::*;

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
