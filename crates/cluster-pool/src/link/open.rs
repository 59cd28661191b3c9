//! Opens and accepts the streams of a link, and counts them.
//!
//! Every stream enters two counts. The number of open streams tells the pool whether the link is idle. The totals of
//! streams opened and seen tell [`super::drain`] whether any is still on its way. A new way to open or accept a stream
//! must keep both right.
//!
//! To open a stream, take a [`PendingOpen`] first, which counts it as opened. `begin_stream` returns one, or fails if
//! the link is winding down and is not a control link. Then count the stream as open with an [`OpenStream`], ask the
//! transport, and call `done`. If the future fails or is dropped, both guards take their counts back. To accept a
//! stream, count it as open before `note_seen`: otherwise a drain could find it seen and the link idle, and close the
//! link under it.
//!
//! `watch_send`, `watch_recv` and `LinkStream::new` wrap the transport's halves, so that the stream stays counted until
//! they are dropped. Sending halves that go to the application also pass through `follow_finish`, so that a shutdown
//! waits until their data is acknowledged. Every error of the connection passes through `note_dead`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_transport::{CloseCode, ConnectionError, LinkClass};
use tokio::io::AsyncWriteExt;

use super::drain::PendingOpen;
use super::error::RequestError;
use super::stream::{AnyGuard, LinkRecv, LinkSend, LinkStream, OneWay, OpenStream};
use super::stripe_assembler::StripeAssembler;
use super::{Link, StreamPermit};
use crate::wire::frame::{Frame, FrameError, note_end, read_frame, write_frame};

impl Link {
    /// Opens a stream. The peer sees it once data arrives on it. Waits while the peer's limit on streams is reached:
    /// add a timeout.
    ///
    /// # Errors
    /// The link has ended or is about to end ([`is_winding_down`](Self::is_winding_down)). It is no longer in its pool
    /// then.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_bi(&self) -> Result<LinkStream, ConnectionError> {
        let LinkStream { send, recv } = self.open_internal().await?;
        Ok(LinkStream { send: self.follow_finish(send), recv })
    }

    /// Opens a stream for this crate's own use.
    pub(crate) async fn open_internal(&self) -> Result<LinkStream, ConnectionError> {
        let opening = self.begin_stream()?;
        let counted = self.count_stream();
        let stream = self.0.connection.open_bi().await.map_err(|e| self.note_dead(e))?;
        opening.done();
        Ok(LinkStream::new(stream, &counted, None))
    }

    /// The same for a stream to a handler, whose guard is dropped when it closes. A client's stream waits for a permit
    /// unless it has one, and counts as open meanwhile, so that a drain lets it begin.
    pub(crate) async fn open_to_handler(
        &self,
        guard: AnyGuard,
        permit: Option<StreamPermit>,
    ) -> Result<LinkStream, ConnectionError> {
        let opening = self.begin_stream()?;
        let counted = OpenStream::count(self, Some(guard));
        let permit = if permit.is_some() { permit } else { self.stream_permit().await? };
        let stream = self.0.connection.open_bi().await.map_err(|e| self.note_dead(e))?;
        opening.done();
        Ok(LinkStream::new(stream, &counted, permit))
    }

    /// Opens a stream on which only this side sends; otherwise like [`open_bi`](Self::open_bi).
    ///
    /// # Errors
    /// As for [`open_bi`](Self::open_bi).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open_uni(&self) -> Result<LinkSend, ConnectionError> {
        let opening = self.begin_stream()?;
        let LinkSend { half } = self.open_uni_for(opening, OneWay::Users).await?;
        Ok(LinkSend { half: self.follow_finish(half) })
    }

    /// Opens a stream for the long answer to the request that has this number on the peer's request lane.
    ///
    /// It skips `begin_stream`, because a link that winds down must still answer. The drain cannot end meanwhile: the
    /// requester counts its request as an open stream until it has the answer or gives up.
    pub(crate) async fn open_answer(&self, number: u64) -> Result<LinkSend, ConnectionError> {
        // One at a time: the transport wakes all that wait for a stream, for each that is freed.
        let _next = self.credit().answer_opening.acquire().await;
        self.open_uni_for(PendingOpen::new(&self.0.drain), OneWay::Answer(number)).await
    }

    /// Opens a one-way stream, and writes its purpose as its first bytes.
    async fn open_uni_for(&self, opening: PendingOpen<'_>, what: OneWay) -> Result<LinkSend, ConnectionError> {
        let counted = self.count_stream();
        let send = self.0.connection.open_uni().await.map_err(|e| self.note_dead(e))?;
        opening.done();
        let mut stream = LinkSend { half: counted.watch_send(send, None) };
        // An error of the connection or of the peer will show again at the next write.
        let _ = stream.half.write_all(&what.encode()).await;
        Ok(stream)
    }

    /// The next stream from the peer on which only the peer sends. The caller reads its purpose with `OneWay::read`.
    pub(crate) async fn accept_uni(&self) -> Result<LinkRecv, ConnectionError> {
        let half = self.0.connection.accept_uni().await.map_err(|e| self.note_dead(e))?;
        let counted = self.count_stream();
        self.0.drain.note_seen();
        Ok(LinkRecv { half: counted.watch_recv(half, None) })
    }

    /// The next stream from the peer.
    pub(crate) async fn accept_bi(&self) -> Result<LinkStream, ConnectionError> {
        let stream = self.0.connection.accept_bi().await.map_err(|e| self.note_dead(e))?;
        let counted = self.count_stream();
        self.0.drain.note_seen();
        Ok(LinkStream::new(stream, &counted, None))
    }

    /// Sends one frame and waits for one in return, on a stream of its own.
    ///
    /// # Errors
    /// The link has ended, the answer is malformed or longer than `answer_max`, or the timeout has passed.
    ///
    /// # Cancel safety
    /// Safe: the peer sees the stream reset.
    pub async fn request(
        &self,
        kind: u16,
        body: &[u8],
        answer_max: usize,
        timeout: Duration,
    ) -> Result<Frame, RequestError> {
        let exchange = async {
            let mut stream = self.open_internal().await?;
            write_frame(&mut *stream.send, kind, body).await.map_err(FrameError::from)?;
            stream.send.finish();
            let answer = read_frame(&mut *stream.recv, answer_max).await?;
            // Reads the end of the stream if it has arrived. Dropping the half before that costs a packet to stop the
            // peer.
            note_end(&mut *stream.recv).await;
            Ok(answer)
        };
        let answered = tokio::time::timeout(timeout, exchange).await;
        cluster_sites::sometimes!(crate::sites::REQUEST_TIMED_OUT, answered.is_err());
        answered.unwrap_or(Err(RequestError::Timeout { timeout }))
    }

    fn count_stream(&self) -> Arc<OpenStream> {
        OpenStream::count(self, None)
    }

    /// The streams of the large transfer that the peer begins, if this is a link for one.
    pub(crate) fn stripe_assembler(&self) -> Option<&StripeAssembler> {
        (self.class() == LinkClass::Bulk).then_some(&self.0.stripe_assembler)
    }

    /// Ends the streams of a large transfer that has not reached its handler yet.
    pub(crate) fn abandon_transfer(&self, code: CloseCode) {
        if let Some(stripe_assembler) = self.stripe_assembler() {
            stripe_assembler.abandon(code);
        }
    }

    /// Raises the number of open streams, for an accepted one too. The drain's totals are not affected.
    pub(super) fn note_stream_opened(&self) {
        self.0.active.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn note_stream_closed(&self) {
        // The time is set first: once the count has dropped, the pool may read it to evict the link.
        if self.active_streams() == 1 && self.0.leases.load(Ordering::Acquire) == 0 {
            self.touch();
        }
        if self.0.active.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.idle.notify_waiters();
        }
    }

    /// Waits until no stream is open in either direction.
    pub(crate) async fn wait_idle(&self) {
        loop {
            let mut idle = std::pin::pin!(self.0.idle.notified());
            idle.as_mut().enable();
            if self.active_streams() == 0 {
                return;
            }
            idle.await;
        }
    }
}
