//! Writes the `tracing` events of a world to its trace, each with its owner, its spans and the virtual time.
//!
//! Only the run that saves a failure does so. The other runs leave the events to the test's own subscriber.

mod spans;

use std::fmt::{self, Write as _};
use std::thread::{self, ThreadId};

use cluster_types::internal::sync::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, Interest, NoSubscriber};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};
use tracing_core::span::Current;

use crate::host::owner::Owner;
use crate::trace::Trace;
use crate::world::stack::StackWorld;
use spans::Spans;

/// The crates whose lines below `WARN` would bury those of the user. A prefix would also match a user's `cluster_store`.
const LIBRARIES: &[&str] = &[
    "cluster_durable",
    "cluster_gossip",
    "cluster_grpc",
    "cluster_identity",
    "cluster_manager",
    "cluster_pool",
    "cluster_raft",
    "cluster_replicas",
    "cluster_shards",
    "cluster_transport",
    "h2",
    "openraft",
    "quinn",
    "quinn_proto",
    "tower",
];

/// The target of a node's events, which the trace has already.
const NODE_EVENTS: &str = "cluster::events";

/// Captures the events of this thread until it is dropped.
pub(super) struct Capture {
    _default: DefaultGuard,
    /// With only one dispatcher, `tracing` disables a call site for good if another thread reaches it first.
    _second: Dispatch,
}

impl Capture {
    pub(super) fn begin(world: &StackWorld) -> Self {
        let _second = Dispatch::new(NoSubscriber::new());
        let logs = Logs {
            trace: world.trace().clone(),
            runtime: world.within(Handle::current),
            origin: world.origin(),
            thread: thread::current().id(),
            spans: Mutex::default(),
        };
        Self { _default: tracing::subscriber::set_default(logs), _second }
    }
}

struct Logs {
    trace: Trace,
    /// Tells virtual time also when an event comes from outside the runtime.
    runtime: Handle,
    origin: Instant,
    /// The world's thread. What other threads enter says nothing about its events.
    thread: ThreadId,
    /// Never locked while a value is formatted, which may log.
    spans: Mutex<Spans>,
}

/// Each field as a space, its name and its value.
#[derive(Default)]
struct Fields(String);

impl Fields {
    fn of(record: impl FnOnce(&mut dyn Visit)) -> String {
        let mut fields = Self::default();
        record(&mut fields);
        fields.0
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // A value that cannot be formatted leaves the rest of the line useful.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

impl Subscriber for Logs {
    fn register_callsite(&self, _metadata: &'static Metadata<'static>) -> Interest {
        // The answer is cached for all threads, and most of them have another subscriber.
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        let is_library = target.split("::").next().is_some_and(|name| LIBRARIES.contains(&name));
        let finest = if is_library { Level::WARN } else { Level::DEBUG };
        !target.starts_with(NODE_EVENTS) && *metadata.level() <= finest
    }

    fn event(&self, event: &Event<'_>) {
        let (metadata, fields) = (event.metadata(), Fields::of(|visitor| event.record(visitor)));
        let spans = {
            let spans = self.spans.lock();
            spans.describe(spans.parent(event.is_contextual(), event.parent()))
        };
        let line = format!("{} {} {spans}{}:{fields}", Owner::current(), metadata.level(), metadata.target());
        let _entered = self.runtime.enter();
        self.trace.note_log(self.origin.elapsed(), &line);
    }

    fn new_span(&self, span: &span::Attributes<'_>) -> span::Id {
        let fields = Fields::of(|visitor| span.record(visitor));
        let mut spans = self.spans.lock();
        let parent = spans.parent(span.is_contextual(), span.parent());
        span::Id::from_u64(spans.open(span.metadata(), fields, parent))
    }

    fn record(&self, span: &span::Id, values: &span::Record<'_>) {
        let fields = Fields::of(|visitor| values.record(visitor));
        self.spans.lock().add_fields(span.into_u64(), &fields);
    }

    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn enter(&self, span: &span::Id) {
        if thread::current().id() == self.thread {
            self.spans.lock().enter(span.into_u64());
        }
    }

    fn exit(&self, span: &span::Id) {
        if thread::current().id() == self.thread {
            self.spans.lock().exit(span.into_u64());
        }
    }

    fn current_span(&self) -> Current {
        let current = self.spans.lock().current();
        current.map_or_else(Current::none, |(id, metadata)| Current::new(span::Id::from_u64(id), metadata))
    }

    fn clone_span(&self, span: &span::Id) -> span::Id {
        self.spans.lock().hold(span.into_u64());
        span.clone()
    }

    fn try_close(&self, span: span::Id) -> bool {
        self.spans.lock().release(span.into_u64())
    }
}
