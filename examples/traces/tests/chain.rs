//! A request that passes over three nodes yields one chain of spans, and what belongs to the trace goes along.

use std::time::Duration;

use cluster_manager::{Authority, Channel, Cluster, Context, Headers, Request, Router, request_fn};
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TracerProvider};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use traces::{Find, find, follow_spans};
use tracing::Instrument;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, registry};

async fn node(authority: &Authority, name: &str, books: &'static [&'static str]) -> Cluster {
    let router = Router::builder().answer(move |context, question| find(context, question, books)).build();
    Cluster::local(name, authority).router(router.expect("one handler")).start().await.expect("it starts")
}

#[tokio::test]
async fn a_question_that_is_passed_on_is_one_trace() {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
    follow_spans(&provider);
    let authority = Cluster::local_authority("books").expect("an authority");
    let a = node(&authority, "a", &[]).await;
    let (b, c) = (node(&authority, "b", &["Emma"]).await, node(&authority, "c", &["Ulysses"]).await);
    for joins in [&b, &c] {
        joins.join([a.local_addr()]).await.expect("joined");
    }
    assert!(a.wait_for(3).await && b.wait_for(3).await);

    let question = Find { title: "Ulysses".into(), then: vec![c.node().clone()] };
    let asked = a.ask(b.node(), &question, Duration::from_secs(5)).instrument(tracing::info_span!("reader"));
    assert_eq!(asked.await.expect("answered"), Some(c.node().clone()));
    for node in [&a, &b, &c] {
        node.shutdown(Duration::from_secs(5)).await;
    }

    let spans = exporter.get_finished_spans().expect("they were kept");
    let reader = spans.iter().find(|span| span.name == "reader").expect("it has ended");
    assert_eq!(reader.parent_span_id, SpanId::INVALID);
    // Follows the chain from each span to its child.
    let mut chain: Vec<&SpanData> = vec![reader];
    while let Some(next) =
        spans.iter().find(|span| span.parent_span_id == chain[chain.len() - 1].span_context.span_id())
    {
        assert_eq!(next.span_context.trace_id(), reader.span_context.trace_id());
        chain.push(next);
    }
    let names: Vec<&str> = chain.iter().map(|span| &*span.name).collect();
    assert_eq!(names, ["reader", "request", "handle", "request", "handle"]);
}

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

const TELL: Channel = Channel(2);
const PASS_ON: Channel = Channel(3);
const PASS_ON_IN_ANOTHER_TRACE: Channel = Channel(4);

/// Asks this node itself, so that all handlers run on the test's thread.
async fn ask(cluster: &Cluster, channel: Channel, pairs: &[(&str, &str)]) -> String {
    let mut headers = Headers::new();
    pairs.iter().for_each(|(name, value)| headers.append(name, value).expect("short"));
    let request = Request::new(channel, "", Duration::from_secs(5)).with_headers(headers);
    String::from_utf8_lossy(&cluster.call(cluster.node(), request).await.expect("answered").body).into_owned()
}

/// A node that tells which trace and which state a request has, at once or after passing it on from a span.
async fn teller() -> Cluster {
    let tell = request_fn(|context: Context, _| async move {
        let trace = context.headers().text("traceparent").and_then(|parent| parent.split('-').nth(1));
        Ok(format!("{} {}", trace.unwrap_or("none"), context.headers().text("tracestate").unwrap_or("none")).into())
    });
    let pass_on = request_fn(|context: Context, _| async move {
        let (cluster, span) = (Cluster::of(&context).expect("it runs"), tracing::info_span!("work"));
        if context.channel() == PASS_ON_IN_ANOTHER_TRACE {
            span.set_parent(opentelemetry::Context::new()).expect("it is recorded");
        }
        Ok(ask(&cluster, TELL, &[]).instrument(span).await.into())
    });
    let router = Router::builder().on_request(TELL, tell).on_request(PASS_ON, pass_on.clone());
    let router = router.on_request(PASS_ON_IN_ANOTHER_TRACE, pass_on).build().expect("three channels");
    Cluster::local("a", &Cluster::local_authority("books").expect("an authority")).router(router).start().await.unwrap()
}

/// Records the spans of this thread that pass the filter, which is that of the one layer or of the whole subscriber.
fn record(filter: &str, of_layer: bool) -> DefaultGuard {
    let layer = tracing_opentelemetry::layer().with_tracer(SdkTracerProvider::builder().build().tracer("books"));
    let filter: Targets = filter.parse().expect("a filter");
    match of_layer {
        true => set_default(registry().with(layer.with_filter(filter))),
        false => set_default(registry().with(layer).with(filter)),
    }
}

/// As when an HTTP server has read both headers into its span.
#[tokio::test]
async fn the_state_of_a_span_goes_along() {
    let (cluster, _recording) = (teller().await, record("info", true));
    let (trace, state) = (TraceId::from_hex(TRACE).expect("an id"), "a=1,b=2".parse().expect("a state"));
    let remote = SpanContext::new(trace, SpanId::from(7), TraceFlags::SAMPLED, true, state);
    let span = tracing::info_span!("http");
    span.set_parent(opentelemetry::Context::new().with_remote_span_context(remote)).expect("it is recorded");
    assert_eq!(ask(&cluster, PASS_ON, &[]).instrument(span).await, format!("{TRACE} a=1,b=2"));
}

#[tokio::test]
async fn a_filter_that_hides_the_clusters_spans_does_not_split_the_trace() {
    let cluster = teller().await;
    for of_layer in [false, true] {
        let _recording = record("warn,chain=info", of_layer);
        let told = ask(&cluster, PASS_ON, &[("traceparent", PARENT), ("tracestate", "a=1")]).await;
        assert_eq!(told, format!("{TRACE} a=1"), "the filter of a layer: {of_layer}");
    }
}

/// The span of a request then exists, but OpenTelemetry does not know it.
#[tokio::test]
async fn a_log_that_is_more_verbose_than_the_traces_does_not_end_them() {
    let cluster = teller().await;
    let tracer = SdkTracerProvider::builder().build().tracer("books");
    let spans = tracing_opentelemetry::layer().with_tracer(tracer).with_filter(LevelFilter::INFO);
    let log = tracing_subscriber::fmt::layer().with_writer(std::io::sink).with_filter(LevelFilter::DEBUG);
    let _recording = set_default(registry().with(spans).with(log));
    let span = tracing::info_span!("http");
    let trace = span.context().span().span_context().trace_id();
    assert_eq!(ask(&cluster, PASS_ON, &[]).instrument(span).await, format!("{trace} none"));
}

#[tokio::test]
async fn another_trace_does_not_get_the_state_of_the_request() {
    let (cluster, _recording) = (teller().await, record("info", true));
    let told = ask(&cluster, PASS_ON_IN_ANOTHER_TRACE, &[("traceparent", PARENT), ("tracestate", "a=1")]).await;
    assert!(told.len() == TRACE.len() + 5 && !told.starts_with(TRACE) && told.ends_with(" none"), "{told}");
}

#[tokio::test]
async fn without_spans_a_valid_trace_is_passed_on_with_all_its_state() {
    let (cluster, _not_recording) = (teller().await, set_default(NoSubscriber::new()));
    let several = [("traceparent", PARENT), ("tracestate", "a=1"), ("tracestate", "b=2")];
    assert_eq!(ask(&cluster, PASS_ON, &several).await, format!("{TRACE} a=1,b=2"));
    assert_eq!(ask(&cluster, PASS_ON, &[("traceparent", "00-no-trace-01"), ("tracestate", "a=1")]).await, "none none");
}
