//! Captures the warnings that nodes log.

use std::fmt::{Debug, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::node::until;

/// The warnings of this thread's nodes, one per line, captured until this is dropped.
#[derive(Debug)]
pub(crate) struct Warnings {
    lines: Arc<Mutex<Vec<String>>>,
    _listening: DefaultGuard,
    /// With only one dispatcher, tracing disables a callsite for good if another test's thread reaches it first.
    _second: Dispatch,
}

impl Warnings {
    /// Captures the warnings of everything that runs on this thread from now on.
    pub(crate) fn listen() -> Self {
        let lines = Lines::default();
        let _second = Dispatch::new(Lines::default());
        Self { lines: Arc::clone(&lines.0), _listening: tracing::subscriber::set_default(lines), _second }
    }

    /// How many contain these words.
    pub(crate) fn count(&self, words: &str) -> usize {
        self.lines.lock().unwrap().iter().filter(|line| line.contains(words)).count()
    }

    /// Why a peer from this address was refused, as reported by the side that was dialled.
    pub(crate) async fn why_rejected(&self, from: SocketAddr) -> String {
        let (who, mut said) = (format!("from={from} "), None);
        let mut find = || {
            let lines = self.lines.lock().unwrap();
            said = lines
                .iter()
                .find(|line| line.contains("an incoming connection failed") && line.contains(&who))
                .cloned();
            said.is_some()
        };
        until("the dialled node logs the reason", &mut find).await;
        said.unwrap()
    }
}

#[derive(Debug, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        self.0.lock().unwrap().push(line.0);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, "{}={value:?} ", field.name()).unwrap();
    }
}
