//! The attempts of a client's streaming call: which host gets the next one, and what each shows about its host.
//!
//! The rules are those of a request, in the client's `Attempts`. But a call may be quiet for hours, so it never counts as
//! one that its host owes an answer. It adds to the host's load by holding its connection.

use std::pin::pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::error::CallError;
use crate::client::connection::late_outcome::late_outcome;
use crate::client::{Attempts, CallOutcome, ConnectionManager, LateOutcome, ManagedConnection, Retry, RetryError};
use crate::link::LinkStream;
use crate::message::{Channel, StreamOptions};
use crate::peer::Fate;
use crate::sync::any_executor::anywhere;

/// The host of an attempt.
pub(super) struct Host {
    connection: ManagedConnection,
    outcome: LateOutcome,
    channel: Channel,
    began: Instant,
    has_replied: bool,
    departure: BoxFuture<'static, ()>,
    /// Keeps the client open.
    _client: ConnectionManager,
}

impl Host {
    fn new(Dialler { client, attempts, channel, .. }: &Dialler, connection: ManagedConnection) -> Self {
        let departs = attempts.until_host_departs(&connection);
        let departure = Box::pin(async move { anywhere(pin!(departs)).await });
        let tracked = connection.track();
        let outcome = late_outcome(client, &tracked);
        tracked.finish(CallOutcome::Inconclusive);
        let (channel, began) = (*channel, Instant::now());
        Self { connection, outcome, channel, began, has_replied: false, departure, _client: client.clone() }
    }

    /// Ready with the attempt's error when it is to be given up for another, which is then paid for.
    pub(super) fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<CallError> {
        ready!(self.departure.as_mut().poll(cx));
        Poll::Ready(CallError::CutShort(format!("{} has exited, or left the followed members", self.connection.node())))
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

    /// Whether an attempt before the present one may have had an effect.
    pub(super) const fn earlier(&self) -> Fate {
        self.attempts.earlier()
    }

    /// The present attempt is given up because of [`Host::poll_departure`].
    pub(super) fn note_departure(&mut self) {
        self.attempts.note_departure();
    }

    /// The next attempt, perhaps after one that has `failed`. An error is counted in the client's metrics.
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
            let StreamOptions { headers, deadline, timeout, .. } = self.options.clone();
            let last = failed.map(|(host, error)| (host.connection, error));
            let connection = self.attempts.connect_after(last, timeout).await?;
            let host = Host::new(self, connection);
            let error = match host.connection.open_stream(self.channel, headers, deadline, timeout).await {
                Ok(stream) => return Ok((stream, host)),
                Err(error) => CallError::Peer(error),
            };
            host.note_error(&error);
            failed = Some((host, error));
        }
    }
}
