//! Detects and reports stalls: queues and channels that have work and make no progress. Each is logged once, and listed
//! until it moves again. Nothing here ends a wait.
//!
//! A stall of messages is listed for as long as its observer holds a [`StallGuard`]. A stall of requests is a run of
//! failures without a success in between. The two must not share a [`StallKind`], because a success or a new run
//! removes the entry even if it has guards. A new kind is also added to [`StallKind::ALL`], from which the metrics take
//! their labels.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_types::NodeId;
use cluster_types::internal::sync::Mutex;
use tokio::time::Instant;

use crate::message::Channel;

/// How long nothing must have moved: twice the pause of 5 s that membership forgives by default. The public
/// documentation names the value. Some waits that may be circular are also given up after this time, as in
/// `router/dispatch.rs` and `peer/to_self.rs`.
pub(crate) const REPORT_AFTER: Duration = Duration::from_secs(10);

/// With this many entries, no further run of failures is tracked. That bounds the memory which remote callers can use.
const FAILING_MAX: usize = 1_024;

/// Work for one member and channel that has made no progress for ten seconds or more.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// What is stuck.
    pub kind: StallKind,
    /// The member that the work goes to or comes from.
    pub node: NodeId,
    /// The channel. For messages, that of the oldest one, which holds up the others.
    pub channel: Channel,
    /// How long nothing has moved.
    pub duration: Duration,
}

/// What is stuck.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum StallKind {
    /// Messages to the member get no outcome.
    OutgoingMessages,
    /// Requests to the member keep timing out or find no room, and none is answered.
    OutgoingRequests,
    /// A message from the member is not taken: its handler does not return, or the inbox is not read.
    IncomingMessages,
    /// Requests from the member keep timing out or find no room, and no handler returns.
    IncomingRequests,
}

impl StallKind {
    /// Every kind.
    pub const ALL: &[Self] =
        &[Self::OutgoingMessages, Self::OutgoingRequests, Self::IncomingMessages, Self::IncomingRequests];

    /// Its label in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OutgoingMessages => "outgoing_messages",
            Self::OutgoingRequests => "outgoing_requests",
            Self::IncomingMessages => "incoming_messages",
            Self::IncomingRequests => "incoming_requests",
        }
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, advice) = match self.kind {
            StallKind::OutgoingMessages => ("messages to", "check that member's health and the link to it"),
            StallKind::OutgoingRequests => ("requests to", "check that member's health and the link to it"),
            StallKind::IncomingMessages => ("messages from", "find out what their handler or reader waits for"),
            StallKind::IncomingRequests => ("requests from", "find out what their handlers wait for"),
        };
        write!(
            f,
            "{what} {} on {} have been stuck for {} s: {advice}",
            self.node,
            self.channel,
            self.duration.as_secs()
        )
    }
}

/// What can stall.
type Subject = (StallKind, NodeId, Channel);

#[derive(Debug)]
struct Entry {
    /// When the messages last moved, or the run of failures began.
    since: Instant,
    /// The guards that say that it is still stuck.
    guards: usize,
    /// When a request last failed.
    failed_at: Instant,
    /// Whether it has been logged. Only then is it listed.
    is_reported: bool,
}

impl Entry {
    const fn new(since: Instant) -> Self {
        Self { since, guards: 0, failed_at: since, is_reported: false }
    }

    /// Whether it is still stuck. A run of failures is over when no request has failed for `REPORT_AFTER`.
    fn is_current(&self) -> bool {
        self.guards > 0 || self.failed_at.elapsed() <= REPORT_AFTER
    }

    fn stall(&self, (kind, node, channel): &Subject) -> Stall {
        Stall { kind: *kind, node: node.clone(), channel: *channel, duration: self.since.elapsed() }
    }

    /// The stall to log, the first time that it has lasted long enough.
    fn report(&mut self, subject: &Subject) -> Option<Stall> {
        let is_new = !self.is_reported && self.since.elapsed() >= REPORT_AFTER;
        self.is_reported |= is_new;
        is_new.then(|| self.stall(subject))
    }
}

/// The stalls of one node.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    entries: Mutex<BTreeMap<Subject, Entry>>,
    /// Spares each successful request the lock.
    has_entries: AtomicBool,
}

impl Stalls {
    /// Every access to the entries goes through this, which keeps `has_entries` right.
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<Subject, Entry>) -> T) -> T {
        let mut entries = self.entries.lock();
        let result = change(&mut entries);
        self.has_entries.store(!entries.is_empty(), Ordering::Relaxed);
        result
    }

    /// The stalls that have been logged and still last.
    pub(crate) fn list(&self) -> Vec<Stall> {
        self.change(|entries| {
            let listed = entries.iter().filter(|(_, entry)| entry.is_reported && entry.is_current());
            listed.map(|(subject, entry)| entry.stall(subject)).collect()
        })
    }

    /// Lists messages that have not moved since that time, until the result is dropped.
    pub(crate) fn hold(&self, kind: StallKind, node: &NodeId, channel: Channel, since: Instant) -> StallGuard<'_> {
        let subject = (kind, node.clone(), channel);
        log(self.change(|entries| {
            let entry = entries.entry(subject.clone()).or_insert(Entry::new(since));
            entry.guards += 1;
            entry.report(&subject)
        }));
        StallGuard { stalls: self, subject }
    }

    /// Notes a request that timed out or found no room. One that merely takes long, such as a long poll, is no stall.
    /// `began` is when that request began, so the time that it took is no pause in the run.
    pub(crate) fn note_failure(&self, kind: StallKind, node: &NodeId, channel: Channel, began: Instant) {
        let subject = (kind, node.clone(), channel);
        log(self.change(|entries| {
            // The first failure, or one after a pause, begins a new run.
            if entries.get(&subject).is_none_or(|entry| began > entry.failed_at + REPORT_AFTER) {
                entries.remove(&subject);
                entries.retain(|_, entry| entry.is_current());
                if entries.len() < FAILING_MAX {
                    entries.insert(subject, Entry::new(Instant::now()));
                }
                return None;
            }
            let entry = entries.get_mut(&subject)?;
            entry.failed_at = Instant::now();
            entry.report(&subject)
        }));
    }

    /// Notes a request that a handler has answered.
    pub(crate) fn note_progress(&self, kind: StallKind, node: &NodeId, channel: Channel) {
        if self.has_entries.load(Ordering::Relaxed) {
            self.change(|entries| entries.remove(&(kind, node.clone(), channel)));
        }
    }
}

fn log(stall: Option<Stall>) {
    if let Some(stall) = stall {
        tracing::warn!(peer = %stall.node, channel = stall.channel.0, "{stall}");
    }
}

/// Keeps a stall listed.
#[derive(Debug)]
pub(crate) struct StallGuard<'a> {
    stalls: &'a Stalls,
    subject: Subject,
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        self.stalls.change(|entries| match entries.get_mut(&self.subject) {
            Some(entry) if entry.guards > 1 => entry.guards -= 1,
            _ => drop(entries.remove(&self.subject)),
        });
    }
}
