//! A node's metrics, and their export to a recorder of the `metrics` crate.
//!
//! [`TABLE`] lists all metrics with their meaning. They are read on scrape, all at once, so they cost nothing while
//! packets are handled.

mod client;
mod recorder;
mod sources;
mod table;
mod value;

pub use client::CLIENT_TABLE;
pub use recorder::Recorder;
pub(crate) use sources::Sources;
pub use table::{LIMITS, TABLE};

/// The kind of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// Only grows, from 0 at the start of the node.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Durations in seconds: buckets by upper bound (`le`), a sum and a count, with `_bucket`, `_sum` and `_count`
    /// appended to the name.
    Histogram,
}

/// The definition of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Definition {
    /// The name in Prometheus, including the unit, if there is one.
    pub name: &'static str,
    /// Counter, gauge or histogram.
    pub kind: Kind,
    /// The label that distinguishes its series, in addition to `node`; empty if there is only one series.
    pub label: &'static str,
    /// What it measures.
    pub meaning: &'static str,
}

impl Definition {
    /// Whether a sample of that name belongs to this metric.
    fn has(&self, sample: &str) -> bool {
        match self.kind {
            Kind::Histogram => {
                sample.strip_prefix(self.name).is_some_and(|part| ["_bucket", "_sum", "_count"].contains(&part))
            }
            Kind::Counter | Kind::Gauge => sample == self.name,
        }
    }
}

/// One value at one moment.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Sample {
    /// A name from [`TABLE`] or [`CLIENT_TABLE`]; for a histogram, with the suffix of its part.
    pub name: &'static str,
    /// The value of its label, if it has one.
    pub label: Option<String>,
    /// The value.
    pub value: f64,
}

/// All metrics of a node, or [of a client](Self::of_client), at one moment.
///
/// ```
/// use cluster_manager::metrics::Metrics;
/// use cluster_manager::Cluster;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// let metrics: Metrics = cluster.metrics().await;
/// assert_eq!(metrics.value("cluster_members", "alive"), Some(1.0), "this node");
///
/// let page = metrics.page(); // as Prometheus reads them; `record` passes them to an exporter instead
/// assert!(page.contains(r#"cluster_members{node="a",state="alive"} 1"#));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Metrics {
    node: String,
    table: &'static [Definition],
    samples: Vec<Sample>,
    /// Their samples come last.
    of_layers: Vec<Definition>,
}

impl Metrics {
    /// Every sample of [`TABLE`] or [`CLIENT_TABLE`], in its order. What other crates add, as `cluster-durable` does,
    /// is on the [page](Self::page).
    #[must_use]
    pub fn samples(&self) -> &[Sample] {
        let is_of_table = |sample: &Sample| self.of_layers.iter().all(|definition| definition.name != sample.name);
        &self.samples[..self.samples.partition_point(is_of_table)]
    }

    /// One value; `label` is empty if the metric has none.
    #[must_use]
    pub fn value(&self, name: &str, label: &str) -> Option<f64> {
        let sample = self.samples.iter().find(|s| s.name == name && s.label.as_deref().unwrap_or_default() == label);
        sample.map(|sample| sample.value)
    }

    /// The loop was not asked, so omit the metrics of its health.
    pub(crate) fn without_health(mut self) -> Self {
        self.samples.retain(|sample| !matches!(sample.name, "cluster_live" | "cluster_ready"));
        self
    }

    pub(crate) fn from_sources(sources: Sources) -> Self {
        Self { samples: table::samples(&sources), node: sources.node, table: TABLE, of_layers: Vec::new() }
    }

    /// Adds what a layer reports of one group.
    pub(crate) fn add_group(&mut self, group: &str, values: Vec<(Definition, f64)>) {
        for (definition, value) in values {
            self.samples.push(Sample { name: definition.name, label: Some(group.to_owned()), value });
            if !self.of_layers.contains(&definition) {
                self.of_layers.push(definition);
            }
        }
    }

    fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.table.iter().chain(&self.of_layers)
    }
}

mod page;
#[cfg(test)]
mod tests;
