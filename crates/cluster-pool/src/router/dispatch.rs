//! Reads the first frame of each stream, which says what the stream is for, and passes the stream on.
//!
//! The router is the pool's `StreamServer` through this file. A new kind of stream gets an arm in `serve`. A kind that
//! this version does not know is refused as unsupported, and a malformed frame is a violation of the protocol. The kind
//! must also be added to `wire::is_known`. The pool gives each stream a task, which lasts until `serve` returns.
//!
//! A long request is itself the first frame, and waits for memory before it is read. That wait can be part of a
//! deadlock, if the handlers that hold the memory are waiting for its sender. [`Preamble::stuck`] watches for this, and
//! the request is then shed.
//!
//! The pool serves at most `streams_served_max` streams of a link at once, and further ones wait in the transport. A
//! stream does not count while it holds the guard of `begin_lane`, `begin_request` or `begin_handling`, so a new kind
//! that lasts takes up that limit unless it holds one.

use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_transport::{CloseCode, SendHalf};
use cluster_types::EnvelopeError;
use tokio::time::Instant;

use super::admission::{Announced, read_announcement};
use super::decompression::Unpacked;
use super::read_ahead::ReadAhead;
use super::{Router, after_ms, keyed_lane, message_lane, request_lane};
use crate::flow::read_budget::{STALL_TIMEOUT, SenderBudget, Share};
use crate::flow::stalls::REPORT_AFTER;
use crate::link::stripe_assembler::PendingStripe;
use crate::link::{Link, LinkStream};
use crate::message::Channel;
use crate::pool::StreamServer;
use crate::sync::gauge::{Gauge, GaugeGuard};
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

/// Reads a stream up to the frame that says what it is for.
struct Preamble<'a> {
    router: &'a Router,
    link: &'a Link,
    /// Counts the stream as a request's, so that the link grants its sender another stream meanwhile.
    counted: Option<GaugeGuard<'a>>,
    /// When the request was due here, if that is before it has been read.
    due: Option<Instant>,
    /// Raised while the reader waits for memory, as opposed to bytes from the network.
    waits: Gauge,
}

/// Why a request is not read to its end.
enum Interruption {
    GivenUp,
    Stuck,
}

impl Preamble<'_> {
    /// The frame, or `None` if the stream was given up or refused before.
    async fn first_frame(
        &mut self,
        stream: &mut LinkStream,
        reader: &mut FrameBuffer,
    ) -> Result<Option<(u16, Bytes)>, FrameError> {
        if self.link.remote().client
            && let Some(request) = read_announcement(&mut *stream.recv, reader, self.router.frame_len_max()).await?
        {
            let deadline = after_ms(Instant::now(), request.timeout_ms.unwrap_or(u32::MAX));
            // A client that no longer polls its call neither sends the rest nor cancels it, and its memory is reserved.
            let read = tokio::time::timeout_at(deadline, self.request_of_client(stream, reader, request)).await;
            return read.unwrap_or_else(|_elapsed| {
                stream.recv.stop(CloseCode::DEADLINE);
                stream.send.reset(CloseCode::DEADLINE);
                Ok(None)
            });
        }
        match self.next_frame(stream, reader, None).await? {
            // Only members send stamps.
            Some((wire::KIND_STAMP, body)) if self.link.is_between_members() => {
                drop(reader.take_reservation());
                self.due = Some(self.link.clock().due(wire::read_number(body)?, Instant::now()));
                self.counted = Some(self.link.begin_request());
                self.next_frame(stream, reader, None).await
            }
            first => Ok(first),
        }
    }

    async fn request_of_client(
        &mut self,
        stream: &mut LinkStream,
        reader: &mut FrameBuffer,
        Announced { channel, len, awaits_admission, .. }: Announced,
    ) -> Result<Option<(u16, Bytes)>, FrameError> {
        self.counted = Some(self.link.begin_request());
        if awaits_admission {
            // Its timeout runs while it waits.
            self.due = Some(Instant::now());
            let admitted = reader.reserve_for(len, Some(self.room(Some(channel))));
            // It is never shed, like a request that waits at its client.
            if unless_interrupted(admitted, &mut *stream.send, std::future::pending()).await.is_err() {
                return Ok(None);
            }
            stream.send.write_shared(wire::admission()).await?;
        }
        self.next_frame(stream, reader, Some(channel)).await
    }

    /// Reads one frame, with memory for it if it is long. Returns `None` if the stream has ended, or if the frame is a
    /// request that its sender has cancelled or that has been shed.
    async fn next_frame(
        &self,
        stream: &mut LinkStream,
        reader: &mut FrameBuffer,
        channel: Option<Channel>,
    ) -> Result<Option<(u16, Bytes)>, FrameError> {
        let (max, room) = (self.router.frame_len_max(), Some(self.room(channel)));
        let frame = reader.next(&mut *stream.recv, max, room);
        let stuck = self.stuck(|| self.waits.get() > 0 && self.link.may_shed_request());
        match unless_interrupted(frame, &mut *stream.send, stuck).await {
            Ok(frame) => frame,
            Err(interruption) if matches!(reader.kind(), Some(wire::KIND_REQUEST | wire::KIND_PACKED_REQUEST)) => {
                if let Interruption::Stuck = interruption {
                    self.router.refuse_stuck(&mut *stream.send, &mut *stream.recv).await;
                }
                Ok(None)
            }
            // Only a request is given up here. Any other frame, or one whose kind has not arrived yet, is read on: its
            // sender may want no answer, and go on writing.
            Err(_) => reader.next(&mut *stream.recv, max, room).await,
        }
    }

    fn room(&self, channel: Option<Channel>) -> SenderBudget<'_> {
        let mut room = self.router.0.read_budget.of(self.link, Share::Requests);
        (room.channel, room.waits) = (channel, Some(&self.waits));
        room
    }

    /// Returns when a wait for memory may be circular: the requests that hold it get no replies, and may themselves
    /// be waiting for a call of this node.
    ///
    /// It checks once a second (`STALL_TIMEOUT`) for a standstill: the request `waits` for memory, request handlers are
    /// running (`answering`), and no long request of this link has got a reply since the last check. It returns at the
    /// first standstill if a request handler has a call in flight (`forwarding`). With only other calls in flight
    /// (`calling`), the standstill must last ten seconds (`REPORT_AFTER`). Without calls, it never returns.
    async fn stuck(&self, waits: impl Fn() -> bool) {
        let replied = || self.link.credit().replied.load(Ordering::Relaxed);
        let mut unsuspected_at = Instant::now();
        loop {
            let before = replied();
            tokio::time::sleep(STALL_TIMEOUT).await;
            let activity = self.router.activity();
            let is_still = waits() && replied() == before && activity.answering.get() > 0;
            // A call from outside a handler is most likely unrelated, but may be that of a task which one has spawned.
            if !is_still || activity.calling.get() == 0 {
                unsuspected_at = Instant::now();
            }
            if is_still && activity.forwarding.get() > 0 || unsuspected_at.elapsed() >= REPORT_AFTER {
                return;
            }
        }
    }

    fn due(&self) -> Instant {
        self.due.unwrap_or_else(Instant::now)
    }
}

/// A request that waits for memory reads nothing, so only its sending half tells that it was given up.
async fn unless_interrupted<T>(
    work: impl Future<Output = T>,
    send: &mut dyn SendHalf,
    stuck: impl Future<Output = ()>,
) -> Result<T, Interruption> {
    tokio::select! {
        biased;
        done = work => Ok(done),
        _stopped = std::future::poll_fn(|cx| send.poll_stopped(cx)) => Err(Interruption::GivenUp),
        () = stuck => Err(Interruption::Stuck),
    }
}

#[async_trait]
impl StreamServer for Router {
    async fn serve(&self, link: &Link, mut stream: LinkStream) {
        // On a bulk link, any stream may turn out to be a stripe.
        let stripe = PendingStripe::of(link.stripe_assembler());
        let mut reader = FrameBuffer::reusing(link.buffers());
        let mut preamble = Preamble { router: self, link, counted: None, due: None, waits: Gauge::default() };
        let first = preamble.first_frame(&mut stream, &mut reader).await;
        let (kind, body) = match first {
            Ok(Some(frame)) => frame,
            // Opened and given up again.
            Ok(None) => return,
            // Given up half-way, or the link has ended.
            Err(FrameError::Io(_)) => return,
            Err(FrameError::Envelope(EnvelopeError::TooLong { announced, .. })) => {
                return self.refuse_long(stream, announced).await;
            }
            Err(error) => {
                self.note_violation(link, &error);
                return stream.end(CloseCode::PROTOCOL);
            }
        };
        // Holds the memory until the request is handled.
        let reservation = reader.take_reservation();
        // The link's pool of free buffers lives as long as someone holds it. A plain request holds it until it is
        // answered, so that others can reuse its buffer. Any other stream lets go here, because it may last.
        let _buffers = reader.take_buffers().filter(|_| kind == wire::KIND_REQUEST);
        let is_lane = matches!(kind, wire::KIND_LANE | wire::KIND_KEYED_LANE | wire::KIND_REQUESTS);
        let _lane = is_lane.then(|| link.begin_lane());
        // Each arm returns, unless the frame is malformed.
        let problem = match kind {
            wire::KIND_REQUEST => match wire::read_request(body) {
                // The frame limit allows for a longer head than this one's.
                Ok(request) if self.is_too_long(&request.body) => {
                    return self.refuse_long(stream, request.body.len()).await;
                }
                Ok(request) => {
                    return self.serve_request(link, stream, (request, reservation), preamble.due(), None).await;
                }
                Err(error) => error.to_string(),
            },
            wire::KIND_PACKED_REQUEST => {
                let unpacked = tokio::select! {
                    biased;
                    unpacked = self.read_packed(link, body, reservation) => unpacked,
                    // Unpacking waits for nothing but memory.
                    () = preamble.stuck(|| true) => return self.refuse_stuck(&mut *stream.send, &mut *stream.recv).await,
                };
                match unpacked {
                    Ok(Unpacked::Request(request, reply_compression, reservation)) => {
                        return self
                            .serve_request(link, stream, (request, reservation), preamble.due(), reply_compression)
                            .await;
                    }
                    Ok(Unpacked::TooLong(len)) => return self.refuse_long(stream, len).await,
                    Err(problem) => problem,
                }
            }
            wire::KIND_LANE => match wire::read_lane(body) {
                Ok(Some(lane)) => return Box::pin(message_lane::serve(self, link, stream, reader, lane)).await,
                // Its priority is one that this version does not know.
                Ok(None) => return self.refuse_unknown(stream),
                Err(error) => error.to_string(),
            },
            // Only members may send items with order keys.
            wire::KIND_KEYED_LANE if link.remote().client => return self.refuse_unknown(stream),
            wire::KIND_KEYED_LANE => match wire::read_number(body) {
                Ok(series) => return Box::pin(keyed_lane::serve(self, link, stream, reader, series)).await,
                Err(error) => error.to_string(),
            },
            wire::KIND_REQUESTS => return request_lane::serve(self, link, stream, reader, wire::is_wide(&body)).await,
            wire::KIND_STREAM => match wire::read_stream(body) {
                Ok(wire::StreamHeader { channel, headers, deadline_ms, open }) => {
                    drop(reservation);
                    // A handler may keep its stream for long, so this one stops counting against the limit of served
                    // streams.
                    let _handled = link.begin_handling(open as usize);
                    // Zero stands for no deadline.
                    let deadline = (deadline_ms > 0).then(|| after_ms(Instant::now(), deadline_ms));
                    let context = self.context(link, channel, headers, deadline);
                    return self.serve_stream(link, stream, &context, &reader).await;
                }
                Err(error) => error.to_string(),
            },
            wire::KIND_STRIPE => match wire::read_stripe(body) {
                Ok(index) => {
                    stream.recv = Box::new(ReadAhead::new(reader.rest(), stream.recv));
                    // Hands the stream to the task of the first stripe, which waits in `serve_stream`.
                    match stripe.add(index, stream) {
                        Ok(()) => return,
                        Err(back) => {
                            self.note_violation(link, &"a part of an unknown large transfer");
                            return back.end(CloseCode::PROTOCOL);
                        }
                    }
                }
                Err(error) => error.to_string(),
            },
            kind if wire::is_known(kind) => format!("a stream that begins with kind {kind}"),
            _ => return self.refuse_unknown(stream),
        };
        self.note_violation(link, &problem);
        stream.end(CloseCode::PROTOCOL);
    }
}
