//! This node's figures of a group, which `cluster durable groups` and the page add up.
//!
//! `Layer::status` says which of them only operators see. The commands of 0.9.0 need each field with its type, so a figure
//! that is not known stays a number, and a flag beside it says so.
//!
//! A key counts among the busiest from two requests a second. A request counts as an error if its owner has failed or shed
//! it. The page plots five minutes, and its times are those of the slowest server.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::encoding::format::millis;
use crate::owner::context::GroupContext;
use crate::owner::health::activity::Rates;
use crate::owner::operator::backlog::Backlog;

/// Takes one figure from a window.
type Figure = fn(&Rates) -> Option<f64>;

/// The figures that also have a history.
const PLOTTED: [(&str, Figure); 7] = [
    ("requests_per_second", |rates| Some(rates.requests)),
    ("request_errors_per_second", |rates| Some(rates.request_errors)),
    ("messages_per_second", |rates| Some(rates.messages)),
    ("message_errors_per_second", |rates| Some(rates.message_errors)),
    ("store_errors_per_second", |rates| Some(rates.store_errors)),
    ("handler_ms", |rates| rates.run_time.map(in_ms)),
    ("commit_ms", |rates| rates.commit_time.map(in_ms)),
];

fn in_ms(time: Duration) -> f64 {
    1_000.0 * time.as_secs_f64()
}

pub(super) fn of(group: &GroupContext, backlog: Backlog) -> Value {
    let rates = group.monitor.activity().rates().clone();
    let history = group.monitor.activity().history().clone();
    let failing = group.scheduler.lock().failures(Instant::now()).count();
    let last_error = group.scheduler.lock().failures(Instant::now()).last_error();
    let is_store_failing = group.monitor.is_store_failing();
    let busiest_keys = rates.keys.iter().map(|(key, rate)| json!({ "key": key, "requests_per_second": rate }));
    let problems = group.monitor.problems().into_iter().map(|(kind, text)| json!({ "kind": kind, "text": text }));
    let mut status = json!({
        "group": &*group.address.name,
        "shards": group.address.count,
        "shards_owned": group.shards.all().len(),
        "handler_runs_per_second": rates.runs,
        "commits_per_second": rates.commits,
        "backlog": backlog.count,
        "is_backlog_counted": backlog.is_complete && !is_store_failing,
        "is_store_failing": is_store_failing,
        "failing": failing,
        "last_error": last_error,
        "lag_ms": millis(group.scheduler.lag()),
        "busiest_keys": Vec::from_iter(busiest_keys),
        "problems": Vec::from_iter(problems),
    });
    // All digits would make the answer three times as long.
    let rounded = |value: f64| (1_000.0 * value).round() / 1_000.0;
    for (name, figure) in PLOTTED {
        status[name] = figure(&rates).into();
        status["history"][name] = history.iter().map(|rates| figure(rates).map(rounded)).collect();
    }
    status
}
