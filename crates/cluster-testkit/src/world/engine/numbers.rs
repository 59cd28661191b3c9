//! Compares the metrics of the engines with what the world has seen.

use cluster_gossip::SharedNodeRegistry;

use super::EngineWorld;

impl EngineWorld {
    /// Describes where a node's metrics contradict its events or its incarnation.
    pub(super) fn numbers_differ(&self, i: usize) -> Vec<String> {
        let node = &self.nodes[i];
        let (stats, now) = (node.engine.swim().stats(), node.engine.swim().own().incarnation);
        let raised = now.get() - node.first.get();
        let reported_count = |word: &str| {
            self.trace[node.began..].iter().filter(|r| r.by == i && r.kind.as_str() == word).count() as u64
        };
        let counted = node.registry.iter().flat_map(SharedNodeRegistry::event_counts);
        let events = counted.filter(|(word, n)| reported_count(word) != *n);
        let mut wrong: Vec<String> = events
            .map(|(word, n)| format!("it counts {n} {word} events but reported {}", reported_count(word)))
            .collect();
        if stats.refuted > raised || (stats.refuted == 0) != (raised == 0) {
            wrong.push(format!("it counts {} refutations but raised its incarnation by {raised}", stats.refuted));
        }
        if stats.malformed + stats.over_limit > 0 {
            wrong.push(format!("nobody sent malformed or excess traffic, yet it counts {stats:?}"));
        }
        wrong.into_iter().map(|what| format!("node {i}: {what}")).collect()
    }
}
