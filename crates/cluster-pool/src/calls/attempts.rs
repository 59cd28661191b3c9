//! The attempts of a client's streaming call: which host gets the next one, and what each shows about its host.
//!
//! The rules are those of a request, in the client's `Attempts`. But a call may be quiet for hours, so it never counts as
//! one that its host owes an answer. It adds to the host's load by holding its connection.

use std::pin::pin;

use tokio::time::Instant;

use super::error::CallError;
use crate::client::{Attempts, CallOutcome, ConnectionManager, LateOutcome, ManagedConnection, Retry, RetryError};
use crate::link::LinkStream;
use crate::message::{Channel, StreamOptions};
use crate::sync::any_executor::anywhere;

/// The host of an attempt.
pub(super) struct Host {
    connection: ManagedConnection,
    outcome: LateOutcome,
    channel: Channel,
    began: Instant,
    has_replied: bool,
    /// Keeps the client open.
    _client: ConnectionManager,
}

impl Host {
    fn new(client: &ConnectionManager, connection: ManagedConnection, channel: Channel) -> Self {
        let tracked = connection.track();
        let outcome = client.late_outcome(&tracked);
        tracked.finish(CallOutcome::Inconclusive);
        Self { connection, outcome, channel, began: Instant::now(), has_replied: false, _client: client.clone() }
    }

    /// An item has come, or a successful end.
    pub(super) fn note_reply(&mut self) {
        if !std::mem::replace(&mut self.has_replied, true) {
            self.outcome.judge_host(CallOutcome::Succeeded);
        }
    }

    pub(super) fn note_error(&self, error: &CallError) {
        self.outcome.judge_host(match error {
            _ if error.is_unsupported() || error.is_mismatch() => {
                self.connection.note_unserved(Some(self.channel));
                CallOutcome::Inconclusive
            }
            CallError::Peer(error) => CallOutcome::of_error(error),
            CallError::CutShort(_) if self.connection.is_dead() => CallOutcome::LinkLost,
            // A host that shuts down is not at fault, and the end of its link will steer the calls away.
            _ if self.connection.is_winding_down() => CallOutcome::Inconclusive,
            CallError::Late if !self.has_replied => CallOutcome::TimedOut(self.began.elapsed()),
            CallError::Refused(_) | CallError::Overloaded(_) | CallError::Failed(_) => CallOutcome::Failed,
            _ => CallOutcome::Inconclusive,
        });
    }

    /// Counts the whole call as failed.
    pub(super) fn count_failure(&self) {
        self.outcome.count_failure();
    }
}

/// Opens the stream of each attempt.
pub(super) struct Dialler {
    client: ConnectionManager,
    attempts: Attempts<'static>,
    channel: Channel,
    options: StreamOptions,
}

/// An attempt whose stream is open.
pub(super) struct Attempt {
    pub(super) stream: LinkStream,
    pub(super) host: Host,
    pub(super) dialler: Box<Dialler>,
}

impl Dialler {
    pub(super) fn new(client: &ConnectionManager, channel: Channel, retry: Retry, options: StreamOptions) -> Box<Self> {
        let attempts = client.attempts_of_call(channel, retry, options.deadline);
        Box::new(Self { client: client.clone(), attempts, channel, options })
    }

    /// The first attempt, or the one after that which has `failed`. An error is counted in the client's metrics.
    pub(super) async fn open(
        mut self: Box<Self>,
        failed: Option<(Host, CallError)>,
    ) -> Result<Attempt, RetryError<CallError>> {
        let opened = anywhere(pin!(self.open_stream(failed))).await;
        let (stream, host) = opened.inspect_err(|_| self.attempts.count_failure())?;
        Ok(Attempt { stream, host, dialler: self })
    }

    async fn open_stream(
        &mut self,
        mut failed: Option<(Host, CallError)>,
    ) -> Result<(LinkStream, Host), RetryError<CallError>> {
        loop {
            let connection = self.attempts.connect_after(failed.map(|(host, error)| (host.connection, error))).await?;
            let host = Host::new(&self.client, connection, self.channel);
            let StreamOptions { headers, deadline, timeout, .. } = self.options.clone();
            let error = match host.connection.open_stream(self.channel, headers, deadline, timeout).await {
                Ok(stream) => return Ok((stream, host)),
                Err(error) => CallError::Peer(error),
            };
            host.note_error(&error);
            failed = Some((host, error));
        }
    }
}
