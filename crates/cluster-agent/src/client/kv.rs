//! `cluster kv`: the keys of the members.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{IsTerminal as _, Read as _, stdout};

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::{plain, plain_lines};
use cluster_admin::internal::spans::millis;
use cluster_manager::NodeId;
use cluster_manager::keys::VALUE_LEN_MAX;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::ask::{AdminRequest, with_query};
use super::{Agent, parsed, print, print_bytes, print_stream};
use crate::cli::{KvCommand, KvGetArgs, KvSetArgs};

/// Up to this many keys are read one by one, because their common prefix may match far more.
const LOOKUPS_MAX: usize = 16;

pub(crate) async fn kv(agent: &Agent, command: KvCommand) -> Result<(), Failure> {
    let batch = match command {
        KvCommand::Get(args) => return get(agent, args).await,
        KvCommand::Watch(args) => {
            print_stream(agent, with_query("/kv/watch", &[("prefix", args.prefix)])).await?;
            return Err(agent.stopped_or_isolated());
        }
        KvCommand::Set(args) => batch(args)?,
        KvCommand::Del(args) => {
            // Only advice: an agent that cannot tell yet still removes its own keys.
            let _ = warn_of_foreign_keys(agent, &args.names).await;
            json!({ "remove": args.names })
        }
    };
    AdminRequest::post("/kv", Some(batch)).of(agent).await?.success().map(drop)
}

/// Names the keys that only other members have, because removing them here does nothing.
async fn warn_of_foreign_keys(agent: &Agent, keys: &[String]) -> Result<(), Failure> {
    let health: Value = parsed(&AdminRequest::get("/healthz").of(agent).await?.body)?;
    let mut keys = BTreeSet::from_iter(keys.iter().map(String::as_str));
    for own in look_up(agent, &keys, health["node"].as_str()).await? {
        keys.remove(own.key.as_str());
    }
    for Entry { key, node, .. } in look_up(agent, &keys, None).await? {
        if keys.remove(key.as_str()) {
            let holder = plain(&node);
            tracing::warn!(
                "the key {key:?} is not removed: it belongs to {holder}, and only that member can remove it"
            );
        }
    }
    Ok(())
}

/// An entry for each of the keys that exists, and perhaps other entries. With `node`, only that member counts.
/// A warning is not worth reading the whole cluster, so of many unrelated keys only the first are sought there.
async fn look_up(agent: &Agent, keys: &BTreeSet<&str>, node: Option<&str>) -> Result<Vec<Entry>, Failure> {
    let read = async |by, text: &str, limit: Option<&str>| {
        let query =
            [(by, Some(text.to_owned())), ("node", node.map(str::to_owned)), ("limit", limit.map(str::to_owned))];
        parsed::<Vec<Entry>>(&AdminRequest::get(with_query("/kv", &query)).of(agent).await?.success()?)
    };
    let prefix = common_prefix(keys);
    if keys.len() > LOOKUPS_MAX && (node.is_some() || !prefix.is_empty()) {
        return read("prefix", &prefix, None).await;
    }
    let mut entries = Vec::new();
    for key in keys.iter().take(LOOKUPS_MAX) {
        entries.extend(read("key", key, Some("1")).await?);
    }
    Ok(entries)
}

fn common_prefix(keys: &BTreeSet<&str>) -> String {
    let (Some(first), Some(last)) = (keys.first(), keys.last()) else { return String::new() };
    first.chars().zip(last.chars()).map_while(|(a, b)| (a == b).then_some(a)).collect()
}

fn batch(args: KvSetArgs) -> Result<Value, Failure> {
    let mut set = Map::from_iter(args.pairs.into_iter().map(|(key, value)| (key, value.into())));
    for (key, path) in args.file {
        let value = read_value(&path).map_err(|why| Failure::new(format!("--file {}: {why}", plain(&path))))?;
        set.insert(key, value.into());
    }
    let ttl_ms = args.ttl.map(|ttl| millis(*ttl));
    if ttl_ms == Some(0) {
        tracing::warn!("with this --ttl the keys are removed at once: leave it out to keep them");
    }
    Ok(json!({ "set": set, "ttl_ms": ttl_ms }))
}

fn read_value(path: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(VALUE_LEN_MAX as u64 + 1).read_to_end(&mut bytes));
    if read.map_err(|e| e.to_string())? > VALUE_LEN_MAX {
        return Err(format!("a value may have at most {} KiB", VALUE_LEN_MAX >> 10));
    }
    String::from_utf8(bytes).map_err(|e| format!("{e}: save it as UTF-8, or encode it with base64"))
}

#[derive(Deserialize)]
struct Entry {
    node: String,
    key: String,
    value: Option<String>,
    #[serde(default)]
    hex: String,
}

impl Entry {
    fn text(&self) -> String {
        self.value.clone().unwrap_or_else(|| format!("0x{}", self.hex))
    }

    fn bytes(&self) -> Result<Vec<u8>, Failure> {
        let bytes = self.value.clone().map_or_else(|| hex::decode(&self.hex), |text| Ok(text.into_bytes()));
        bytes.map_err(|e| Failure::new(format!("the agent's answer is not understood: {e}")))
    }

    /// Only a terminal needs protection from control characters.
    fn print_value(&self, end: &str) -> Result<(), Failure> {
        let bytes = if stdout().is_terminal() { plain_lines(&self.text()).into_bytes() } else { self.bytes()? };
        print_bytes(&[&bytes, end.as_bytes()].concat())
    }
}

async fn get(agent: &Agent, KvGetArgs { name, prefix, node, json, raw, .. }: KvGetArgs) -> Result<(), Failure> {
    let query = [("key", name.clone()), ("prefix", prefix), ("node", node.as_ref().map(ToString::to_string))];
    let body = AdminRequest::get(with_query("/kv", &query)).of(agent).await?.success()?;
    let entries: Vec<Entry> = parsed(&body)?;
    if json {
        print(&(String::from_utf8_lossy(&body) + "\n"))?;
    } else if name.is_some() && node.is_some() {
        entries.iter().try_for_each(|entry| entry.print_value(if raw { "" } else { "\n" }))?;
    } else {
        let line = |entry: &Entry| plain(&format!("{} {}={}", entry.node, entry.key, entry.text())) + "\n";
        print(&entries.iter().map(line).collect::<String>())?;
    }
    if let Some(node) = node.as_ref().filter(|_| entries.is_empty()) {
        warn_if_unknown(agent, node).await;
    }
    match (name.filter(|_| entries.is_empty()), node) {
        (Some(key), Some(node)) => Err(Failure::new(format!("{node} has no key {key:?}"))),
        (Some(key), None) => {
            Err(Failure::new(format!("no member has the key {key:?}; --prefix finds keys by their start")))
        }
        (None, _) => Ok(()),
    }
}

pub(super) async fn warn_if_unknown(agent: &Agent, node: &NodeId) {
    let explained = AdminRequest::get(format!("/explain/{node}")).of(agent).await;
    if explained.is_ok_and(|answer| answer.status == StatusCode::NOT_FOUND) {
        tracing::warn!(%node, "no member has this name: see `cluster members`");
    }
}
