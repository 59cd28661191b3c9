//! Opens streams to handlers: on a shared link, or spread over a link of their own.

use std::time::Duration;

use bytes::Bytes;
use cluster_transport::transport::StreamPriority;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant as Moment, timeout_at};

use super::exchange::{NO_STREAM, unopened, unsent, unwritten};
use crate::handler::context;
use crate::link::stripes::{STRIPES, join};
use crate::link::{Holder, Kept, Link, LinkStream};
use crate::message::{Channel, Headers};
use crate::peer::error::PeerError;
use crate::pool::Lease;
use crate::wire;

/// A stream that is to be opened.
#[derive(Debug)]
pub(crate) struct Wanted {
    channel: Channel,
    headers: Headers,
    ends: Option<Moment>,
    /// When to stop trying, and how long that is after the call.
    deadline: Moment,
    timeout: Duration,
}

impl Wanted {
    pub(crate) fn new(channel: Channel, mut headers: Headers, ends: Option<Moment>, timeout: Duration) -> Self {
        context::trace_here(&mut headers);
        let deadline = crate::sync::deadline::after(Moment::now(), timeout);
        Self { channel, headers, ends: context::end_here(ends), deadline, timeout }
    }

    pub(crate) const fn deadline(&self) -> Moment {
        self.deadline
    }

    /// Opens it on a link that others use, too.
    pub(crate) async fn open(&self, link: &Link) -> Result<LinkStream, PeerError> {
        let credit = link.credit();
        let Ok(place) = timeout_at(self.deadline, credit.stream()).await else {
            let open = credit.streams_open();
            let why = format!("{open} streams are open to it, the limit of `[pool] open_streams_max`");
            return Err(unsent(link, self.timeout, &why));
        };
        link.grant(credit.streams_open());
        let stream = self.begin(link, Kept::new(place), || self.head(credit.streams_open())).await?;
        Ok(link.hand_out(stream, Holder::Opener))
    }

    /// Opens the streams of a large transfer on a link of its own. The lease ends with the streams.
    pub(crate) async fn open_bulk(&self, own: Lease) -> Result<LinkStream, PeerError> {
        let mut stripes = Vec::with_capacity(STRIPES);
        for place in 0..STRIPES {
            let head = || if place == 0 { self.head(0) } else { wire::stripe(place) };
            stripes.push(self.begin(own.link(), Kept::new(own.clone()), head).await?);
        }
        Ok(own.link().hand_out(join(stripes), Holder::Opener))
    }

    fn head(&self, open: usize) -> Bytes {
        let left = self.ends.map(|end| end.saturating_duration_since(Moment::now()).as_millis());
        // 0 stands for no deadline. One that is too far off for the wire must not end the stream early.
        let deadline_ms = left.and_then(|ms| u32::try_from(ms.max(1)).ok()).unwrap_or(0);
        let (channel, headers) = (self.channel, self.headers.clone());
        wire::stream(&wire::Opened { channel, headers, deadline_ms, open: open as u32 })
    }

    async fn begin(&self, link: &Link, kept: Kept, head: impl FnOnce() -> Bytes) -> Result<LinkStream, PeerError> {
        let opened = timeout_at(self.deadline, link.open_holding(Some(kept))).await;
        let opened = opened.map_err(|_elapsed| unsent(link, self.timeout, NO_STREAM))?;
        let mut stream = opened.map_err(|e| unopened(link, &e))?;
        let written = timeout_at(self.deadline, stream.send.write_all(&head())).await;
        let late = |_elapsed| PeerError::Timeout { node: link.node().clone(), timeout: self.timeout };
        written.map_err(late)?.map_err(|e| unwritten(link, &e))?;
        // Only now: until its head arrives, the stream takes a place of messages and requests on the other side.
        stream.send.set_priority(StreamPriority::Bulk);
        Ok(stream)
    }
}
