//! Passes the metrics to a recorder of the `metrics` crate.
//!
//! Each version of that crate has a global recorder of its own, which discards all values unless an exporter of that
//! version is installed. So the program hands over its exporter's recorder, and the compiler compares the versions.

use metrics::{Label, Unit};

use super::{Definition, Kind, Metrics, Sample};

/// A recorder of version 0.25 of the `metrics` crate, or a reference, `Box` or `Arc` of one.
///
/// ```
/// # fn scrape(metrics: cluster_manager::metrics::Metrics) {
/// let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
/// metrics.record(&recorder);
/// # }
/// ```
///
/// A recorder of another version implements another trait of the same name, and is refused:
///
/// ```compile_fail,E0277
/// # fn scrape(metrics: cluster_manager::metrics::Metrics) {
/// trait Recorder {}
/// struct OfAnotherVersion;
/// impl Recorder for OfAnotherVersion {}
/// metrics.record(&OfAnotherVersion);
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a recorder of `metrics` 0.25",
    note = "use an exporter that is built on `metrics` 0.25, such as `metrics-exporter-prometheus` 0.19, and pass what its `build_recorder()` returns",
    note = "with any other exporter, append the text of `Metrics::page()` to its output; see docs/reference/metrics.md"
)]
pub trait Recorder: metrics::Recorder {}

#[diagnostic::do_not_recommend]
impl<R: metrics::Recorder> Recorder for R {}

impl Metrics {
    /// Passes all values to your exporter's recorder, each with the label `node`. Call it before each scrape, or
    /// periodically. The recorder need not be the global one.
    pub fn record(&self, recorder: &impl Recorder) {
        metrics::with_local_recorder(recorder, || self.record_locally());
    }

    fn record_locally(&self) {
        for Definition { name, kind, meaning, .. } in self.definitions() {
            match kind {
                Kind::Counter => metrics::describe_counter!(*name, Unit::Count, *meaning),
                Kind::Gauge => metrics::describe_gauge!(*name, Unit::Count, *meaning),
                // The facade only takes single measurements, and these are already aggregated.
                Kind::Histogram => {}
            }
        }
        for Sample { name, label, value } in &self.samples {
            let Some(definition) = self.definitions().find(|definition| definition.has(name)) else { continue };
            let mut labels = vec![Label::new("node", self.node.clone())];
            labels.extend(label.clone().map(|value| Label::new(definition.label, value)));
            match definition.kind {
                Kind::Histogram if !name.ends_with("_sum") => metrics::counter!(*name, labels).absolute(*value as u64),
                Kind::Counter => metrics::counter!(*name, labels).absolute(*value as u64),
                Kind::Gauge | Kind::Histogram => metrics::gauge!(*name, labels).set(*value),
            }
        }
    }
}
