//! Compares the metrics of the nodes with what the world counted, when a process ends and at the end of a run.

use cluster_manager::internal::ClusterInternals;
use cluster_manager::{Cluster, Delivery};
use cluster_pool::transport::LinkClass;

use super::StackWorld;
use super::counts::Scrape;
use crate::host::SimHost;
use crate::host::machine::Started;
use crate::host::stops::Stops;

impl StackWorld {
    /// Describes the metrics that differ from what the world counted, over all processes so far.
    pub fn numbers_disagree(&self) -> Vec<String> {
        let running = self.running();
        running.iter().for_each(|&i| self.compare_numbers(i));
        let of_loops = running.into_iter().flat_map(|i| self.numbers_of_the_loop_disagree(i));
        self.ledger.counts.wrong().into_iter().chain(of_loops).collect()
    }

    /// Compares the current metrics of a node's process with what the world counted.
    pub(super) fn compare_numbers(&self, i: usize) {
        let SimHost { process: Some(process), boots, .. } = &self.hosts[i] else { return };
        let Some(cluster) = process.cluster() else { return };
        let scrape = Scrape::of(&cluster.metrics_now(), last_number(cluster));
        // The world does not count what user code sends.
        let all = self.system.is_none();
        self.ledger.counts.compare((i, *boots), &scrape, all);
    }

    /// Compares the metrics that only the membership loop knows. A loop that does not answer is skipped.
    fn numbers_of_the_loop_disagree(&self, i: usize) -> Vec<String> {
        let Some(Started { cluster, first, .. }) = self.process(i).machine.started.get() else { return Vec::new() };
        let stops = &self.hosts[i].stops;
        let numbers = self.runtime.block_on(cluster.metrics());
        let value = |name: &str| numbers.value(name, "").map(|value| value as u64);
        let mut wrong = Vec::new();
        if let Some(gaps) =
            value("cluster_loop_gaps_total").filter(|gaps| !(stops.certain..=stops.possible).contains(gaps))
        {
            let Stops { certain, possible, .. } = stops;
            wrong.push(format!("node {i} counts {gaps} gaps but was stopped {certain} to {possible} times"));
        }
        let places = value("cluster_pool_places").unwrap_or_default();
        let of_users = [LinkClass::Data, LinkClass::Private, LinkClass::Bulk];
        let open: usize = of_users.iter().map(|class| cluster.links().open(*class)).sum();
        let open = open as u64;
        if places > open {
            wrong.push(format!("node {i} has {places} pool slots in use, but {open} connections are open"));
        }
        let raised =
            self.member(i, i).map(|own| own.claim.incarnation.get()).zip(*first).map(|(now, first)| now - first);
        if let Some((refuted, raised)) = value("cluster_suspicions_refuted_total").zip(raised)
            && (refuted > raised || (refuted == 0) != (raised == 0))
        {
            wrong.push(format!("node {i} counts {refuted} refutations but raised its incarnation by {raised}"));
        }
        wrong
    }
}

/// The number of a node's last event.
fn last_number(cluster: &Cluster) -> Option<u64> {
    match cluster.subscribe().try_recv() {
        Ok(Delivery::Snapshot { seq, .. }) => Some(seq),
        _ => None,
    }
}
