//! All metrics as one page, in Prometheus's text format (version 0.0.4).
//!
//! The facade of the `metrics` crate only takes single measurements, so histograms that were aggregated elsewhere are
//! only available here.

use std::fmt::Write;

use super::{Kind, Metrics, Sample};

impl Metrics {
    /// All metrics in Prometheus's text format, each with the label `node`.
    /// Serve it with the content type `text/plain; version=0.0.4`.
    #[must_use]
    pub fn page(&self) -> String {
        let mut page = String::new();
        let node = escaped(&self.node);
        for definition in self.definitions() {
            let mut samples = self.samples.iter().filter(|sample| definition.has(sample.name)).peekable();
            if samples.peek().is_none() {
                continue;
            }
            let kind = match definition.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            // Writing to a string cannot fail.
            let _ = writeln!(page, "# HELP {0} {1}\n# TYPE {0} {kind}", definition.name, definition.meaning);
            for Sample { name, label, value } in samples {
                let label = label.as_ref().map(|value| format!(",{}=\"{}\"", definition.label, escaped(value)));
                let _ = writeln!(page, "{name}{{node=\"{node}\"{}}} {value}", label.unwrap_or_default());
            }
        }
        page
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
