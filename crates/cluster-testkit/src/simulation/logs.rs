//! Writes the `tracing` events of a world to its trace, each with its owner and the virtual time.
//!
//! Only the run that saves a failure does so. The other runs leave the events to the test's own subscriber.

use std::fmt::{self, Write as _};

use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::field::Field;
use tracing::subscriber::{DefaultGuard, Interest, NoSubscriber};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, span};

use crate::Trace;
use crate::host::owner::Owner;
use crate::world::stack::StackWorld;

/// The crates whose lines below `WARN` would bury those of the user. A prefix would also match a user's `cluster_store`.
const LIBRARIES: &[&str] = &[
    "cluster_durable",
    "cluster_gossip",
    "cluster_grpc",
    "cluster_identity",
    "cluster_manager",
    "cluster_pool",
    "cluster_raft",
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
        let logs =
            Logs { trace: world.trace().clone(), runtime: world.within(Handle::current), origin: world.origin() };
        Self { _default: tracing::subscriber::set_default(logs), _second }
    }
}

struct Logs {
    trace: Trace,
    /// Tells virtual time also when an event comes from outside the runtime.
    runtime: Handle,
    origin: Instant,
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
        !metadata.is_span() && !target.starts_with(NODE_EVENTS) && *metadata.level() <= finest
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = format!("{} {} {}:", Owner::current(), event.metadata().level(), event.metadata().target());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // A value that cannot be formatted leaves the rest of the line useful.
            let _ = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let _entered = self.runtime.enter();
        self.trace.note_log(self.origin.elapsed(), &line);
    }

    // No span is enabled, so there is nothing to record of one.
    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}

    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn enter(&self, _span: &span::Id) {}

    fn exit(&self, _span: &span::Id) {}
}
