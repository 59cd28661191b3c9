//! `cluster kv`: the keys of the members.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::ask::AdminRequest;
use super::{Agent, parsed, print, print_stream};
use crate::Failure;
use crate::cli::{KvCommand, KvGetArgs};
use crate::plain::{plain, plain_lines};
use crate::spans::millis;

pub(crate) async fn kv(agent: &Agent, command: KvCommand) -> Result<(), Failure> {
    let batch = match command {
        KvCommand::Get(args) => return get(agent, args).await,
        KvCommand::Watch(args) => {
            return print_stream(agent, with_query("/kv/watch", &[("prefix", args.prefix)])).await;
        }
        KvCommand::Set(args) => {
            let set = serde_json::Map::from_iter(args.pairs.into_iter().map(|(key, value)| (key, value.into())));
            json!({ "set": set, "ttl_ms": args.ttl.map(|ttl| millis(*ttl)) })
        }
        KvCommand::Del(args) => json!({ "remove": args.names }),
    };
    AdminRequest::post("/kv", Some(batch)).of(agent).await?.success().map(drop)
}

async fn get(agent: &Agent, KvGetArgs { name, prefix, node, json, .. }: KvGetArgs) -> Result<(), Failure> {
    let query = [("key", name.clone()), ("prefix", prefix), ("node", node.as_ref().map(ToString::to_string))];
    let body = AdminRequest::get(with_query("/kv", &query)).of(agent).await?.success()?;
    let entries: Vec<Value> = parsed(&body)?;
    let text = |entry: &Value, field: &str| entry[field].as_str().unwrap_or_default().to_owned();
    let value =
        |entry: &Value| entry["value"].as_str().map_or_else(|| format!("0x{}", text(entry, "hex")), str::to_owned);
    let line = |entry: &Value| match name.is_some() && node.is_some() {
        true => plain_lines(&value(entry)) + "\n",
        false => plain(&format!("{} {}={}", text(entry, "node"), text(entry, "key"), value(entry))) + "\n",
    };
    print(&if json { String::from_utf8_lossy(&body).into_owned() + "\n" } else { entries.iter().map(line).collect() })?;
    match (name.filter(|_| entries.is_empty()), node) {
        (Some(key), Some(node)) => Err(Failure::new(format!("{node} has no key {key:?}"))),
        (Some(key), None) => {
            Err(Failure::new(format!("no member has the key {key:?}; --prefix finds keys by their start")))
        }
        (None, _) => Ok(()),
    }
}

fn with_query(path: &str, query: &[(&str, Option<String>)]) -> String {
    let given = query.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let pairs =
        Vec::from_iter(given.map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))));
    format!("{path}?{}", pairs.join("&"))
}
