//! Public constructors for applications' unit tests: of what a handler is given and what a caller gets back, so that
//! such a test needs no link.
//!
//! Despite its name, this file is part of every build and of the public API. The types are `non_exhaustive` or have
//! private fields, so applications cannot build them otherwise. A new field gets a neutral value here.

use std::time::Duration;

use bytes::Bytes;
use cluster_types::{Life, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Context, Origin};
use crate::message::{Channel, Headers, Outcome, Priority, Receipt, Received};
use crate::sync::deadline::after;

impl Context {
    /// A context for a test that calls a handler directly, as if `from` had called and waited for `timeout`.
    ///
    /// It has no link and no owner, never winds down, and its [`cancellation`](Self::cancellation) is left to the test.
    /// To run handlers through their router, use [`Own`](crate::Own).
    #[must_use]
    pub fn for_test(from: &NodeId, channel: Channel, headers: Headers, timeout: Option<Duration>) -> Self {
        let deadline = timeout.map(|timeout| after(Instant::now(), timeout));
        Self::new((from, Origin::Own(CancellationToken::new())), channel, headers, deadline, &None)
    }
}

impl Received {
    /// A message from this life of a peer, without headers and of the default priority, for a test of a handler.
    pub fn new(life: Life, channel: Channel, body: impl Into<Bytes>) -> Self {
        Self {
            channel,
            headers: Headers::new(),
            body: body.into(),
            priority: Priority::default(),
            life,
            checksum: None,
        }
    }
}

impl Receipt {
    /// A receipt without a reason, for a mock to return.
    #[must_use]
    pub const fn new(outcome: Outcome) -> Self {
        Self { outcome, reason: None }
    }
}
