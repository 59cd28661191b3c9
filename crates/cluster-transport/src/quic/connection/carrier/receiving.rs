//! Takes the peer's records in order and once each, whether they come over TCP or again over QUIC, and acknowledges them.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use cluster_types::internal::sync::Mutex;
use quinn::{AsyncTimer, Runtime};
use tokio::io::AsyncReadExt;

use super::buffers::Buffers;
use super::inbox::Inboxes;
use super::record::{self, HEAD_LEN, Head, RecordError};
use super::secrets::Keys;
use super::socket::CarrierSocket;
use super::{BATCH_LEN, Carrier, TRANSFER_BATCH_LEN};
use crate::quic::config::WINDOW_MIN;
use crate::quic::connection::credit::{Reporter, Signal};
use crate::quic::tasks::Tasks;

/// Each acknowledgement costs a packet, so records are acknowledged after so many bytes, or this long after the first.
const ACKNOWLEDGE_LEN: usize = 512 << 10;
const ACKNOWLEDGE_DELAY: Duration = Duration::from_millis(10);

/// A reader that lacks fewer bytes wakes at the first, which saves setting the option.
const WAKE_LEN_MIN: usize = 16 << 10;

#[derive(Debug)]
pub(super) struct Receiver {
    pub(super) inboxes: Arc<Inboxes>,
    reporter: Arc<Reporter>,
    /// Locked for one record.
    keys: Mutex<Keys>,
    /// Records that are in their inboxes, and how many of them the peer has been told of.
    count: AtomicU64,
    acknowledged: AtomicU64,
}

impl Receiver {
    pub(super) fn new(
        keys: Keys,
        buffers: &Arc<Buffers>,
        reporter: &Arc<Reporter>,
        has_dialled: bool,
        window: u64,
    ) -> Self {
        Self {
            inboxes: Inboxes::new(buffers, has_dialled, window.max(WINDOW_MIN.into()) as usize),
            reporter: Arc::clone(reporter),
            keys: Mutex::new(keys),
            count: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    pub(super) fn take(&self, mut record: Vec<u8>) -> Result<(), RecordError> {
        let number = Head::decode(&record)?.number;
        let mut keys = self.keys.lock();
        match number.cmp(&self.count()) {
            std::cmp::Ordering::Less => return Ok(()),
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => return Err(RecordError::Gap),
        }
        let (place, payload) = record::open(keys.of_record(number), &mut record)?;
        self.inboxes.deposit(place, record, payload)?;
        self.count.store(number + 1, Ordering::Release);
        Ok(())
    }

    pub(super) fn acknowledge(&self) {
        let count = self.count();
        if self.acknowledged.fetch_max(count, Ordering::AcqRel) < count {
            self.reporter.signal(Signal::Received(count));
        }
    }
}

/// Reads the records of one TCP connection. Each goes into a buffer of its own, in which it is opened and waits for
/// its reader.
pub(super) struct Reading {
    tasks: Arc<Tasks>,
    /// What has come of the next record.
    buffer: Vec<u8>,
    /// Its head, once that is complete.
    head: Option<Head>,
    /// As the socket has it.
    wake_len: usize,
    unacknowledged_len: usize,
    acknowledge_at: Option<Pin<Box<dyn AsyncTimer>>>,
}

impl Reading {
    pub(super) fn new(tasks: &Arc<Tasks>) -> Self {
        let tasks = Arc::clone(tasks);
        Self { tasks, buffer: Vec::new(), head: None, wake_len: 1, unacknowledged_len: 0, acknowledge_at: None }
    }

    /// Ready after a batch, when there may be more.
    pub(super) fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
        carrier: &Carrier,
        socket: &mut dyn CarrierSocket,
    ) -> Poll<io::Result<()>> {
        let wakes_by_batch = carrier.is_transfer.load(Ordering::Relaxed) && !carrier.is_slow.load(Ordering::Relaxed);
        let mut len = 0;
        let mut polled = Poll::Ready(Ok(()));
        while len < BATCH_LEN {
            let Poll::Ready(record) = self.poll_record(cx, &carrier.buffers, socket)? else {
                self.set_wake_len(socket, wakes_by_batch)?;
                polled = Poll::Pending;
                break;
            };
            len += record.len();
            if let Err(error) = carrier.receiver.take(record) {
                // Anyone on the path can cause the other errors, and the peer then sends the record again over QUIC.
                if error == RecordError::Overrun {
                    carrier.break_link(&error);
                }
                return Poll::Ready(Err(io::Error::other(error)));
            }
        }
        carrier.bytes[1].fetch_add(len as u64, Ordering::Relaxed);
        self.acknowledge_if_due(cx, &carrier.receiver, len);
        polled
    }

    fn poll_record(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &Buffers,
        socket: &mut dyn CarrierSocket,
    ) -> Poll<io::Result<Vec<u8>>> {
        loop {
            if self.head.is_none() && self.buffer.len() == HEAD_LEN {
                let head = Head::decode(&self.buffer).map_err(io::Error::other)?;
                let mut buffer = buffers.take(head.len + HEAD_LEN);
                buffer.extend_from_slice(&self.buffer);
                self.buffer = buffer;
                self.head = Some(head);
            }
            if let Some(head) = self.head.take_if(|head| self.buffer.len() >= head.len) {
                let next = self.buffer.split_off(head.len);
                return Poll::Ready(Ok(std::mem::replace(&mut self.buffer, next)));
            }
            // The head of the next record comes with the same call.
            let room = self.head.map_or(0, |head| head.len) + HEAD_LEN - self.buffer.len();
            if ready!(pin!(socket.read_buf(&mut (&mut self.buffer).limit(room))).poll(cx))? == 0 {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the peer has closed the carrier",
                )));
            }
        }
    }

    /// On a slow path, waking for each segment would cost more than all else.
    fn set_wake_len(&mut self, socket: &dyn CarrierSocket, wakes_by_batch: bool) -> io::Result<()> {
        let certain = self.head.map_or(0, |head| {
            let following = if wakes_by_batch { head.following.min(TRANSFER_BATCH_LEN) } else { 0 };
            head.len - self.buffer.len() + following
        });
        let wake_len = if certain < WAKE_LEN_MIN { 1 } else { certain };
        if std::mem::replace(&mut self.wake_len, wake_len) != wake_len {
            socket.wake_after(wake_len)?;
        }
        Ok(())
    }

    fn acknowledge_if_due(&mut self, cx: &mut Context<'_>, receiver: &Receiver, len: usize) {
        self.unacknowledged_len += len;
        let is_late = self.acknowledge_at.take_if(|timer| timer.as_mut().poll(cx).is_ready()).is_some();
        if is_late || self.unacknowledged_len >= ACKNOWLEDGE_LEN {
            self.unacknowledged_len = 0;
            receiver.acknowledge();
        } else if self.unacknowledged_len > 0 && self.acknowledge_at.is_none() {
            self.acknowledge_at = Some(self.tasks.new_timer(self.tasks.now() + ACKNOWLEDGE_DELAY));
            self.acknowledge_if_due(cx, receiver, 0);
        }
    }
}
