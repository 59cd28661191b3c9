//! The receiving end of a lane of messages: handles them one after the other, and reports the outcome of each on the
//! same stream.
//!
//! Messages are numbered implicitly, each one above the last. One that the delivery log knows already is skipped, and
//! its outcome is reported again. A message goes to the handler of its channel, or else to the inbox of its sender.
//!
//! The lane goes on reporting during every wait, because what it waits for may depend on the sender learning an earlier
//! outcome. Outcomes are reported as they are settled, so a message in the inbox does not hold up those of later ones.
//!
//! `dispatch` calls [`serve`] for each such stream. Every message must use up one number, also if it is refused or a
//! duplicate, because the sender counts them too.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_transport::{CloseCode, StreamPriority, stream_code};
use cluster_types::EnvelopeError;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::{Router, add, decompression};
use crate::flow::read_budget::Share;
use crate::handler::context::Context;
use crate::handler::delivery_log::DeliveryLog;
use crate::handler::inbox::InboxEntry;
use crate::link::{Link, LinkStream};
use crate::message::{Priority, Received};
use crate::wire;
use crate::wire::frame::{FrameBuffer, FrameError};

/// Messages handled in a row before their outcomes are reported, if they have already arrived: one packet reports them
/// all. It is also the most outcomes in one report, here and on the keyed lane, whose length the sender limits.
pub(super) const ACK_BATCH_MAX: usize = 64;
/// The longest delay of a report for that reason.
const ACK_DELAY_MAX: Duration = Duration::from_millis(1);

/// Serves the lane until it ends. `reader` has read the stream's first frame, which named the priority and the series.
pub(super) async fn serve(
    router: &Router,
    link: &Link,
    mut stream: LinkStream,
    reader: FrameBuffer,
    (priority, series): (Priority, u64),
) {
    if cluster_sites::buggify!(crate::sites::LANE_MEETS_DRAIN) {
        return stream.end(CloseCode::DRAINING);
    }
    let guard = tokio::select! {
        biased;
        _over = link.closed() => return,
        taken = router.0.lane_order.take(link, priority.index(), series) => taken,
    };
    let deliveries = Arc::clone(&guard.deliveries);
    let generation = deliveries.begin_lane();
    // Reports are small, and senders keep their messages until they get them.
    stream.send.set_priority(StreamPriority::High);
    let lane = Lane {
        router,
        link,
        stream,
        reader,
        priority,
        deliveries,
        generation,
        last_number: 0,
        unreported: 0,
        unwritten: Bytes::new(),
        context: None,
    };
    lane.run().await;
}

struct Lane<'a> {
    router: &'a Router,
    link: &'a Link,
    stream: LinkStream,
    reader: FrameBuffer,
    priority: Priority,
    deliveries: Arc<DeliveryLog>,
    /// Identifies this lane in the log. It is outdated once the sender opens another for the series on the same link.
    generation: u64,
    last_number: u64,
    /// Messages read on this stream, duplicates too, whose outcome has not been reported yet. After the sender has
    /// finished the stream, the lane goes on until this is zero.
    unreported: u64,
    /// The rest of a report whose writing was interrupted.
    unwritten: Bytes,
    /// That of the last message of this batch, for the next.
    context: Option<Context>,
}

impl Lane<'_> {
    async fn run(mut self) {
        let (mut ended, mut sent_go_away) = (false, false);
        let deliveries = Arc::clone(&self.deliveries);
        let frame_len_max = self.router.frame_len_max();
        let room = Some(self.router.0.read_budget.of(self.link, Share::Messages));
        loop {
            if ended && self.unreported == 0 {
                return self.stream.send.finish();
            }
            tokio::select! {
                biased;
                is_latest = deliveries.has_outcomes(self.generation) => {
                    if !is_latest {
                        // The sender has finished this lane and continues on another one.
                        return self.stream.send.finish();
                    }
                    if self.write_report().await.is_err() {
                        return;
                    }
                }
                () = self.link.winding_down(), if !sent_go_away => {
                    sent_go_away = true;
                    // The sender then winds down its end of the whole link. What it has sent already is still handled.
                    // This cannot split a report: if one was interrupted, an outcome is waiting and the first arm wins.
                    if self.stream.send.write_all(&wire::go_away()).await.is_err() {
                        return;
                    }
                }
                frame = self.reader.next(&mut *self.stream.recv, frame_len_max, room), if !ended => match frame {
                    Ok(Some((kind, body))) => match self.handle_batch(kind, body).await {
                        Ok(()) => {}
                        Err(FrameError::Io(_)) => return,
                        Err(error) => {
                            self.router.note_violation(self.link, &error);
                            return self.stream.end(CloseCode::PROTOCOL);
                        }
                    },
                    Ok(None) => ended = true,
                    Err(FrameError::Envelope(EnvelopeError::TooLong { .. })) => {
                        self.reader.skip();
                        self.refuse_long();
                    }
                    // Given up by the sender, or the link has ended.
                    Err(FrameError::Io(error)) => {
                        tracing::debug!(peer = %self.link.node(), code = ?stream_code(&error), %error, "a lane ended");
                        return;
                    }
                    Err(error) => {
                        self.router.note_violation(self.link, &error);
                        return self.stream.end(CloseCode::PROTOCOL);
                    }
                },
            }
        }
    }

    /// Handles one message, and those that have arrived with it.
    async fn handle_batch(&mut self, kind: u16, body: Bytes) -> Result<(), FrameError> {
        let began = Instant::now();
        let deliveries = Arc::clone(&self.deliveries);
        let (mut next, mut taken) = (Some((kind, body)), 0);
        while let Some((kind, body)) = next {
            if self.link.is_dead() {
                // The sender has given up on this lane, and may be sending the messages again elsewhere.
                return Err(gone());
            }
            self.handle_frame(&deliveries, kind, body).await?;
            taken += 1;
            if taken >= ACK_BATCH_MAX || began.elapsed() >= ACK_DELAY_MAX {
                break;
            }
            next = match self.reader.take(self.router.frame_len_max()) {
                // The main loop handles this one.
                Err(EnvelopeError::TooLong { .. }) => None,
                next => next?,
            };
        }
        self.context = None;
        Ok(())
    }

    /// Refuses a message that is too long to read. Its sender is told, and the messages behind it are not affected.
    fn refuse_long(&mut self) {
        self.last_number += 1;
        self.unreported += 1;
        if self.deliveries.is_new(self.last_number) {
            add(&self.router.0.counters.refused);
            tracing::debug!(peer = %self.link.node(), "a message exceeds this node's size limit");
            self.deliveries.settle(self.last_number, CloseCode::TOO_LARGE);
        }
    }

    /// Handles one frame to its end: until its handler has returned, or the inbox has it.
    async fn handle_frame(&mut self, deliveries: &DeliveryLog, kind: u16, body: Bytes) -> Result<(), FrameError> {
        // Holds the memory until the message is handled or taken from the inbox.
        let mut reservation = self.reader.take_reservation();
        if kind == wire::KIND_NUMBER {
            // The sender announces the next number after a gap, and that message adds the one again. The cap keeps the
            // count from overflowing.
            self.last_number = wire::read_number(body)?.saturating_sub(1).min(u64::MAX / 2);
            return Ok(());
        }
        if !matches!(kind, wire::KIND_MESSAGE | wire::KIND_PACKED_MESSAGE) {
            if wire::is_known(kind) {
                return Err(FrameError::Unexpected { found: kind, wanted: "a message" });
            }
            // A frame of a later version that has no number.
            add(&self.router.0.counters.unknown);
            return Ok(());
        }
        let (channel, headers, checksum, mut body) = wire::read_message(body)?;
        let is_packed = kind == wire::KIND_PACKED_MESSAGE;
        let len = if is_packed { decompression::len_of(&body)? } else { body.len() };
        if len > self.router.0.read_budget.limits.message_len_max {
            self.refuse_long();
            return Ok(());
        }
        self.last_number += 1;
        self.unreported += 1;
        let number = self.last_number;
        if !self.deliveries.is_new(number) {
            return Ok(());
        }
        if is_packed {
            // This may have to wait for memory.
            let unpacked =
                decompression::unpack(self.router.0.unpacked_budget.of(self.link, Share::Messages), body, reservation);
            (body, reservation) = self.while_reporting(unpacked).await??;
        }
        let received = Received { channel, headers, body, priority: self.priority, life: self.link.life(), checksum };
        // `takes` is also true for any message with the `ADMIN_HEADER` of operators' tools, which must not reach the
        // inbox. `handle_message` refuses it if it has no handler.
        if self.router.0.messages.takes(channel, &received.headers) {
            let router = self.router;
            let context = self.context_for(&received);
            // No `enter` is needed: this lane reads nothing, and a later link's lane waits, until the guard has settled
            // the message.
            let handling = deliveries.handle(number);
            let detail = tokio::select! {
                biased;
                // With `None` as the start limit, the handler runs in this task. The link's end does not cancel it.
                detail = router.handle_message(&context, received, None) => detail,
                // The handler may be waiting for a caller that waits for the outcome of an earlier message.
                never = self.keep_reporting() => match never {},
            };
            handling.ended(detail);
            self.context = Some(context);
            return Ok(());
        }
        let arrived = InboxEntry { received, number, deliveries: Arc::clone(&self.deliveries), _held: reservation };
        let Some(inbox) = self.router.inbox(self.link) else {
            self.reject(&arrived);
            return Ok(());
        };
        // Entered before the application can take the message. If the lane ends during the wait for room, the guard
        // takes the number back, so that the repeated message counts as new.
        let entering = deliveries.enter(number);
        let put = self.while_reporting(inbox.put(arrived)).await?;
        entering.arrived();
        match put {
            Ok(()) => add(&self.router.0.counters.messages),
            Err(back) => self.reject(&back),
        }
        Ok(())
    }

    fn context_for(&mut self, received: &Received) -> Context {
        let headers = received.headers.clone();
        let renewed = match self.context.take() {
            Some(mut context) => context.renew(received.channel, headers).map(|()| context),
            None => Err(headers),
        };
        renewed.unwrap_or_else(|headers| self.router.context(self.link, received.channel, headers, None))
    }

    /// Waits for a future and meanwhile reports outcomes. Drops it if the link ends or another lane takes over.
    async fn while_reporting<T>(&mut self, work: impl Future<Output = T>) -> Result<T, FrameError> {
        let deliveries = Arc::clone(&self.deliveries);
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                // The sender will send it again.
                _over = self.link.closed() => return Err(gone()),
                is_latest = deliveries.has_outcomes(self.generation) => {
                    if !is_latest {
                        return Err(gone());
                    }
                    self.write_report().await?;
                }
            }
        }
    }

    /// Settles a message as refused, because neither a handler nor an inbox takes it.
    fn reject(&self, arrived: &InboxEntry) {
        self.deliveries.handle(arrived.number).ended(self.router.unserved(self.link.node(), arrived.received.channel));
    }

    /// Reports outcomes while a handler runs. It may be dropped in the middle of a report: the handler's own outcome
    /// follows, and its report writes the rest first.
    async fn keep_reporting(&mut self) -> std::convert::Infallible {
        while self.deliveries.has_outcomes(self.generation).await && self.write_report().await.is_ok() {}
        std::future::pending().await
    }

    /// Writes one report. If it is cancelled, the next call writes the rest first.
    async fn write_report(&mut self) -> std::io::Result<()> {
        self.stream.send.write_all_buf(&mut self.unwritten).await?;
        let (reported, frames) = self.deliveries.report(ACK_BATCH_MAX);
        // The log also reports outcomes of messages that an earlier lane has read, which were never counted here.
        self.unreported = self.unreported.saturating_sub(reported as u64);
        self.unwritten = frames;
        self.stream.send.write_all_buf(&mut self.unwritten).await
    }
}

/// The sender has given up on this lane.
fn gone() -> FrameError {
    std::io::Error::from(std::io::ErrorKind::NotConnected).into()
}
