//! A trace of OpenTelemetry follows a request into its messages.

use std::sync::Arc;

use opentelemetry::trace::{SpanId, TracerProvider as _};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use tracing::Instrument as _;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;

use crate::fleet::{Fleet, S, Step, append};
use crate::groups::copy;

/// Each span of a trace with its parent's name, in the order of their ends.
fn tree(spans: &[SpanData], root: &SpanData) -> Vec<String> {
    let name_of =
        |id: SpanId| spans.iter().find(|span| span.span_context.span_id() == id).map_or("", |span| &span.name);
    let of_trace = spans.iter().filter(|span| span.span_context.trace_id() == root.span_context.trace_id());
    of_trace.map(|span| format!("{} in {}", span.name, name_of(span.parent_span_id))).collect()
}

#[test]
fn a_trace_crosses_groups_timers_and_a_restart_and_a_repeat_in_another_trace_is_the_same_request() {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    let wanted = Targets::new().with_targets([("it", LevelFilter::INFO), ("cluster_durable", LevelFilter::INFO)]);
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test")).with_filter(wanted);
    let _guard = crate::node::subscribe(tracing_subscriber::registry().with(layer));

    let mut fleet = Fleet::new();
    fleet.serve_copies(1, Arc::new(fleet.store.pool(4)));
    let steps = vec![copy("c", &[Step::Timer("t".into(), vec![append("x")], 30 * S)])];
    for span in [tracing::info_span!("first"), tracing::info_span!("repeat")] {
        fleet
            .world
            .block_on(fleet.caller.ask_with_id("k", Some("id"), steps.clone(), 30 * S).instrument(span))
            .unwrap();
    }
    fleet.ask("k", &[copy("untraced", &[append("y")])]).unwrap();
    fleet.drain_to(1, 10 * S);
    fleet.world.crash(1);
    fleet.world.start(2, &[0]);
    fleet.serve_copies(2, Arc::new(fleet.store.pool(4)));
    fleet.drain_to(0, 40 * S);
    assert_eq!([fleet.copied("c"), fleet.copied("untraced")], ["x", "y"]);

    let spans = exporter.get_finished_spans().unwrap();
    let root = |name| spans.iter().find(|span| span.name == name).unwrap();
    assert_eq!(tree(&spans, root("first")), ["first in ", "message in first", "message in message"]);
    assert_eq!((tree(&spans, root("repeat")), spans.len()), (vec!["repeat in ".into()], 4));
}
