//! The layout in a node's metrics and in its admin interface.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use cluster_manager::internal::layers::{Layer, LayerError, LayerRequest, metric};
use cluster_manager::metrics::Definition;
use cluster_manager::metrics::Kind::{Counter, Gauge};
use serde_json::{Value, json};

use crate::protocol::layout::Phase;
use crate::replicas::Replicas;
use crate::routes;

const VERSION: Definition =
    metric("cluster_layout_version", Gauge, "the newest version of the layout that this node knows; 0 for none");
const CHANGING: Definition = metric("cluster_layout_changing", Gauge, "1 while the layout is copying or switching");
const STALLED: Definition =
    metric("cluster_layout_stalled", Gauge, "1 while health reports that a change or a deletion cannot go on");
const FAILED: Definition = metric(
    "cluster_layout_requests_failed_total",
    Counter,
    "reads and writes of this node that found no layout or no quorum",
);
const REFUSED: Definition = metric(
    "cluster_layout_requests_refused_total",
    Counter,
    "requests that this store did not confirm, which is normal in a change",
);
const COPIED: Definition = metric(
    "cluster_layout_entries_copied_total",
    Counter,
    "entries that this store has copied, counted for each receiver",
);

pub(crate) struct LayoutLayer(pub(crate) Replicas);

#[async_trait]
impl Layer for LayoutLayer {
    fn name(&self) -> &str {
        "replicas"
    }

    fn group(&self) -> &str {
        "layout"
    }

    fn metrics(&self) -> Vec<(Definition, f64)> {
        let node = &self.0.node;
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed) as f64;
        let is_changing = node.layout().is_some_and(|layout| layout.phase() != Phase::Stable);
        let own = node.member().and_then(|member| node.notices().0.get(&member.name).copied());
        let is_stalled = node.counts.is_stalled.load(Ordering::Relaxed) || own.is_some_and(|own| own.is_failing);
        vec![
            (VERSION, node.version() as f64),
            (CHANGING, is_changing.into()),
            (STALLED, is_stalled.into()),
            (FAILED, count(&node.counts.failed)),
            (REFUSED, count(&node.counts.refused)),
            (COPIED, count(&node.counts.copied)),
        ]
    }

    async fn status(&self) -> Value {
        json!({ "group": self.group(), "version": self.0.node.version() })
    }

    async fn answer(&self, request: LayerRequest) -> Result<Value, LayerError> {
        routes::answer(&self.0, request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_each_metric() {
        let manual = include_str!("../../../docs/reference/metrics.md");
        for Definition { name, kind, meaning, .. } in [VERSION, CHANGING, STALLED, FAILED, REFUSED, COPIED] {
            let row = format!("| `{name}` | {} | `group` | {meaning} |", format!("{kind:?}").to_lowercase());
            assert!(manual.contains(&row), "docs/reference/metrics.md lacks {row}");
        }
    }
}
