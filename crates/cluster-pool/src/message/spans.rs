//! Propagates trace context between `tracing` spans and the W3C headers of messages, if OpenTelemetry records the spans
//! (feature `opentelemetry`).
//!
//! [`current`] is for the sender, and [`follow`] for the receiver. Each has a stub for builds without the feature, in
//! which spans and headers know nothing of each other.
//!
//! A missing or invalid header never fails a message; the handler's span then has no remote parent. A change must
//! compile with and without the feature.

use std::future::Future;

use tracing::{Instrument, Span};

use super::{Headers, TRACE, TraceParent};

/// The trace context of the current span and its `tracestate`, for outgoing messages, requests and streams.
#[cfg(feature = "opentelemetry")]
pub(crate) fn current() -> Option<(TraceParent, String)> {
    use opentelemetry::trace::TraceContextExt;
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    // A span that is enabled only for logging is unknown to OpenTelemetry. In that case OpenTelemetry's own current
    // context is used, which has the nearest recorded span around it.
    let recorded = Some(Span::current().context()).filter(TraceContextExt::has_active_span);
    let context = recorded.unwrap_or_else(opentelemetry::Context::current);
    let span = context.span();
    let span_context = span.span_context();
    span_context.is_valid().then(|| {
        let parent = TraceParent {
            trace_id: u128::from_be_bytes(span_context.trace_id().to_bytes()),
            parent_id: u64::from_be_bytes(span_context.span_id().to_bytes()),
            flags: span_context.trace_flags().to_u8(),
        };
        (parent, span_context.trace_state().header())
    })
}

#[cfg(not(feature = "opentelemetry"))]
pub(crate) const fn current() -> Option<(TraceParent, String)> {
    None
}

/// Runs a handler in a span, as a child of the span that sent these headers.
#[cfg(feature = "opentelemetry")]
pub(crate) fn follow<F: Future>(handler: F, span: Span, headers: &Headers) -> impl Future<Output = F::Output> {
    use futures_util::future::Either;
    use opentelemetry::trace::{FutureExt, SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId};
    use tracing_opentelemetry::OpenTelemetrySpanExt;

    let Ok(Some(sender)) = headers.trace() else { return Either::Left(handler.instrument(span)) };
    let (trace, sent_by) = (TraceId::from(sender.trace_id), SpanId::from(sender.parent_id));
    let state = trace_state(headers).parse().unwrap_or_default();
    let span_context = SpanContext::new(trace, sent_by, TraceFlags::new(sender.flags), true, state);
    let remote = opentelemetry::Context::new().with_remote_span_context(span_context);
    // This fails if a filter hides the span from OpenTelemetry. So the sender's span is also made the current context
    // below, where the handler's own spans find it as their parent.
    let _ = span.set_parent(remote.clone());
    Either::Right(handler.instrument(span).with_context(remote))
}

#[cfg(not(feature = "opentelemetry"))]
pub(crate) fn follow<F: Future>(handler: F, span: Span, _headers: &Headers) -> impl Future<Output = F::Output> {
    handler.instrument(span)
}

/// All `tracestate` headers as one list.
pub(crate) fn trace_state(headers: &Headers) -> String {
    let states = headers.iter().filter(|(name, _)| *name == TRACE[1]);
    states.filter_map(|(_, state)| std::str::from_utf8(state).ok()).collect::<Vec<_>>().join(",")
}
