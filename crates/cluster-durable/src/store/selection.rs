//! The query by which an operator's commands and a shard's new owner read messages, whether they are due or not.
//!
//! Pages follow each other by keyset pagination on the time and the id. `sql.rs` runs the query on real databases.
//!
//! A new condition goes into `apply` here, which serves the simulated store, into `select` in `sql.rs`, and into
//! `conformance/services.rs`. Times are in milliseconds since 1970.

use std::collections::BTreeMap;

use super::{Bytes, Head, Message, body_bytes};

/// The messages of a group that meet all these conditions. The default selects all, and returns none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Selection {
    /// The messages are for this key.
    pub key: Option<String>,
    /// The messages have this id.
    pub id: Option<Bytes>,
    /// The messages are in one of these shards, unless this is empty.
    pub shards: Vec<u32>,
    /// The messages are due by this time.
    pub due_by: Option<u64>,
    /// The messages have failed.
    pub only_failing: bool,
    /// Messages up to this time and id are counted, but not returned.
    pub after: Option<(u64, Bytes)>,
    /// The most messages to return.
    pub limit: u32,
    /// If this is set, the list ends with the message at which its bodies reach this many bytes, which is at least 1.
    pub bytes_max: Option<usize>,
    /// Whether to count the messages.
    pub wants_count: bool,
    /// Whether an owner asks, who needs the heads of `shards` as a proof. It may get the messages without their bodies.
    pub(crate) wants_heads: bool,
}

/// What a [`Selection`] has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Selected {
    /// The first messages, in the order of their times and then of their ids.
    pub messages: Vec<Message>,
    /// How many there are in all, if that was wanted.
    pub count: Option<u64>,
    /// The heads by shard, if they were wanted. They are read on the same server as the messages, and before them.
    pub(crate) heads: Option<BTreeMap<u32, Head>>,
}

impl Selection {
    /// Whether these messages have reached a limit, so that more may follow.
    pub(crate) fn is_full(&self, messages: &[Message]) -> bool {
        messages.len() >= self.limit as usize || self.bytes_max.is_some_and(|max| body_bytes(messages) >= max)
    }

    #[cfg(feature = "sim")]
    pub(super) fn apply<'a>(&self, all: impl Iterator<Item = &'a Message>) -> Selected {
        let is_selected = |Message { position, key, failures, .. }: &&Message| {
            self.key.as_ref().is_none_or(|wanted| wanted == key)
                && self.id.as_ref().is_none_or(|wanted| *wanted == position.id)
                && (self.shards.is_empty() || self.shards.contains(&position.shard))
                && self.due_by.is_none_or(|time| position.due <= time)
                && (!self.only_failing || *failures > 0)
        };
        let cursor = |message: &Message| Some((message.position.due, message.position.id.clone()));
        let mut selected = Vec::from_iter(all.filter(is_selected));
        selected.sort_by_key(|message| cursor(message));
        let mut messages = Vec::new();
        for &message in selected.iter().filter(|message| cursor(message) > self.after) {
            if self.is_full(&messages) {
                break;
            }
            messages.push(message.clone());
        }
        Selected { messages, count: self.wants_count.then_some(selected.len() as u64), heads: None }
    }
}
