//! Answers the question "why is nothing arriving?" with a peer's report on itself.
//!
//! [`Peer::explain`] takes a snapshot of the connection, the queue and the counters. It changes nothing.
//!
//! `failures` is the count of the back-off. A dial that yields no link raises it, and so does a link that is lost
//! within a second and before any answer. `last_error` is also set when the driver's link is drained or reconnected,
//! and stays when the back-off is reset without an answer. So it can be `Some` while `failures` is 0.
//!
//! The last line of the text counts the outcomes of messages, including requests with an order key. `refused` means by
//! the receiver. The line leaves out the one other outcome, `closed`, and the `rejected` messages, which were never
//! queued.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::breaker::BreakerState;
use cluster_identity::internal::words::counted;
use cluster_transport::PathStats;
use cluster_types::{Life, NodeId};

use super::lifecycle::PeerState;
use super::metrics::PeerMetrics;
use super::{Peer, PeerState as State};
use crate::link::Link;

/// The state of a peer, and the reasons for it. Its `Display` is a few lines of readable text.
///
/// ```no_run
/// use cluster_pool::peer::{PeerMetrics, PeerReport};
/// use cluster_pool::Peer;
///
/// fn report_losses(peer: &Peer) {
///     let report: PeerReport = peer.explain();
///     let PeerMetrics { expired, dropped, .. } = report.metrics;
///     if expired + dropped > 0 {
///         println!("{expired} messages have expired, and {dropped} made room for others\n{report}");
///     }
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerReport {
    /// The peer's node.
    pub node: NodeId,
    /// The address that is dialled.
    pub addr: SocketAddr,
    /// The peer's current state.
    pub state: State,
    /// The life of the process on the other side, if there is a link.
    pub life: Option<Life>,
    /// The link's round-trip time.
    pub rtt: Option<Duration>,
    /// Statistics of the link's path.
    pub path: Option<PathStats>,
    /// Why the last attempt or link failed. Cleared when a link proves itself: a request gets a reply on it, or the
    /// receiver reports the outcome of a message.
    pub last_error: Option<String>,
    /// Consecutive failed attempts.
    pub failures: u32,
    /// Time until the next attempt.
    pub retry_in: Option<Duration>,
    /// The breaker's state.
    pub breaker: BreakerState,
    /// How long the oldest queued message has waited.
    pub oldest: Option<Duration>,
    /// The peer's counters.
    pub metrics: PeerMetrics,
}

impl Peer {
    /// Reports the peer's state and the reasons for it.
    #[must_use]
    pub fn explain(&self) -> PeerReport {
        // `metrics`, `state` and `life` each take the peer's lock, which is not reentrant, so they must come before
        // `inner`. The parts of a report may therefore be from slightly different moments.
        let (shared, metrics, state) = (self.shared(), self.metrics(), self.state());
        let link = self.link_now();
        // `now` counts from the peer's creation, like the times of the lifecycle and the queue. `since` stops at zero.
        let (now, life) = (shared.now(), self.life());
        let inner = shared.state.lock();
        PeerReport {
            node: shared.node.clone(),
            addr: inner.addr,
            state,
            life,
            rtt: link.as_ref().map(Link::rtt),
            path: link.as_ref().and_then(Link::path),
            last_error: inner.lifecycle.last_error().map(str::to_owned),
            failures: inner.lifecycle.failures(),
            retry_in: inner.lifecycle.retry_at().map(|at| at.since(now)),
            breaker: inner.lifecycle.breaker(),
            oldest: inner.queue.oldest(now),
            metrics,
        }
    }
}

impl fmt::Display for PeerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, addr, metrics, .. } = self;
        write!(f, "{node} at {addr} is {}", self.state.as_str())?;
        if let Some(rtt) = self.rtt {
            write!(f, ", round trip {:.1} ms", rtt.as_secs_f64() * 1e3)?;
        }
        writeln!(f)?;
        if let Some(PathStats { window, mtu, sent, lost, has_carrier, carried, .. }) = self.path {
            let lost = lost as f64 * 100.0 / sent.max(1) as f64;
            writeln!(
                f,
                "  its path loses {lost:.1} % of {sent} packets, carries {mtu} B per packet and {window} B in flight"
            )?;
            if has_carrier {
                writeln!(f, "  large traffic goes over a TCP carrier: {carried} B sent so far")?;
            }
        }
        if let Some(error) = &self.last_error {
            writeln!(f, "  failed {} in a row, last because: {error}", counted(self.failures, "time"))?;
        }
        if let Some(retry_in) = self.retry_in {
            let why = if self.state == PeerState::BreakerOpen { "the breaker is open: " } else { "" };
            writeln!(f, "  {why}next attempt in {:.1} s", retry_in.as_secs_f64())?;
        }
        let (len, bytes) = (metrics.queue_len, metrics.queue_bytes);
        write!(f, "  {len} messages queued ({bytes} B), {} in flight", metrics.in_flight)?;
        if let Some(oldest) = self.oldest {
            write!(f, "; the oldest has waited for {:.1} s", oldest.as_secs_f64())?;
        }
        let PeerMetrics { delivered, maybe_delivered, expired, dropped, refused, .. } = metrics;
        write!(
            f,
            "\n  so far: {delivered} delivered, {maybe_delivered} maybe, {expired} expired, {dropped} dropped, {refused} refused"
        )
    }
}
