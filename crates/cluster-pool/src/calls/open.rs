//! `open_call` for each kind of caller. Each opens a stream to the call's channel, and gives it to `caller`.
//!
//! The `_untyped` methods are what the traits forward to.

use std::time::Duration;

use tokio::time::Instant;

use super::attempts::Dialler;
use super::caller::UntypedCall;
use super::error::CallError;
use super::{CallHalves, StreamingCall};
use crate::client::{ConnectionManager, ManagedConnection, Retry, RetryError};
use crate::handler::context::inherit_optional_deadline;
use crate::link::LinkStream;
use crate::message::stream_options::StreamOptionsInternals;
use crate::message::{Channel, StreamOptions};
use crate::peer::Peer;
use crate::peer::to_self::Own;

/// Starts a call, as its caller, on a stream that was opened to the handler of the call's channel with `ends` as its
/// deadline.
#[must_use]
pub fn begin<C: StreamingCall>(stream: LinkStream, ends: Option<Instant>) -> CallHalves<C> {
    UntypedCall::new(stream, ends).typed::<C>()
}

impl Peer {
    /// Starts a call that may take as long as `lasts`, or without limit. Inside a handler, the call also ends at that
    /// handler's deadline. `options` is the longest wait for a link, or [`StreamOptions`] with headers and more.
    ///
    /// # Errors
    /// There was no link, or the link ended. The two halves report how the call has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions>,
    ) -> Result<CallHalves<C>, CallError> {
        let options = options.into().lasting(lasts);
        Ok(self.open_untyped(C::CHANNEL, options).await?.typed::<C>())
    }

    pub(crate) async fn open_untyped(
        &self,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, CallError> {
        let deadline = inherit_optional_deadline(options.deadline);
        Ok(UntypedCall::new(self.open_stream(channel, options).await?, deadline))
    }
}

impl Own {
    /// Like [`Peer::open_call`], with both ends in this process.
    ///
    /// # Errors
    /// As for [`open_stream`](Self::open_stream).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions>,
    ) -> Result<CallHalves<C>, CallError> {
        let options = options.into().lasting(lasts);
        Ok(self.open_untyped(C::CHANNEL, options).await?.typed::<C>())
    }

    pub(crate) async fn open_untyped(
        &self,
        channel: Channel,
        options: StreamOptions,
    ) -> Result<UntypedCall, CallError> {
        let deadline = inherit_optional_deadline(options.deadline);
        Ok(UntypedCall::new(self.open_stream(channel, options.headers, deadline, options.timeout).await?, deadline))
    }
}

impl ManagedConnection {
    /// Like [`Peer::open_call`], on this connection and without retries.
    ///
    /// # Errors
    /// As for [`Peer::open_call`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        lasts: Option<Duration>,
        options: impl Into<StreamOptions>,
    ) -> Result<CallHalves<C>, CallError> {
        let StreamOptions { headers, deadline, timeout, .. } = options.into().lasting(lasts);
        let deadline = inherit_optional_deadline(deadline);
        Ok(begin::<C>(self.open_stream(C::CHANNEL, headers, deadline, timeout).await?, deadline))
    }
}

impl ConnectionManager {
    /// Like [`Peer::open_call`], with any of the nodes. The call counts towards the load of its host until it ends.
    ///
    /// If it fails, it is repeated elsewhere by the rules of [`ask`](Self::ask), and the items that were sent are sent
    /// again. That holds until its first reply, and while those items fit into
    /// [`RETRY_BUFFER_LEN`](super::RETRY_BUFFER_LEN). A retry happens within `send` or `next`, whose error has the
    /// [fate](CallError::fate) of all attempts.
    ///
    /// `lasts` covers all attempts. The client's own [deadline](crate::ConnectionConfig::deadline) limits only when the
    /// last of them may begin. The timeout in `options` limits each attempt's wait for a connection, and then for room on
    /// it. If no host is reached in that time, the call fails.
    ///
    /// # Errors
    /// No stream could be opened. The two halves report how the call has ended.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_call<C: StreamingCall>(
        &self,
        lasts: Option<Duration>,
        retry: Retry,
        options: impl Into<StreamOptions>,
    ) -> Result<CallHalves<C>, RetryError<CallError>> {
        let options = options.into().lasting(lasts);
        Ok(self.open_untyped(C::CHANNEL, retry, options).await?.typed::<C>())
    }

    pub(crate) async fn open_untyped(
        &self,
        channel: Channel,
        retry: Retry,
        options: StreamOptions,
    ) -> Result<UntypedCall, RetryError<CallError>> {
        let deadline = inherit_optional_deadline(options.deadline);
        let attempt = Dialler::new(self, channel, retry, options.with_deadline(deadline)).open(None).await?;
        Ok(UntypedCall::of_client(attempt, deadline))
    }
}
