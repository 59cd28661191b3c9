//! The open spans of a run.
//!
//! The registry of `tracing-subscriber` does not fit here. It releases a span through whichever subscriber is the
//! thread's default then, and a world's tasks outlive the capture of its logs.

use std::collections::BTreeMap;

use tracing::{Metadata, span};

#[derive(Default)]
pub(super) struct Spans {
    open: BTreeMap<u64, Span>,
    last_id: u64,
    /// The innermost comes last.
    entered: Vec<u64>,
}

struct Span {
    metadata: &'static Metadata<'static>,
    fields: String,
    parent: Option<u64>,
    /// Its handles and its open children.
    holders: usize,
}

impl Spans {
    /// The parent of a new span or event: the current span, or the one that it names.
    pub(super) fn parent(&self, is_contextual: bool, named: Option<&span::Id>) -> Option<u64> {
        let parent = if is_contextual { self.entered.last().copied() } else { named.map(span::Id::into_u64) };
        parent.filter(|id| self.open.contains_key(id))
    }

    /// Returns the id of the new span, which is never 0.
    pub(super) fn open(&mut self, metadata: &'static Metadata<'static>, fields: String, parent: Option<u64>) -> u64 {
        if let Some(parent) = parent {
            self.hold(parent);
        }
        self.last_id += 1;
        self.open.insert(self.last_id, Span { metadata, fields, parent, holders: 1 });
        self.last_id
    }

    pub(super) fn add_fields(&mut self, id: u64, fields: &str) {
        self.open.entry(id).and_modify(|span| span.fields.push_str(fields));
    }

    pub(super) fn enter(&mut self, id: u64) {
        self.entered.push(id);
    }

    /// Guards can be dropped in any order.
    pub(super) fn exit(&mut self, id: u64) {
        if let Some(place) = self.entered.iter().rposition(|entered| *entered == id) {
            self.entered.remove(place);
        }
    }

    pub(super) fn current(&self) -> Option<(u64, &'static Metadata<'static>)> {
        let id = *self.entered.last()?;
        Some((id, self.open.get(&id)?.metadata))
    }

    pub(super) fn hold(&mut self, id: u64) {
        self.open.entry(id).and_modify(|span| span.holders += 1);
    }

    /// Returns whether that has closed the span.
    pub(super) fn release(&mut self, id: u64) -> bool {
        let mut next = Some(id);
        while let Some(id) = next.take()
            && let Some(span) = self.open.get_mut(&id)
        {
            span.holders -= 1;
            if span.holders == 0 {
                next = self.open.remove(&id).and_then(|span| span.parent);
            }
        }
        !self.open.contains_key(&id)
    }

    /// A span and those around it, as in `query{id=7}:scan: `. Without a span it is empty.
    pub(super) fn describe(&self, innermost: Option<u64>) -> String {
        let find = |id: Option<u64>| self.open.get(&id?);
        let mut text = String::new();
        for span in std::iter::successors(find(innermost), |span| find(span.parent)) {
            let (name, rest) = (span.metadata.name(), if text.is_empty() { " " } else { &text });
            text = match span.fields.trim_start() {
                "" => format!("{name}:{rest}"),
                fields => format!("{name}{{{fields}}}:{rest}"),
            };
        }
        text
    }
}
