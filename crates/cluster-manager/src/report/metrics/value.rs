//! What a row of the table reads, and the samples that it becomes.

use std::time::Duration;

use cluster_pool::peer::Latencies;

use super::Sample;

/// The value of one metric.
pub(super) enum Value {
    One(f64),
    /// A number for each value of the label.
    Labelled(Vec<(String, f64)>),
    Histogram {
        buckets: Vec<(String, f64)>,
        sum: f64,
        count: f64,
    },
}

impl Value {
    /// `name` is that of the metric; the other three are for the parts of a histogram.
    pub(super) fn samples(self, [name, of_bucket, of_sum, of_count]: [&'static str; 4]) -> Vec<Sample> {
        let one = |name, value| Sample { name, label: None, value };
        let labelled =
            |name, rows: Vec<_>| rows.into_iter().map(move |(label, value)| Sample { name, label: Some(label), value });
        match self {
            Self::One(value) => vec![one(name, value)],
            Self::Labelled(rows) => labelled(name, rows).collect(),
            Self::Histogram { buckets, sum, count } => {
                labelled(of_bucket, buckets).chain([one(of_sum, sum), one(of_count, count)]).collect()
            }
        }
    }
}

/// A number for each value of a label.
pub(super) fn by(rows: impl IntoIterator<Item = (impl ToString, impl Number)>) -> Value {
    Value::Labelled(rows.into_iter().map(|(label, number)| (label.to_string(), number.to_f64())).collect())
}

/// What Prometheus can hold as one number.
pub(super) trait Number {
    fn to_f64(self) -> f64;
}

macro_rules! numbers {
    ($($kind:ty: $convert:expr,)*) => {
        $(impl Number for $kind {
            fn to_f64(self) -> f64 {
                $convert(self)
            }
        })*
    };
}

numbers! {
    f64: std::convert::identity,
    bool: f64::from,
    u64: |count| count as f64,
    usize: |count| count as f64,
    Duration: |span: Self| span.as_secs_f64(),
}

impl<N: Number> From<N> for Value {
    fn from(number: N) -> Self {
        Self::One(number.to_f64())
    }
}

impl<N: Number, const LEN: usize> From<[(&str, N); LEN]> for Value {
    fn from(rows: [(&str, N); LEN]) -> Self {
        by(rows)
    }
}

impl From<&Latencies> for Value {
    fn from(latencies: &Latencies) -> Self {
        let (sum, count) = (latencies.sum().as_secs_f64(), latencies.count() as f64);
        Self::Histogram { buckets: cumulative(latencies), sum, count }
    }
}

/// Converts to a Prometheus histogram: the number of values up to each bound. Skips bounds below 100 µs.
fn cumulative(latencies: &Latencies) -> Vec<(String, f64)> {
    const FINEST: Duration = Duration::from_micros(100);
    let mut below = 0;
    let mut rows = Vec::new();
    for (bound, count) in latencies.buckets() {
        below += count;
        if bound >= FINEST {
            rows.push((bound.as_secs_f64().to_string(), below as f64));
        }
    }
    rows.push(("+Inf".to_owned(), below as f64));
    rows
}
