//! The sending end of one lane, with a sliding window: it writes numbered messages, and matches the receiver's
//! acknowledgements to them.
//!
//! A message is first in `writing`, and moves to `in_flight` once its last byte has gone to the stream. The difference
//! matters when the link ends: only the second kind may have arrived. Small frames are copied into one write, and long
//! bodies are written as they are.
//!
//! The session asks [`Lane::is_ready_for`] before each [`Lane::write`], which only buffers. [`Lane::poll_step`] does
//! all I/O. A lane never tells a sender its outcome: it returns each message exactly once, in [`Step::Settled`] or from
//! [`Lane::into_unsettled`].
//!
//! A lane begins with a frame that names its series. `message` frames follow, or `keyed item`s on the keyed lane. The
//! receiver sends back `settled` (pairs of number and code, in any order), a `detail` before the outcome that it
//! belongs to, and `go away`. `docs/dev/wire.md` has the layouts.
#![deny(clippy::cast_possible_truncation)]

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use cluster_transport::CloseCode;
use cluster_types::Instant;

use crate::link::LinkStream;
use crate::message::{Checksum, Message, Priority, compression};
use crate::peer::config::{PeerConfig, Window};
use crate::peer::queue::QueuedMessage;
use crate::sync::deadline::millis;
use crate::wire::frame::{FrameBuffer, FrameError};
use crate::wire::{self, keyed};

/// The longest frame on the way back, apart from a reply: a `settled` has at most 64 outcomes.
const ACK_LEN_MAX: usize = 8 * 1024;

/// Bytes of messages that are handed to a lane at once.
const BATCH_BYTES_MAX: u64 = 32 * 1024;

/// A batch gets room for all those bytes once it has so many messages.
const RESERVE_AFTER: usize = 4;

/// A lane's progress.
#[derive(Debug)]
pub(super) enum Step {
    /// A message has been written: there may be room for the next.
    Written,
    /// The receiver's outcome for some messages, as a code. `DONE` means delivered.
    Settled(Vec<(QueuedMessage, CloseCode)>),
    /// The receiver accepts nothing new.
    GoAway,
    /// The lane has ended, although its link may live on.
    Failed(FrameError),
}

pub(super) struct Lane {
    stream: LinkStream,
    reader: FrameBuffer,
    /// Pieces to write next.
    pieces: VecDeque<Bytes>,
    /// Small frames that are written as one piece, after the current ones.
    batch: BytesMut,
    /// Messages not yet written in full, in order.
    writing: VecDeque<Writing>,
    /// The bytes of all frames that this lane has encoded since it began.
    bytes_buffered: u64,
    /// How many of those the stream has accepted. A message is written in full once this reaches its `end`.
    bytes_written: u64,
    /// The most messages and bytes that may be unsettled at once.
    window: Window,
    /// Messages in flight, by ascending number. A settled one stays as `None` until all before it are settled, too.
    in_flight: VecDeque<(u64, Option<QueuedMessage>)>,
    /// How many of them are not settled.
    unsettled: usize,
    /// The bytes of the unsettled bodies, including those in `writing`.
    in_flight_bytes: usize,
    /// The number that the receiver expects next.
    next_number: u64,
    /// The packed formats that the receiver can read, as a set of bits.
    unpacks: u8,
    /// The longest reply to a request with a key; 0 on the other lanes.
    reply_len_max: usize,
}

/// A message whose frame the stream has not accepted in full.
struct Writing {
    /// `None` if the receiver refused the message before it was complete. The rest is still written, and the receiver
    /// skips it.
    queued: Option<QueuedMessage>,
    /// Where its frame ends on the stream.
    end: u64,
    number: u64,
}

impl Lane {
    /// Begins the lane with this index on a new stream. The indices are the priorities, and then the keyed lane.
    /// `unpacks` comes from the receiver's hello.
    pub(super) fn new(index: usize, series: u64, mut stream: LinkStream, config: &PeerConfig, unpacks: u8) -> Self {
        let (head, reply_len_max) = match Priority::ALL.get(index) {
            Some(priority) => {
                stream.send.set_priority(priority.of_stream());
                (wire::lane(*priority, series), 0)
            }
            None => (keyed::lane(series), config.message_len_max),
        };
        Self {
            stream,
            reader: FrameBuffer::default(),
            bytes_buffered: head.len() as u64,
            bytes_written: 0,
            pieces: VecDeque::from([head]),
            batch: BytesMut::new(),
            writing: VecDeque::new(),
            window: config.window(index),
            reply_len_max,
            in_flight: VecDeque::new(),
            unsettled: 0,
            in_flight_bytes: 0,
            next_number: 1,
            unpacks,
        }
    }

    /// Whether a message of this length may be written now. One that exceeds the window by itself is sent alone.
    pub(super) fn is_ready_for(&self, len: usize) -> bool {
        let in_flight = self.unsettled + self.writing.len();
        let room = in_flight < self.window.len && self.in_flight_bytes + len <= self.window.bytes;
        // The simulator may shrink the window to one message. That cannot stall the lane for good, because each settled
        // message triggers another look.
        let full = in_flight > 0 && cluster_sites::buggify!(crate::sites::WINDOW_OF_ONE);
        let unwritten = self.bytes_buffered - self.bytes_written;
        // Little is handed over at a time, so that little has to be put back when the link ends. Long messages go
        // alone.
        (self.writing.is_empty() || unwritten + (len as u64) < BATCH_BYTES_MAX) && !full && (room || in_flight == 0)
    }

    /// Starts to write a message. Its number must be higher than all before it, or the receiver takes it for a
    /// duplicate. `stamp` is `now` on the link's clock, and is sent only on the keyed lane.
    pub(super) fn write(&mut self, queued: QueuedMessage, number: u64, now: Instant, stamp: u64) {
        let Message { channel, body, headers, checksum, is_packed, .. } = &queued.message;
        // The receiver counts messages itself, so only a gap is announced.
        if number != self.next_number {
            let frame = wire::number(number);
            self.bytes_buffered += frame.len() as u64;
            self.batch.extend_from_slice(&frame);
        }
        self.next_number = number + 1;
        // A batch that grew by doubling would be copied as much again.
        if self.writing.len() == RESERVE_AFTER {
            self.batch.reserve(usize::try_from(BATCH_BYTES_MAX).unwrap_or(0));
        }
        let before = self.batch.len();
        // It may have been packed for an earlier process of the peer, and this one may support fewer formats. Then it
        // is unpacked here, or sent as it is if that fails.
        let is_readable = !is_packed || compression::is_read_by(body, self.unpacks);
        let plain = if is_readable { None } else { compression::unpack(body).ok() };
        let kind = if *is_packed && plain.is_none() { wire::KIND_PACKED_MESSAGE } else { wire::KIND_MESSAGE };
        let payload = plain.as_ref().unwrap_or(body);
        // Either branch appends the frame to `batch`, except for a long body, which it returns to be written without a
        // copy.
        let long = if let Some(key) = queued.message.order_key {
            // The receiver tells a request from a message by `deadline_ms`: 0 is a message, and `millis` is at least 1.
            let timeout = queued.message.time_to_live.filter(|_| queued.message.is_request);
            let [head, long] = keyed::item(&keyed::Item {
                channel: *channel,
                priority: queued.message.priority,
                is_packed: kind == wire::KIND_PACKED_MESSAGE,
                is_withdrawable: queued.withdrawal.is_some(),
                key,
                stamp,
                deadline_ms: timeout.map_or(0, |timeout| millis(timeout.saturating_sub(now.since(queued.queued_at)))),
                reply_len_max: u32::try_from(self.reply_len_max).unwrap_or(u32::MAX),
                headers: headers.clone(),
                checksum: *checksum,
                body: payload.clone(),
            });
            self.batch.extend_from_slice(&head);
            (!long.is_empty()).then_some(long)
        } else {
            wire::add_message(&mut self.batch, kind, *channel, headers, *checksum, payload)
        };
        self.bytes_buffered += (self.batch.len() - before) as u64;
        if let Some(long) = long {
            self.bytes_buffered += long.len() as u64;
            self.flush_batch();
            self.pieces.push_back(long);
        }
        // The window counts the body as it was queued, even if it was unpacked above, because `settle` subtracts that.
        self.in_flight_bytes += body.len();
        self.writing.push_back(Writing { queued: Some(queued), end: self.bytes_buffered, number });
    }

    /// Tells the receiver that the caller of a request has gone. The request still gets an outcome.
    pub(super) fn withdraw(&mut self, number: u64) {
        let frame = keyed::withdrawal(number);
        self.bytes_buffered += frame.len() as u64;
        self.batch.extend_from_slice(&frame);
    }

    fn flush_batch(&mut self) {
        if !self.batch.is_empty() {
            self.pieces.push_back(self.batch.split().freeze());
        }
    }

    pub(super) const fn in_flight(&self) -> usize {
        self.unsettled
    }

    /// Whether nothing is being written or in flight.
    pub(super) fn is_quiet(&self) -> bool {
        self.writing.is_empty() && self.unsettled == 0
    }

    /// Tells the receiver that nothing more comes.
    pub(super) fn finish(mut self) {
        self.stream.send.finish();
    }

    /// Ends the lane. Returns the messages that were not written in full, which certainly did not arrive, and those in
    /// flight with their numbers; both in order.
    pub(super) fn into_unsettled(self) -> (Vec<QueuedMessage>, Vec<(u64, QueuedMessage)>) {
        let in_flight = self.in_flight.into_iter().filter_map(|(number, queued)| Some((number, queued?)));
        (self.writing.into_iter().filter_map(|writing| writing.queued).collect(), in_flight.collect())
    }

    /// Writes what there is to write, and reads the receiver's answers.
    pub(super) fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        if let Poll::Ready(step) = self.poll_read(cx) {
            return Poll::Ready(step);
        }
        let outcome = self.poll_write(cx);
        let mut has_written = false;
        while self.writing.front().is_some_and(|writing| writing.end <= self.bytes_written)
            && let Some(Writing { queued, number, .. }) = self.writing.pop_front()
        {
            self.unsettled += usize::from(queued.is_some());
            self.in_flight.push_back((number, queued));
            has_written = true;
        }
        match outcome {
            Poll::Ready(Err(error)) => Poll::Ready(Step::Failed(error.into())),
            _ if has_written => Poll::Ready(Step::Written),
            _ => Poll::Pending,
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.pieces.is_empty() {
                self.flush_batch();
            }
            let Some(piece) = self.pieces.front_mut() else { break };
            let written = ready!(std::pin::Pin::new(&mut *self.stream.send).poll_write(cx, piece))?;
            self.bytes_written += written as u64;
            piece.advance(written);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        loop {
            match self.reader.take(ACK_LEN_MAX + self.reply_len_max) {
                Ok(Some((kind, body))) => match self.handle_frame(kind, body) {
                    Some(step) => return Poll::Ready(step),
                    None => continue,
                },
                Ok(None) => {}
                Err(error) => return Poll::Ready(Step::Failed(error.into())),
            }
            match ready!(self.reader.poll_fill(cx, &mut *self.stream.recv)) {
                Ok(true) => {}
                Ok(false) => return Poll::Ready(Step::Failed(io::Error::from(io::ErrorKind::UnexpectedEof).into())),
                Err(error) => return Poll::Ready(Step::Failed(error.into())),
            }
        }
    }

    /// Handles a frame from the receiver. `None` for a detail, and if this version does not know its kind.
    fn handle_frame(&mut self, kind: u16, body: Bytes) -> Option<Step> {
        match kind {
            wire::KIND_SETTLED => Some(match wire::read_settled(body) {
                // The receiver may by mistake name a number that is not in flight. That does no harm.
                Ok(numbers) => {
                    Step::Settled(numbers.into_iter().filter_map(|(n, code)| self.settle(n, code)).collect())
                }
                Err(error) => Step::Failed(error),
            }),
            wire::KIND_DETAIL => {
                keyed::read_detail(body).map(|detail| self.note_detail(detail)).err().map(Step::Failed)
            }
            wire::KIND_GOAWAY => Some(Step::GoAway),
            found if wire::is_known(found) => {
                Some(Step::Failed(FrameError::Unexpected { found, wanted: "an acknowledgement" }))
            }
            _ => None,
        }
    }

    /// Keeps a reason or a reply with its message, whose outcome follows.
    fn note_detail(&mut self, (number, code, detail, checksum): (u64, CloseCode, Bytes, Option<Checksum>)) {
        let queued = match self.in_flight.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(at) => Some(&mut self.in_flight[at].1),
            Err(_) => self.writing.iter_mut().find(|writing| writing.number == number).map(|it| &mut it.queued),
        };
        if let Some(Some(queued)) = queued {
            queued.outcome.detail = Some(Box::new((code, detail, checksum)));
        }
    }

    /// Takes the message with this number off the lane.
    fn settle(&mut self, number: u64, code: CloseCode) -> Option<(QueuedMessage, CloseCode)> {
        if let Ok(at) = self.writing.binary_search_by_key(&number, |writing| writing.number) {
            // Refused because of its length, which the receiver reads first.
            let queued = self.writing[at].queued.take()?;
            self.in_flight_bytes -= queued.message.body.len();
            return Some((queued, code));
        }
        // Most are settled in order.
        let at = match self.in_flight.front() {
            Some((first, _)) if *first == number => 0,
            _ => self.in_flight.binary_search_by_key(&number, |(number, _)| *number).ok()?,
        };
        let queued = self.in_flight[at].1.take()?;
        self.unsettled -= 1;
        while self.in_flight.front().is_some_and(|(_, queued)| queued.is_none()) {
            self.in_flight.pop_front();
        }
        // Behind one message that takes long, the settled ones would pile up.
        if self.in_flight.len() > 2 * self.unsettled + 64 {
            self.in_flight.retain(|(_, queued)| queued.is_some());
        }
        self.in_flight_bytes -= queued.message.body.len();
        Some((queued, code))
    }
}
