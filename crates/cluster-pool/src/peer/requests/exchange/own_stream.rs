//! Sends a request on a stream of its own. The request is one frame, and the answer is one `reply` or `refusal` frame,
//! or the end of the stream with a code.
//!
//! A body may wait unread until the receiver has memory for it. That is harmless between members, whose streams have a
//! window each. A client's streams share one, so it sends only a limited number of bytes ahead. A request that does not
//! fit into those asks for its admission, and sends the rest once the server has given that.

use bytes::{Buf, Bytes, BytesMut};
use cluster_transport::CloseCode;
use cluster_types::internal::envelope::HEADER_LEN;
use futures_util::FutureExt as _;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::{NO_STREAM, Reply, decode_answer, open_error, read_answer, read_error, refused, wait_error, write_error};
use crate::flow::read_budget::SHORT_LEN_MAX;
use crate::link::credit::Requester;
use crate::link::{Link, LinkStream};
use crate::message::Request;
use crate::peer::error::PeerError;
use crate::sync::deadline::{is_stale, millis};
use crate::wire::frame::{FrameBuffer, FrameError, note_end};
use crate::wire::{self, Pieces};

/// What a request was waiting for when its deadline passed.
const WINDOW_FULL: &str = "the long requests before this one are still being sent";
const NO_TURN: &str = "the long requests before this one on its channel are still being sent, or wait until the \
                       server's handlers have finished earlier ones (`ReadLimits::sender_bytes_max`)";
const NO_CLIENT_STREAM: &str = "as many long requests are in flight to it as one connection of a client may have";
const NOT_ADMITTED: &str = "it has no memory for this request while it handles the long ones before it";

/// The kind and the body of a frame, or `None` at the end of the stream.
type Answer = Option<(u16, Bytes)>;

/// `packed` replaces the request's body.
pub(super) async fn exchange(
    link: &Link,
    request: &Request,
    packed: Option<Bytes>,
    deadline: Instant,
    len_max: usize,
) -> Result<Reply, PeerError> {
    let timeout = request.timeout;
    let reader = FrameBuffer::reusing(link.buffers());
    // Kept outside the future, so that after a timeout they tell how far the request has got.
    let (mut opened, mut exchange) = (None, Exchange { link, request, deadline, len_max, reader, waits_for: None });
    match tokio::time::timeout_at(deadline, exchange.run(packed, &mut opened)).await {
        Ok(answer) => decode_answer(link, answer?, timeout, len_max),
        Err(_elapsed) => {
            opened.into_iter().for_each(|stream: LinkStream| stream.end(CloseCode::DEADLINE));
            Err(match exchange.waits_for {
                Some(reason) => wait_error(link, timeout, reason),
                None => PeerError::Timeout { node: link.node().clone(), timeout },
            })
        }
    }
}

/// Takes a stream when one is free, without queueing for it. A member's permits only limit the requests that queue, and
/// may all be with requests that are no longer polled.
async fn free_stream(link: &Link) -> LinkStream {
    loop {
        if let Some(Ok(stream)) = link.open_internal().now_or_never() {
            return stream;
        }
        tokio::time::sleep(link.stall_timeout()).await;
    }
}

struct Exchange<'a> {
    link: &'a Link,
    request: &'a Request,
    deadline: Instant,
    len_max: usize,
    reader: FrameBuffer,
    /// Set while none of the body has been sent.
    waits_for: Option<&'static str>,
}

/// How the sending of a request has ended.
enum Sent<'a> {
    /// With the permits that it keeps until its answer.
    Whole([Option<SemaphorePermit<'a>>; 2]),
    /// It has got this instead of its admission.
    Answered(Answer),
}

impl<'a> Exchange<'a> {
    async fn run(&mut self, packed: Option<Bytes>, opened: &mut Option<LinkStream>) -> Result<Answer, PeerError> {
        let Self { link, request, .. } = *self;
        let began = Instant::now();
        let (kind, body) = match &packed {
            Some(packed) => (wire::KIND_PACKED_REQUEST, packed),
            None => (wire::KIND_REQUEST, &request.body),
        };
        let len = body.len() + request.headers.size();
        self.waits_for = Some(WINDOW_FULL);
        let mut window_permit = None;
        let sent = if link.credit().requester == Requester::Client && len > SHORT_LEN_MAX {
            self.waits_for = Some(NO_TURN);
            link.credit().turns.wait(request.channel, len).await.run(self.send(kind, body, began, opened)).await
        } else {
            window_permit = link.request_permit(len).await;
            self.send(kind, body, began, opened).await
        };
        let _permits = match sent? {
            Sent::Whole(permits) => permits,
            Sent::Answered(answer) => return Ok(answer),
        };
        let stream = opened.as_mut().expect("the request was sent on it");
        let answer = {
            let mut answer = std::pin::pin!(read_answer(&mut self.reader, &mut *stream.recv, self.len_max));
            let answer = std::future::poll_fn(|cx| {
                // The request leaves the send window once the peer has received all of it, not only with the reply.
                window_permit.take_if(|_| stream.send.poll_stopped(cx).is_ready());
                answer.as_mut().poll(cx)
            });
            answer.await
        };
        // Reads the end of the stream if it is there. Dropping the half before that would cost a packet.
        note_end(&mut *stream.recv).await;
        answer.map_err(|e| read_error(link.node(), e, request.timeout))
    }

    /// Opens the stream, and writes the request.
    async fn send(
        &mut self,
        kind: u16,
        body: &Bytes,
        began: Instant,
        opened: &mut Option<LinkStream>,
    ) -> Result<Sent<'a>, PeerError> {
        let Self { link, request, deadline, .. } = *self;
        let requester = link.credit().requester;
        self.waits_for = Some(if requester == Requester::Member { NO_STREAM } else { NO_CLIENT_STREAM });
        let permit = tokio::select! {
            biased;
            permit = link.credit().request_stream() => Some(permit),
            stream = free_stream(link), if link.is_between_members() => {
                *opened = Some(stream);
                None
            }
        };
        // With four fifths of its time gone, the reply would come too late. Unsent, it is still safe to retry.
        if is_stale(began, Instant::now(), deadline) {
            return Err(refused(link.node(), CloseCode::OVERLOADED, WINDOW_FULL.to_owned()));
        }
        self.waits_for = Some(NO_STREAM);
        let stream = match opened {
            Some(stream) => stream,
            None => opened.insert(link.open_internal().await.map_err(|e| open_error(link, &e))?),
        };
        self.waits_for = None;
        // Between members, the peer grants a further stream for this request, so the permit is returned at once.
        let permit = permit.filter(|_| !link.is_between_members());
        let sent_at = Instant::now();
        if link.is_between_members() {
            let mut stamp = BytesMut::new();
            wire::stamp(&mut stamp, link.clock().stamp(sent_at));
            self.write(stream, [stamp.freeze()]).await?;
        }
        let mut frame = wire::request_in_pieces(
            kind,
            request.channel,
            millis(deadline - sent_at),
            &request.headers,
            request.checksum,
            body,
        );
        let len = frame.iter().map(Bytes::len).sum();
        let mut unadmitted = None;
        if requester == Requester::Client && len > HEADER_LEN + SHORT_LEN_MAX {
            unadmitted = link.credit().unadmitted(len);
            let allowed = unadmitted.as_ref().map_or(0, SemaphorePermit::num_permits);
            if allowed < len || !link.credit().has_unadmitted_to_spare() {
                match self.ask_for_admission(stream, &mut frame, allowed).await? {
                    Some((wire::KIND_ADMISSION, _)) => (unadmitted, self.waits_for) = (None, None),
                    answer => return Ok(Sent::Answered(answer)),
                }
            }
        }
        self.write(stream, frame).await?;
        stream.send.finish();
        Ok(Sent::Whole([permit, unadmitted]))
    }

    /// Sends the `allowed` bytes ahead, takes them off the frame, and returns the server's first frame.
    async fn ask_for_admission(
        &mut self,
        stream: &mut LinkStream,
        frame: &mut Pieces,
        allowed: usize,
    ) -> Result<Answer, PeerError> {
        self.waits_for = (allowed == 0).then_some(NOT_ADMITTED);
        let mut ahead = allowed.max(HEADER_LEN + wire::TIMEOUT_END);
        let [head, body] = frame.each_mut().map(|piece| {
            let part = piece.slice(..ahead.min(piece.len()));
            piece.advance(part.len());
            ahead -= part.len();
            part
        });
        self.write(stream, [wire::admission(), head, body]).await?;
        let is_complete = frame.iter().all(Bytes::is_empty);
        if is_complete {
            stream.send.finish();
        }
        read_answer(&mut self.reader, &mut *stream.recv, self.len_max).await.map_err(|error| match error {
            // No handler can have seen it.
            FrameError::Io(error) if !is_complete => write_error(self.link, &error),
            error => read_error(self.link.node(), error, self.request.timeout),
        })
    }

    async fn write(&self, stream: &mut LinkStream, pieces: impl IntoIterator<Item = Bytes>) -> Result<(), PeerError> {
        for piece in pieces {
            stream.send.write_shared(piece).await.map_err(|e| write_error(self.link, &e))?;
        }
        Ok(())
    }
}
