//! The options of a stream or a streaming call. The type only holds them: `peer/requests/streams.rs` sends them, and
//! `peer/to_self.rs` applies them for the node itself.

use std::time::Duration;

use tokio::time::Instant;

use super::headers::Headers;
use crate::sync::deadline::after;

/// How a stream or a streaming call is opened. Where these options are expected, a `Duration` stands for
/// [`StreamOptions::new`] with that timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamOptions {
    /// How long the caller waits for a link, and for room on it. It does not limit the stream once that is open.
    pub timeout: Duration,
    /// The headers, which the handler finds in its context.
    pub headers: Headers,
    /// When the handler is dropped, if it has not returned by then.
    pub deadline: Option<Instant>,
    /// Whether it has a connection of its own.
    pub is_bulk: bool,
}

impl StreamOptions {
    /// On the shared link, without headers or a deadline.
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, headers: Headers::new(), deadline: None, is_bulk: false }
    }

    /// Replaces the headers.
    #[must_use]
    pub fn with_headers(self, headers: Headers) -> Self {
        Self { headers, ..self }
    }

    /// Sets a deadline, unless there is an earlier one.
    #[must_use]
    pub fn with_deadline(self, deadline: impl Into<Option<Instant>>) -> Self {
        Self { deadline: self.deadline.into_iter().chain(deadline.into()).min(), ..self }
    }

    /// Asks for a connection of its own, as [`Peer::open_bulk`](crate::Peer::open_bulk) does. Only members have such
    /// connections, so a client ignores this.
    #[must_use]
    pub fn bulk(self) -> Self {
        Self { is_bulk: true, ..self }
    }
}

impl From<Duration> for StreamOptions {
    fn from(timeout: Duration) -> Self {
        Self::new(timeout)
    }
}

/// What sibling crates need of [`StreamOptions`].
pub trait StreamOptionsInternals {
    /// Sets the deadline of a call that begins now, and may take this long.
    #[must_use]
    fn lasting(self, lasts: Option<Duration>) -> Self;
}

impl StreamOptionsInternals for StreamOptions {
    fn lasting(self, lasts: Option<Duration>) -> Self {
        self.with_deadline(lasts.map(|span| after(Instant::now(), span)))
    }
}
