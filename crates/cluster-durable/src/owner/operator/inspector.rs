//! A group's routes, status and metrics in the admin interface. `docs/reference/commands.md` describes the routes.
//!
//! Data is read straight from the store, so it can be seen while its shard has no owner. Nothing here may write to the
//! store: a change is sent to the key's owner. A new route goes into `answer`.
//!
//! A *message* waits in the store, while a *request* has a caller that waits. The *backlog* is the messages that are
//! due and not applied. A new metric needs a `Definition`, a value in `metrics`, a row in `docs/reference/metrics.md`,
//! and a place in the test below.

mod ask;
mod messages;
mod parameters;
mod search;
mod status;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::Cluster;
use cluster_manager::internal::layers::{Layer, LayerError, LayerRequest, metric};
use cluster_manager::metrics::{Definition, Kind};
use cluster_manager::pool::identity::internal::display_chain;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::backlog::BacklogCounter;
use crate::caller::Caller;
use crate::encoding::json;
use crate::encoding::record::Record;
use crate::owner::context::GroupContext;
use crate::store::calls::bounded;
use crate::wire::extension::{KeyRange, Remedy};
use parameters::Parameters;

const KEYS_BY_DEFAULT: u32 = 100;

/// A change gets this long for the key's lock and the store, beside the handler's time. The admin interface waits a
/// little longer than the sum.
const SLACK: Duration = Duration::from_secs(20);
const HANDLER_TIME_MAX: Duration = Duration::from_secs(40);

const REQUESTS: Definition =
    metric("cluster_durable_requests_total", Kind::Counter, "requests and reads that have reached this owner");
const RUNS: Definition =
    metric("cluster_durable_handler_runs_total", Kind::Counter, "runs of the handler, for requests and messages");
const RUN_TIME: Definition =
    metric("cluster_durable_handler_seconds_total", Kind::Counter, "time that those runs took");
const WAITING: Definition = metric(
    "cluster_durable_messages_waiting",
    Kind::Gauge,
    "due messages that this owner has read and not applied; the store has more if they are late",
);
const FAILING: Definition = metric(
    "cluster_durable_messages_failing",
    Kind::Gauge,
    "messages whose last attempt on this owner has failed, up to 10,000",
);
const QUEUE_LAG: Definition = metric(
    "cluster_durable_queue_lag_seconds",
    Kind::Gauge,
    "the lag of messages without the time for which their handlers have been running, up to the timeout of each",
);
const BUSIEST: Definition = metric(
    "cluster_durable_busiest_key_requests_per_second",
    Kind::Gauge,
    "the rate of this owner's busiest key in the last five seconds",
);

pub(crate) struct Inspector {
    group: Arc<GroupContext>,
    backlog: BacklogCounter,
    caller: Caller,
}

fn change_timeout(handler_time: Duration) -> Duration {
    SLACK + handler_time.min(HANDLER_TIME_MAX)
}

/// Calls the store with a timeout. A failure goes to the operator, and not to the group's health.
async fn from_store<T>(call: impl Future<Output = io::Result<T>>) -> Result<T, LayerError> {
    bounded(call)
        .await
        .map_err(|error| LayerError::Unavailable(format!("the store cannot be read: {}", display_chain(&error))))
}

/// Adds a record's value to an object under this name, or its bytes if it is damaged.
fn show_record(object: &mut Value, name: &str, record: &[u8]) {
    match json::of_record(record) {
        Ok((version, value)) => (object["version"], object[name]) = (version.into(), value),
        Err(problem) => (object["problem"], object["hex"]) = (problem.into(), hex::encode(record).into()),
    }
}

impl Inspector {
    pub(crate) fn new(cluster: &Cluster, group: Arc<GroupContext>) -> Self {
        // An operator always gives an id, so this caller needs no share in the node's counter.
        let caller = Caller::new(cluster, Arc::clone(&group.address), Arc::default());
        Self { group, backlog: BacklogCounter::default(), caller }
    }

    /// Counts the backlog on demand. The node's routes hold the inspector only weakly, so they end with this task.
    pub(crate) async fn run(self: Arc<Self>) {
        self.backlog.run(&self.group).await;
    }

    async fn keys(&self, mut parameters: Parameters) -> Result<Value, LayerError> {
        let prefix = parameters.take("prefix").unwrap_or_default();
        let after = parameters.take("after");
        let range = KeyRange { prefix, after, limit: parameters.limit(KEYS_BY_DEFAULT, KeyRange::LIMIT_MAX)? };
        let wanted = parameters.optional_json("state")?;
        parameters.finish()?;
        range.check().map_err(LayerError::Invalid)?;
        let database = &self.group.database;
        // One key beyond the limit shows whether there is another page. The keys are of all shards: the 0 only picks
        // the shard for a proof of freshness, which is not used here.
        let mut keys =
            from_store(database.store().list(database.group(), 0, &range.first(), range.limit + 1)).await?.rows;
        keys.retain(|key| key.starts_with(&range.prefix));
        let has_more = keys.len() > range.limit as usize;
        keys.truncate(range.limit as usize);
        let next = keys.last().filter(|_| has_more).cloned();
        if let Some(wanted) = wanted {
            keys = search::with_state(&self.group, &keys, &wanted).await?;
            if let Err(misfit) = search::check_type(&self.group, &wanted.to_string()) {
                return Ok(json!({ "keys": keys, "next": next, "misfit": misfit }));
            }
        }
        Ok(json!({ "keys": keys, "next": next }))
    }

    async fn state(&self, mut parameters: Parameters) -> Result<Value, LayerError> {
        let key = parameters.key()?;
        parameters.finish()?;
        let GroupContext { database, address, .. } = &*self.group;
        let record = from_store(database.unproven_states(std::slice::from_ref(&key))).await?.pop().flatten();
        let mut shown = json!({
            "key": key,
            "shard": address.shards.shard_of(&key),
            "owner": address.shards.owner(&key).map(|owner| owner.to_string()),
            "is_stored": record.is_some(),
            "revision": Record::revision_of(record.as_deref().unwrap_or_default()),
            "state": null,
            "problem": self.group.entity.check_state(&record.clone().into()).err().map(|error| error.to_string()),
        });
        record.iter().for_each(|record| show_record(&mut shown, "state", record));
        Ok(shown)
    }

    fn failing(&self) -> usize {
        self.group.scheduler.lock().failures(Instant::now()).count()
    }
}

#[async_trait]
impl Layer for Inspector {
    fn name(&self) -> &'static str {
        "durable"
    }

    fn group(&self) -> &str {
        &self.group.address.name
    }

    fn metrics(&self) -> Vec<(Definition, f64)> {
        let totals = self.group.monitor.activity().totals;
        let busiest = self.group.monitor.activity().rates().keys.first().map_or(0.0, |(_, rate)| *rate);
        let waiting = self.group.scheduler.lock().waiting();
        vec![
            (REQUESTS, totals.requests as f64),
            (RUNS, totals.runs.count as f64),
            (RUN_TIME, totals.runs.time.as_secs_f64()),
            (WAITING, waiting as f64),
            (FAILING, self.failing() as f64),
            (QUEUE_LAG, self.group.scheduler.queue_lag().as_secs_f64()),
            (BUSIEST, busiest),
        ]
    }

    async fn status(&self) -> Value {
        status::of(&self.group, self.backlog.backlog(&self.group).await)
    }

    async fn answer(&self, LayerRequest { may_change, route, parameters }: LayerRequest) -> Result<Value, LayerError> {
        let parameters = Parameters::new(parameters);
        match (may_change, &*route) {
            (false, "keys") => self.keys(parameters).await,
            (false, "state") => self.state(parameters).await,
            (false, "messages") => messages::list(&self.group, parameters).await,
            (true, "ask") => ask::send(&self.group, &self.caller, parameters).await,
            (true, "retry") => messages::change(&self.group, parameters, Remedy::Retry).await,
            (true, "drop") => messages::change(&self.group, parameters, Remedy::Drop).await,
            _ => Err(LayerError::NotFound(
                "durable state has GET keys, state and messages, and POST ask, retry and drop".into(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_each_metric() {
        for Definition { name, kind, meaning, .. } in [REQUESTS, RUNS, RUN_TIME, WAITING, FAILING, QUEUE_LAG, BUSIEST] {
            let row = format!("| `{name}` | {} | `group` | {meaning} |", format!("{kind:?}").to_lowercase());
            assert!(
                include_str!("../../../../../docs/reference/metrics.md").contains(&row),
                "docs/reference/metrics.md lacks {row}"
            );
        }
    }
}
