//! Reloads keys, certificates and revocations at once instead of at the next regular check: on SIGHUP, and for `cluster
//! reload`. Existing links stay open unless the peer has been revoked.

use cluster_manager::Cluster;
use cluster_manager::pool::pool::RenewalError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::notify;
use crate::signals::HangUp;

/// Reloads on every signal. Never returns.
pub(crate) async fn on(mut hang_up: HangUp, cluster: &Cluster) {
    loop {
        hang_up.next().await;
        // The result is logged.
        let _ = now(cluster).await;
    }
}

/// The result of a reload.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Reloaded {
    /// Whether anything has changed.
    pub new: bool,
    /// All that is revoked now, and what of that was not before.
    revoked: Vec<String>,
    newly_revoked: Vec<String>,
    /// What was revoked before, and is not any more.
    lifted: Vec<String>,
}

impl Reloaded {
    /// Says whom the agent refuses. The whole list is there too, because a regular check may have come first.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let lists =
            [("revocations lifted", &self.lifted), ("newly revoked", &self.newly_revoked), ("revoked", &self.revoked)];
        lists.into_iter().filter_map(|(title, entries)| summary(title, entries))
    }
}

/// The first entries of a list, and the number of the others.
pub(crate) fn summary(title: &str, entries: &[String]) -> Option<String> {
    const SHOWN: usize = 20;
    let (first, others) = entries.split_at(entries.len().min(SHOWN));
    let others = if others.is_empty() { String::new() } else { format!(" and {} others", others.len()) };
    (!first.is_empty()).then(|| format!("{title}: {}{others}", first.join(", ")))
}

/// Reloads, and logs the result.
pub(crate) async fn now(cluster: &Cluster) -> Result<Reloaded, RenewalError> {
    notify::reloading();
    let before = cluster.this_node().revocations();
    let reloaded = cluster.renew_now().await.map(|new| {
        let now = cluster.this_node().revocations();
        Reloaded {
            new,
            revoked: now.in_words(),
            newly_revoked: now.news_in_words(&before),
            lifted: before.news_in_words(&now),
        }
    });
    match &reloaded {
        Ok(reloaded) => {
            let what = if reloaded.new { "the changes are in effect" } else { "no changes" };
            let whom: String = reloaded.lines().map(|line| format!("; {line}")).collect();
            tracing::info!(target: "cluster::reload", "key and certificate were reloaded: {what}{whom}");
        }
        Err(error) => tracing::error!(target: "cluster::reload", "{error}"),
    }
    notify::reloaded();
    reloaded
}
