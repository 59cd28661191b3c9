//! `cluster durable groups`: adds up what each server says of its part.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_admin::internal::plain::plain;
use cluster_admin::internal::spans::in_words;
use serde::Deserialize;

use crate::client::table::aligned;
use crate::key_text;

const KEYS_SHOWN: usize = 5;

#[derive(Deserialize)]
pub(super) struct Server {
    silence: Option<String>,
    problems: Vec<String>,
    groups: Vec<Part>,
}

#[derive(Deserialize)]
struct Part {
    group: String,
    shards: u32,
    shards_owned: u32,
    requests_per_second: f64,
    messages_per_second: f64,
    handler_runs_per_second: f64,
    commits_per_second: f64,
    handler_ms: Option<f64>,
    commit_ms: Option<f64>,
    backlog: u64,
    is_backlog_counted: bool,
    is_store_failing: bool,
    failing: u64,
    lag_ms: u64,
    busiest_keys: Vec<BusyKey>,
}

#[derive(Deserialize)]
struct BusyKey {
    key: String,
    requests_per_second: f64,
}

pub(super) fn text(servers: Vec<Server>) -> String {
    let (mut groups, mut notes) = (BTreeMap::<String, Vec<Part>>::new(), Vec::new());
    let mut causes = BTreeSet::new();
    for Server { silence, problems, groups: parts } in servers {
        causes.extend(problems.first().map(|problem| format!("a server reports: {}\n", plain(problem))));
        notes.extend(silence.map(|why| format!("not counted: {}\n", plain(&why))));
        parts.into_iter().for_each(|part| groups.entry(plain(&part.group)).or_default().push(part));
    }
    if groups.is_empty() || !groups.values().all(|parts| are_messages_known(parts)) {
        notes.extend(causes);
    }
    if groups.is_empty() {
        return "no member that has answered serves durable state\n".to_owned() + &notes.concat();
    }
    let heads = ["GROUP", "SHARDS", "REQUESTS/S", "MESSAGES/S", "HANDLER", "COMMIT", "BACKLOG", "FAILING", "OLDEST"];
    let rows = std::iter::once(heads.map(str::to_owned)).chain(groups.iter().map(|(name, parts)| cells(name, parts)));
    let busiest = groups.iter().filter_map(|(name, parts)| busiest(name, parts));
    aligned(&Vec::from_iter(rows)).into_iter().chain(busiest).chain(notes).collect()
}

/// Only its owner knows a shard's messages, and only while it can read them.
fn are_messages_known(parts: &[Part]) -> bool {
    let owned: u32 = parts.iter().map(|part| part.shards_owned).sum();
    owned >= parts[0].shards && !parts.iter().any(|part| part.is_store_failing)
}

/// A count that is not complete is a lower bound, and a lower bound of zero says nothing.
fn count_cell(count: u64, is_complete: bool) -> String {
    match count {
        _ if is_complete => count.to_string(),
        0 => "?".to_owned(),
        _ => format!("{count}+"),
    }
}

fn cells(name: &str, parts: &[Part]) -> [String; 9] {
    let rate = |of: fn(&Part) -> f64| format!("{:.1}", parts.iter().map(of).sum::<f64>());
    let sum = |of: fn(&Part) -> u64| parts.iter().map(of).sum::<u64>();
    let mean = |of: fn(&Part) -> (Option<f64>, f64)| {
        let timed = parts.iter().map(of).filter_map(|(time, rate)| Some((time? * rate, rate)));
        let total = timed.reduce(|a, b| (a.0 + b.0, a.1 + b.1));
        total.map_or_else(|| "-".into(), |(time, rate)| format!("{:.2} ms", time / rate))
    };
    let lag_ms = parts.iter().map(|part| part.lag_ms).max().filter(|lag_ms| *lag_ms >= 1_000);
    let is_known = are_messages_known(parts);
    let no_lag = if is_known { "-" } else { "?" };
    [
        name.to_owned(),
        format!("{}/{}", sum(|part| part.shards_owned.into()), parts[0].shards),
        rate(|part| part.requests_per_second),
        rate(|part| part.messages_per_second),
        mean(|part| (part.handler_ms, part.handler_runs_per_second)),
        mean(|part| (part.commit_ms, part.commits_per_second)),
        count_cell(sum(|part| part.backlog), is_known && parts.iter().all(|part| part.is_backlog_counted)),
        count_cell(sum(|part| part.failing), is_known),
        lag_ms.map_or_else(|| no_lag.into(), |lag_ms| in_words(Duration::from_millis(lag_ms))),
    ]
}

fn busiest(name: &str, parts: &[Part]) -> Option<String> {
    let mut keys = Vec::from_iter(parts.iter().flat_map(|part| &part.busiest_keys));
    keys.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second));
    let shown =
        keys.iter().take(KEYS_SHOWN).map(|it| format!("{} ({:.1}/s)", key_text::show(&it.key), it.requests_per_second));
    (!keys.is_empty()).then(|| format!("busiest keys of {name}: {}\n", Vec::from_iter(shown).join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rates_are_added_and_times_are_weighted_by_them() {
        let server = |rate: u32, ms: u32, key: &str| {
            json!({ "problems": [], "groups": [{
                "group": "g", "shards": 8, "shards_owned": 3, "requests_per_second": rate, "messages_per_second": 0,
                "handler_runs_per_second": rate, "commits_per_second": 0, "handler_ms": ms, "commit_ms": null,
                "backlog": 5, "is_backlog_counted": ms == 1, "is_store_failing": false, "failing": 1,
                "lag_ms": 20_000 * ms, "busiest_keys": [{ "key": key, "requests_per_second": rate }],
            }] })
        };
        let silent = json!({ "silence": "c is late", "problems": [], "groups": [] });
        let servers = json!([server(10, 5, "a\n"), server(30, 1, "b"), silent]);
        let shown = text(serde_json::from_value(servers).unwrap());
        let lines = Vec::from_iter(shown.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
        let busiest = r#"busiest keys of g: b (30.0/s), "a\n" (10.0/s)"#;
        assert_eq!(lines, ["g 6/8 40.0 0.0 2.00 ms - 10+ 2+ 1m 40s", busiest, "not counted: c is late"]);
    }
}
