//! Passes the metrics to the `metrics` crate. Each of its versions has a recorder of its own, and a program installs
//! that of whichever version its exporter is built on.

use super::{Definition, Kind, Metrics, Sample};

/// Records through one version. They have the same macros, but no trait in common.
macro_rules! record {
    ($facade:ident, $metrics:expr) => {
        for Definition { name, kind, meaning, .. } in $metrics.definitions() {
            match kind {
                Kind::Counter => $facade::describe_counter!(*name, $facade::Unit::Count, *meaning),
                Kind::Gauge => $facade::describe_gauge!(*name, $facade::Unit::Count, *meaning),
                // The facade only takes single measurements, and these are already aggregated.
                Kind::Histogram => {}
            }
        }
        for Sample { name, label, value } in &$metrics.samples {
            let Some(definition) = $metrics.definitions().find(|definition| definition.has(name)) else { continue };
            let mut labels = vec![$facade::Label::new("node", $metrics.node.clone())];
            labels.extend(label.clone().map(|value| $facade::Label::new(definition.label, value)));
            match definition.kind {
                Kind::Histogram if !name.ends_with("_sum") => $facade::counter!(*name, labels).absolute(*value as u64),
                Kind::Counter => $facade::counter!(*name, labels).absolute(*value as u64),
                Kind::Gauge | Kind::Histogram => $facade::gauge!(*name, labels).set(*value),
            }
        }
    };
}

impl Metrics {
    /// Passes all values to the installed recorder of `metrics` 0.25 or 0.24, each with the label `node`. Call it before
    /// each scrape, or periodically. Does nothing without a recorder of one of these versions.
    pub fn record(&self) {
        record!(metrics, self);
        record!(metrics_0_24, self);
    }
}
