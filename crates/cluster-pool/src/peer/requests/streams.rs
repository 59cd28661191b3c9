//! Opens a stream to the handler of a channel: on a shared link, or as a large transfer on a link of its own.
//!
//! Each stream begins with a frame that names the channel, the headers and the deadline. What follows belongs to the
//! application.
//!
//! A peer and a client's connection each make a [`StreamRequest`], and open it on a link. Two times apply: `deadline`
//! limits only the opening, and `ends` the whole life of the stream. Only `ends` is sent. Opening does not wait for an
//! answer, so a refusal usually shows only when the stream is used.
//!
//! `docs/dev/wire.md` has the layouts of the frames `stream` and `stripe`.

use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{RecvHalf, StreamPriority};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout_at};

use super::exchange::{NO_STREAM, open_error, wait_error, write_error};
use crate::handler::context;
use crate::link::credit::LinkInternals;
use crate::link::stripes::{STRIPES, join};
use crate::link::{AnyGuard, Link, LinkStream, StreamPermit, StreamRole};
use crate::message::{Channel, Headers, HeadersTooLong, Request};
use crate::peer::error::PeerError;
use crate::pool::Lease;
use crate::wire;

/// A stream that is to be opened.
#[derive(Debug)]
pub(crate) struct StreamRequest {
    channel: Channel,
    headers: Headers,
    /// The deadline of the whole stream, which its handler is told.
    ends: Option<Instant>,
    /// When to stop trying, and how long that is after the call.
    deadline: Instant,
    timeout: Duration,
}

impl StreamRequest {
    /// Inside a handler, the stream inherits the trace and the deadline of what is being handled.
    pub(crate) fn new(
        channel: Channel,
        mut headers: Headers,
        ends: Option<Instant>,
        timeout: Duration,
    ) -> Result<Self, HeadersTooLong> {
        headers.check()?;
        context::inherit_trace(&mut headers);
        let deadline = crate::sync::deadline::after(Instant::now(), timeout);
        Ok(Self { channel, headers, ends: context::inherit_optional_deadline(ends), deadline, timeout })
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Opens it on a link that others use, too.
    pub(crate) async fn open(&self, link: &Link) -> Result<LinkStream, PeerError> {
        self.open_with(link, None).await
    }

    /// The same for a client that may already have one of the link's streams.
    pub(crate) async fn open_with(&self, link: &Link, free: Option<StreamPermit>) -> Result<LinkStream, PeerError> {
        let credit = link.credit();
        let permit = timeout_at(self.deadline, credit.stream()).await.map_err(|_elapsed| self.no_stream(link))?;
        // Raises the transport's limit on the streams that the other side may open, in step with those that are in use.
        // `head` asks the other side to do the same.
        link.grant(credit.streams_open());
        let stream = self.begin(link, AnyGuard::new(permit), free, || self.head(credit.streams_open())).await?;
        Ok(link.wrap_for_application(stream, StreamRole::Opener))
    }

    /// Begins it on the link's request lane with all of its input, if that is possible now.
    pub(crate) fn begin_on_lane(self, link: &Link, input: Bytes) -> Option<Box<dyn RecvHalf>> {
        let deadline_ms = self.deadline_ms();
        let request = Request { headers: self.headers, ..Request::new(self.channel, input, self.timeout) };
        link.stream_on_lane(&request, deadline_ms)
    }

    /// Opens the streams of a large transfer on a link of its own. The lease ends with the streams.
    pub(crate) async fn open_bulk(&self, own: Lease) -> Result<LinkStream, PeerError> {
        let mut stripes = Vec::with_capacity(STRIPES);
        for index in 0..STRIPES {
            // Only the first stripe names the handler. The others carry their index. The link has no other streams, so
            // the receiver need not raise its limit. If a stripe is never opened, the receiver ends the others.
            let head = || if index == 0 { self.head(0) } else { wire::stripe(index) };
            stripes.push(self.begin(own.link(), AnyGuard::new(own.clone()), None, head).await?);
        }
        Ok(own.link().wrap_for_application(join(stripes), StreamRole::Opener))
    }

    /// The deadline has passed in the wait for a limit on streams: this side's if that is reached, or else the peer's.
    fn no_stream(&self, link: &Link) -> PeerError {
        wait_error(link, self.timeout, link.stream_limit_reached().as_deref().unwrap_or(NO_STREAM))
    }

    /// 0 stands for no deadline. One that is too far off for the wire must not end the stream early.
    fn deadline_ms(&self) -> u32 {
        let left = self.ends.map(|end| end.saturating_duration_since(Instant::now()).as_millis());
        left.and_then(|ms| u32::try_from(ms.max(1)).ok()).unwrap_or(0)
    }

    /// The first frame. `open` is the number of streams to handlers on this link, by which the receiver raises its
    /// limit.
    fn head(&self, open: usize) -> Bytes {
        let (channel, headers) = (self.channel, self.headers.clone());
        wire::stream(&wire::StreamHeader {
            channel,
            headers,
            deadline_ms: self.deadline_ms(),
            open: u32::try_from(open).unwrap_or(u32::MAX),
        })
    }

    /// Opens one stream and writes its first frame. The guard, a permit or a lease, is dropped when the stream closes.
    /// `head` is called only once the stream is open, so the time left that it states does not include that wait.
    async fn begin(
        &self,
        link: &Link,
        guard: AnyGuard,
        free: Option<StreamPermit>,
        head: impl FnOnce() -> Bytes,
    ) -> Result<LinkStream, PeerError> {
        let opened = timeout_at(self.deadline, link.open_to_handler(guard, free)).await;
        let opened = opened.map_err(|_elapsed| self.no_stream(link))?;
        let mut stream = opened.map_err(|e| open_error(link, &e))?;
        let written = timeout_at(self.deadline, stream.send.write_all(&head())).await;
        let late = |_elapsed| PeerError::Timeout { node: link.node().clone(), timeout: self.timeout };
        written.map_err(late)?.map_err(|e| write_error(link, &e))?;
        // The priority is lowered only after the head is written. The other side serves a limited number of streams at
        // once, and this one counts among them until its head arrives. A late head would hold up messages and requests.
        stream.send.set_priority(StreamPriority::Bulk);
        Ok(stream)
    }
}
