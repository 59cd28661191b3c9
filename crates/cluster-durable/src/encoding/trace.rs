//! Trace context propagation from a handler's run to the runs of the messages that it sends.
//!
//! The context is stored at the end of a message's id, so its length cannot change. Without the feature
//! `opentelemetry`, the same methods exist and do nothing.

/// W3C's trace id (16), parent id (8) and flags (1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trace(pub(crate) [u8; 25]);

#[cfg(feature = "opentelemetry")]
impl Trace {
    /// The context of the innermost span that OpenTelemetry knows.
    pub(crate) fn current() -> Option<Self> {
        use opentelemetry::trace::TraceContextExt as _;
        use tracing_opentelemetry::OpenTelemetrySpanExt as _;

        let entered = tracing::Span::current().context();
        let context = if entered.has_active_span() { entered } else { opentelemetry::Context::current() };
        let span = context.span().span_context().clone();
        let bytes = [&span.trace_id().to_bytes()[..], &span.span_id().to_bytes(), &[span.trace_flags().to_u8()]];
        bytes.concat().try_into().ok().filter(|_| span.is_valid()).map(Self)
    }

    /// Runs the handler of a message in a span of this trace.
    pub(crate) fn resume<F: Future>(self, group: &str, attempt: u32, handler: F) -> impl Future<Output = F::Output> {
        use opentelemetry::trace::{FutureExt as _, SpanContext, TraceContextExt as _, TraceFlags, TraceState};
        use tracing::Instrument as _;
        use tracing_opentelemetry::OpenTelemetrySpanExt as _;

        let trace = u128::from_be_bytes(*self.0.first_chunk().expect("it has 25 bytes"));
        let parent = u64::from_be_bytes(*self.0[16..].first_chunk().expect("9 are left"));
        let sender = SpanContext::new(trace.into(), parent.into(), TraceFlags::new(self.0[24]), true, TraceState::NONE);
        let sender = opentelemetry::Context::new().with_remote_span_context(sender);
        let span = tracing::info_span!(parent: None, "message", group, attempt);
        // Setting the parent fails if a filter hides the span. The handler's spans then become children of the
        // sender's.
        let _ = span.set_parent(sender.clone());
        handler.instrument(span).with_context(sender)
    }
}

#[cfg(not(feature = "opentelemetry"))]
impl Trace {
    pub(crate) const fn current() -> Option<Self> {
        None
    }

    #[expect(clippy::unused_self, reason = "the feature needs it")]
    pub(crate) const fn resume<F: Future>(self, _group: &str, _attempt: u32, handler: F) -> F {
        handler
    }
}
