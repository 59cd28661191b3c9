//! Turns the writes of streams into records, sends those by priority, and keeps them until they are acknowledged.
//!
//! A write is copied once, into the buffer in which its record is then sealed, sent and kept.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use cluster_types::internal::sync::Mutex;
use quinn::Runtime;

use super::buffers::Buffers;
use super::record::{self, HEAD_LEN, OVERHEAD, PAYLOAD_MAX, Place};
use super::secrets::Keys;
use super::socket::CarrierSocket;
use super::{BATCH_LEN, TRANSFER_BATCH_LEN};
use crate::quic::connection::credit::{Reporter, Signal};
use crate::quic::connection::joining::Joiner;
use crate::quic::tasks::Tasks;
use crate::transport::StreamPriority;

/// What 25 Gbit/s carry in the longest round trip that gets a carrier.
const UNACKNOWLEDGED_MAX: usize = 16 << 20;

/// Records in one call to the system.
const RECORDS_PER_CALL: usize = 64;

const PRIORITIES: usize = StreamPriority::High as usize + 1;

/// A write to a stream.
#[derive(Debug, Clone, Copy)]
pub(in crate::quic::connection) struct Write<'a> {
    pub(in crate::quic::connection) stream: u64,
    /// How much of the stream has gone to quinn.
    pub(in crate::quic::connection) position: u64,
    pub(in crate::quic::connection) priority: StreamPriority,
    /// Whether it is worth carrying for its own sake.
    pub(in crate::quic::connection) is_large: bool,
    /// Not empty.
    pub(in crate::quic::connection) bytes: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::quic::connection) enum Route {
    /// The carrier has taken so many bytes.
    Carried(usize),
    /// The write goes to quinn. The peer has all that was carried of its stream.
    Direct,
}

#[derive(Debug)]
pub(super) struct Sender {
    buffers: Arc<Buffers>,
    reporter: Arc<Reporter>,
    tasks: Arc<Tasks>,
    /// Locked before the queue, and while records are sealed or written.
    wire: Mutex<Wire>,
    queue: Mutex<Queue>,
}

/// The records that writers may still add to.
#[derive(Debug, Default)]
struct Queue {
    /// Whether records go over TCP.
    is_open: bool,
    /// Until then, writes go to quinn even if the carrier is open. The records that it has still go over TCP.
    avoided_until: Option<Instant>,
    is_transfer: bool,
    /// The streams that have records, queued or unacknowledged.
    streams: BTreeMap<u64, Outgoing>,
    /// For each priority, the streams whose records are next, once for each record.
    turns: [VecDeque<u64>; PRIORITIES],
    len: usize,
    /// That of the task, while it waits for a record or an acknowledgement.
    task: Option<Waker>,
    /// That of a transfer's writer, which waits for room whichever stripe is next.
    transfer: Option<Waker>,
}

#[derive(Debug, Default)]
struct Outgoing {
    position: u64,
    priority: StreamPriority,
    queued: VecDeque<Record>,
    unacknowledged: usize,
    /// The length of its last record, by which the next is allocated.
    last_len: usize,
    writer: Option<Waker>,
}

#[derive(Debug)]
struct Record {
    buffer: Vec<u8>,
    stream: u64,
    position: u64,
    /// Set in a stream's last record: its QUIC half, which is finished when the record is acknowledged.
    end: Option<Arc<Joiner>>,
}

impl Record {
    /// Adds what fits of `bytes` to the payload, and returns its length.
    fn append(&mut self, bytes: &[u8], buffers: &Buffers) -> usize {
        let len = bytes.len().min(HEAD_LEN + PAYLOAD_MAX - self.buffer.len());
        let needed = record::sealed_len(&self.buffer) + len;
        if self.buffer.capacity() < needed {
            let mut larger = buffers.take(record::LEN_MAX.min(2 * needed));
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
        self.buffer.extend_from_slice(&bytes[..len]);
        len
    }
}

/// The sealed records. All counts are of records since the link began.
#[derive(Debug)]
struct Wire {
    keys: Keys,
    /// The attempt that may write.
    attempt: Option<u64>,
    unacknowledged: VecDeque<Record>,
    unacknowledged_len: usize,
    acknowledged: u64,
    acknowledged_len: u64,
    /// How many of `unacknowledged` are written whole, and the bytes of the next.
    written: (usize, usize),
    /// As the attempt's socket has it, or 0.
    unsent_limit: usize,
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl Queue {
    fn is_avoided(&mut self, tasks: &Tasks) -> bool {
        self.avoided_until.take_if(|until| *until <= tasks.now());
        self.avoided_until.is_some()
    }

    fn takes_writes(&mut self, tasks: &Tasks) -> bool {
        self.is_open && !self.is_avoided(tasks)
    }

    const fn batch_len(&self) -> usize {
        if self.is_transfer { TRANSFER_BATCH_LEN } else { BATCH_LEN }
    }

    /// Takes the records that are next, until they have `len` bytes.
    fn take(&mut self, len: usize) -> Vec<Record> {
        let mut batch = Vec::new();
        let rest = self.len.saturating_sub(len);
        while self.len > rest
            && let Some(stream) = self.turns.iter_mut().rev().find_map(VecDeque::pop_front)
        {
            // A stream that was reset leaves its turns behind.
            let Some(outgoing) = self.streams.get_mut(&stream) else { continue };
            let Some(record) = outgoing.queued.pop_front() else { continue };
            outgoing.unacknowledged += 1;
            outgoing.last_len = record.buffer.len();
            wake(&mut outgoing.writer);
            self.len -= record.buffer.len();
            batch.push(record);
        }
        wake(&mut self.transfer);
        batch
    }

    /// Returns the stream's last record, which is a new one with room for `new_len` bytes if that is given.
    fn last_record(&mut self, stream: u64, buffers: &Buffers, new_len: Option<usize>) -> &mut Record {
        let outgoing = self.streams.get_mut(&stream).expect("the caller has entered it");
        if let Some(len) = new_len {
            let mut buffer = buffers.take(len + OVERHEAD);
            record::begin(&mut buffer);
            self.len += buffer.len();
            outgoing.queued.push_back(Record { buffer, stream, position: outgoing.position, end: None });
            self.turns[outgoing.priority as usize].push_back(stream);
            wake(&mut self.task);
        }
        outgoing.queued.back_mut().expect("the caller has asked for one if there was none")
    }
}

impl Wire {
    fn seal(&mut self, batch: Vec<Record>) {
        let mut following: usize = batch.iter().map(|record| record::sealed_len(&record.buffer)).sum();
        self.unacknowledged_len += following;
        for mut record in batch {
            let number = self.acknowledged + self.unacknowledged.len() as u64;
            let place = Place { stream: record.stream, position: record.position, is_end: record.end.is_some() };
            following -= record::sealed_len(&record.buffer);
            record::seal(self.keys.of_record(number), &mut record.buffer, place, number, following);
            self.unacknowledged.push_back(record);
        }
    }

    /// Ready once all sealed records are written.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut dyn CarrierSocket,
        sent: &AtomicU64,
    ) -> Poll<io::Result<()>> {
        while self.written.0 < self.unacknowledged.len() {
            let unwritten = self.unacknowledged.range(self.written.0..).take(RECORDS_PER_CALL);
            let mut slices: Vec<IoSlice<'_>> = unwritten.map(|record| IoSlice::new(&record.buffer)).collect();
            slices[0].advance(self.written.1);
            let len = ready!(Pin::new(&mut *socket).poll_write_vectored(cx, &slices))?;
            sent.fetch_add(len as u64, Ordering::Relaxed);
            self.written.1 += len;
            while let Some(record) = self.unacknowledged.get(self.written.0)
                && record.buffer.len() <= self.written.1
            {
                self.written = (self.written.0 + 1, self.written.1 - record.buffer.len());
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the sealed records over QUIC, from this one on.
    fn report_from(&mut self, first: usize, reporter: &Reporter) {
        for record in self.unacknowledged.range(first..) {
            reporter.signal(Signal::Record(record.buffer.clone()));
        }
        self.written = (self.unacknowledged.len(), 0);
    }
}

impl Sender {
    pub(super) fn new(keys: Keys, buffers: &Arc<Buffers>, reporter: &Arc<Reporter>, tasks: &Arc<Tasks>) -> Self {
        let wire = Wire {
            keys,
            attempt: None,
            unacknowledged: VecDeque::new(),
            unacknowledged_len: 0,
            acknowledged: 0,
            acknowledged_len: 0,
            written: (0, 0),
            unsent_limit: 0,
        };
        Self {
            buffers: Arc::clone(buffers),
            reporter: Arc::clone(reporter),
            tasks: Arc::clone(tasks),
            wire: Mutex::new(wire),
            queue: Mutex::default(),
        }
    }

    pub(super) fn takes_writes(&self) -> bool {
        self.queue.lock().takes_writes(&self.tasks)
    }

    /// Takes no writes for so long, whichever attempt runs.
    pub(super) fn avoid_for(&self, span: Duration) {
        self.queue.lock().avoided_until = Some(self.tasks.now() + span);
    }

    pub(super) fn is_avoided(&self) -> bool {
        self.queue.lock().is_avoided(&self.tasks)
    }

    /// How many records have been sealed, and how many acknowledged.
    pub(super) fn counts(&self) -> (u64, u64) {
        let wire = self.wire.lock();
        (wire.acknowledged + wire.unacknowledged.len() as u64, wire.acknowledged)
    }

    /// The same in bytes.
    pub(super) fn lens(&self) -> (u64, u64) {
        let wire = self.wire.lock();
        (wire.acknowledged_len + wire.unacknowledged_len as u64, wire.acknowledged_len)
    }

    pub(super) fn carry_transfer(&self) {
        self.queue.lock().is_transfer = true;
    }

    /// Lets an attempt write.
    pub(super) fn begin(&self, attempt: u64) {
        let wire = &mut *self.wire.lock();
        wire.attempt = Some(attempt);
        wire.unsent_limit = 0;
    }

    pub(super) fn route(&self, cx: &Context<'_>, write: Write<'_>) -> Poll<Route> {
        let queue = &mut *self.queue.lock();
        let is_full = queue.len >= queue.batch_len();
        let takes_writes = queue.takes_writes(&self.tasks);
        let last_len = match queue.streams.get_mut(&write.stream) {
            Some(outgoing) => {
                if takes_writes
                    && let Some(last) = outgoing.queued.back_mut()
                    && let len @ 1.. = last.append(write.bytes, &self.buffers)
                {
                    queue.len += len;
                    return Poll::Ready(Route::Carried(len));
                }
                // Each stream may always queue one record, so that a busy one does not keep the others out.
                if !takes_writes || is_full && !outgoing.queued.is_empty() {
                    outgoing.writer = Some(cx.waker().clone());
                    return Poll::Pending;
                }
                outgoing.queued.back().map_or(outgoing.last_len, |last| last.buffer.len())
            }
            None if takes_writes && write.is_large => 0,
            None => return Poll::Ready(Route::Direct),
        };
        if is_full && queue.is_transfer {
            queue.transfer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let Write { stream, position, priority, bytes, .. } = write;
        queue.streams.entry(stream).or_insert_with(|| Outgoing { position, priority, ..Outgoing::default() });
        let room = bytes.len().max(last_len).min(PAYLOAD_MAX);
        let len = queue.last_record(stream, &self.buffers, Some(room)).append(bytes, &self.buffers);
        queue.len += len;
        Poll::Ready(Route::Carried(len))
    }

    pub(super) fn finish(&self, stream: u64, joiner: &Arc<Joiner>) -> bool {
        let mut queue = self.queue.lock();
        let Some(outgoing) = queue.streams.get(&stream) else { return false };
        let new_len = outgoing.queued.is_empty().then_some(0);
        queue.last_record(stream, &self.buffers, new_len).end = Some(Arc::clone(joiner));
        let is_open = queue.is_open;
        drop(queue);
        if !is_open {
            let wire = &mut *self.wire.lock();
            let first = wire.unacknowledged.len();
            self.report_queued(wire, first);
        }
        true
    }

    pub(super) fn reset(&self, stream: u64) {
        let queue = &mut *self.queue.lock();
        let Some(outgoing) = queue.streams.get_mut(&stream) else { return };
        for record in std::mem::take(&mut outgoing.queued) {
            queue.len -= record.buffer.len();
            self.buffers.put_back(record.buffer);
        }
        if outgoing.unacknowledged == 0 {
            queue.streams.remove(&stream);
        }
        wake(&mut queue.transfer);
    }

    /// Takes no more writes, and sends over QUIC all that is not acknowledged.
    pub(super) fn fall_back(&self) {
        let wire = &mut *self.wire.lock();
        wire.attempt = None;
        let was_open = std::mem::take(&mut self.queue.lock().is_open);
        // Otherwise those that are sealed have gone over QUIC already.
        let first = if was_open { 0 } else { wire.unacknowledged.len() };
        self.report_queued(wire, first);
    }

    /// Sends over QUIC the sealed records from `first` on, and the queued ones, unless TCP has taken over again.
    fn report_queued(&self, wire: &mut Wire, first: usize) {
        let mut queue = self.queue.lock();
        if queue.is_open {
            return;
        }
        let batch = queue.take(usize::MAX);
        drop(queue);
        wire.seal(batch);
        wire.report_from(first, &self.reporter);
    }

    /// Notes how many records the peer has. Returns the streams whose end is among the new ones.
    pub(super) fn note_received(&self, count: u64) -> Vec<Arc<Joiner>> {
        let wire = &mut *self.wire.lock();
        let new = usize::try_from(count.saturating_sub(wire.acknowledged)).unwrap_or(usize::MAX).min(wire.written.0);
        let queue = &mut *self.queue.lock();
        if !queue.is_open || wire.unacknowledged_len >= UNACKNOWLEDGED_MAX {
            wake(&mut queue.task);
        }
        wire.acknowledged += new as u64;
        wire.written.0 -= new;
        let mut ended = Vec::new();
        for record in wire.unacknowledged.drain(..new) {
            wire.unacknowledged_len -= record.buffer.len();
            wire.acknowledged_len += record.buffer.len() as u64;
            ended.extend(record.end);
            if queue.is_open {
                self.buffers.put_back(record.buffer);
            }
            let outgoing = queue.streams.get_mut(&record.stream).expect("it stays while it has records");
            outgoing.unacknowledged -= 1;
            if outgoing.unacknowledged == 0 && outgoing.queued.is_empty() {
                wake(&mut outgoing.writer);
                queue.streams.remove(&record.stream);
            }
        }
        ended
    }

    /// Seals and writes at most one batch. Ready if another may follow at once.
    pub(super) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        attempt: u64,
        socket: &mut dyn CarrierSocket,
        sent: &AtomicU64,
    ) -> Poll<io::Result<()>> {
        let wire = &mut *self.wire.lock();
        if wire.attempt != Some(attempt) {
            return Poll::Ready(Err(io::Error::other("another carrier has replaced it")));
        }
        ready!(wire.poll_write(cx, socket, sent))?;
        let mut queue = self.queue.lock();
        // Records that are on their way over QUIC must not be overtaken.
        queue.is_open |= wire.unacknowledged.is_empty();
        let batch_len = queue.batch_len();
        let may_send = queue.is_open && wire.unacknowledged_len < UNACKNOWLEDGED_MAX;
        let batch = if may_send { queue.take(batch_len) } else { Vec::new() };
        let has_more = may_send && queue.len > 0;
        if !has_more {
            queue.task = Some(cx.waker().clone());
        }
        drop(queue);
        // A record of higher priority cannot pass what the system holds.
        if std::mem::replace(&mut wire.unsent_limit, 2 * batch_len) != 2 * batch_len {
            socket.limit_unsent(2 * batch_len)?;
        }
        wire.seal(batch);
        ready!(wire.poll_write(cx, socket, sent))?;
        if has_more { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
