//! The routes for member keys: `GET /kv`, `POST /kv`, and `GET /kv/watch` as server-sent events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::{StatusCode, Uri};
use axum::response::sse::{Event, Sse};
use axum::{Extension, Json};
use cluster_manager::{KeyBatch, KeyChange, KeyError, KeyEvent, NodeId};
use futures_util::stream::{Stream, StreamExt};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};

use super::answers::{Answer, Refused, wrong};
use super::verbs::json_body;
use super::visitor::Visitor;
use super::{Shared, stream};

const READ_MAX: usize = 32 << 20;

/// The keys that match all parameters: by member, then by key.
pub(super) async fn read(State(shared): State<Shared>, uri: Uri) -> Answer<Json<Vec<Value>>> {
    let [node, key, prefix, limit] = parameters(&uri, ["node", "key", "prefix", "limit"])?;
    let limit = limit.map_or(Ok(usize::MAX), |text| text.parse().map_err(|e| wrong(format!("limit={text}: {e}"))))?;
    let nodes = match node {
        Some(node) => vec![node.parse::<NodeId>().map_err(wrong)?],
        None => shared.cluster.members().into_iter().map(|member| member.node).collect(),
    };
    let (keys, prefix) = (shared.cluster.keys(), prefix.unwrap_or_default());
    let (mut entries, mut size) = (Vec::new(), 0);
    for (node, keys) in nodes.iter().filter_map(|node| Some((node, keys.of(node)?))) {
        let matching = keys.scan(&prefix).filter(|(found, _)| key.as_ref().is_none_or(|key| key == found));
        for (key, value) in matching.take(limit - entries.len()) {
            // An entry takes far more memory as JSON than its bytes.
            size += key.len() + value.len() + 256;
            if size > READ_MAX {
                return Err(wrong("more than 32 MiB of keys match: narrow them with node, prefix or limit"));
            }
            entries.push(entry(json!({ "node": node.as_str(), "key": key }), value));
        }
    }
    Ok(Json(entries))
}

/// Adds a value to an object. A library may have written bytes that are not text.
fn entry(mut object: Value, value: &[u8]) -> Value {
    object["value"] = str::from_utf8(value).ok().into();
    if object["value"].is_null() {
        object["hex"] = value.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into();
    }
    object
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Batch {
    #[serde(default)]
    set: BTreeMap<String, String>,
    #[serde(default)]
    remove: Vec<String>,
    /// For the keys that are set.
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

pub(super) async fn watch(
    State(shared): State<Shared>,
    Extension(visitor): Extension<Visitor>,
    uri: Uri,
) -> Answer<Sse<impl Stream<Item = Result<Event, Infallible>>>> {
    let [prefix] = parameters(&uri, ["prefix"])?;
    let place = stream::admit(&shared)?;
    let events = shared.cluster.keys().watch(&prefix.unwrap_or_default()).into_stream().map(move |event| {
        let _held_by_the_stream = &place;
        let (name, mut data) = match event {
            KeyEvent::Changed(change) => ("changed", changed(&change)),
            _ => ("caught_up", json!({})),
        };
        data["event"] = name.into();
        Ok(Event::default().event(name).data(data.to_string()))
    });
    Ok(stream::served(events, visitor))
}

fn changed(KeyChange { node, version, set, removed, departed, .. }: &KeyChange) -> Value {
    let set = Vec::from_iter(set.iter().map(|(key, value)| entry(json!({ "key": key }), value)));
    json!({ "node": node.as_str(), "version": version, "set": set, "removed": removed, "departed": departed })
}

/// The values of the query's parameters, in the order of `names`.
fn parameters<const N: usize>(uri: &Uri, names: [&str; N]) -> Answer<[Option<String>; N]> {
    let mut values = [const { None }; N];
    for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let unknown = || wrong(format!("unknown parameter {name:?}; available: {}", names.join(", ")));
        let place = names.iter().position(|known| *known == name).ok_or_else(unknown)?;
        let value = value.replace('+', " ");
        let value = percent_decode_str(&value).decode_utf8().map_err(|e| wrong(format!("the value of {name}: {e}")))?;
        values[place] = Some(value.into_owned());
    }
    Ok(values)
}
