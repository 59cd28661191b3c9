//! The way out for a connection that has much in flight: a [sibling](super::siblings), whose small buffer limits what
//! it queues in this host, and the packets that are not in that buffer yet.
//!
//! quinn hands over at most ten packets at once, and the system takes over 40 for nearly the same cost. So batches are
//! joined here while the connection's task has more to send. Nothing stays once the task yields, unless the buffer is
//! full.
//!
//! quinn does not tell the socket which connection sends. The task therefore lends its outbox to its thread for each
//! poll.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quinn::udp::{EcnCodepoint, Transmit};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{Instant, Sleep};

use super::siblings::Owned;
use super::{FULL_FOR, NodeSocket, batches};
use crate::quic::offload;

/// A connection with less in flight cannot queue much, and has too few packets to join.
const BUSY_FROM: u64 = 32 * 1024;

/// An outbox is closed by the first poll after its connection has not been busy for this long.
const KEPT_FOR: Duration = Duration::from_secs(1);

/// quinn sends 20 packets in a poll, so these fill the longest call.
const POLLS_MAX: usize = 3;

thread_local! {
    static LENT: RefCell<Lent> = const { RefCell::new(Lent::Nothing) };
    /// Whether the connection that has built the latest batch on this thread is busy.
    static IS_BUSY: Cell<bool> = const { Cell::new(false) };
    /// Whether the connection that is being polled has lately waited for room in its outbox's buffer.
    static IS_HELD_BACK: Cell<bool> = const { Cell::new(false) };
}

enum Lent {
    /// No task of quinn's is being polled.
    Nothing,
    Empty,
    Outbox(Box<Outbox>),
}

/// Notes how many bytes the connection has in flight whose batch quinn sends next.
pub(in crate::quic) fn note_in_flight(bytes: u64) {
    IS_BUSY.set(bytes >= BUSY_FROM);
}

pub(super) fn is_busy() -> bool {
    IS_BUSY.get()
}

/// Whether the host, and not the congestion window, limits the connection that is being polled.
pub(in crate::quic) fn is_held_back() -> bool {
    IS_HELD_BACK.get()
}

/// Whether a task's poll has ended because of a limit of quinn's, so that another would send more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::quic) enum Polled {
    HasMore,
    Waits,
}

/// Where a task keeps its outbox between polls.
#[derive(Default)]
pub(in crate::quic) struct Slot(Option<Box<Outbox>>);

impl Slot {
    /// Calls `poll`, repeatedly if that lengthens a call to the system, and then sends what is held.
    pub(in crate::quic) fn lend(&mut self, waker: &Waker, mut poll: impl FnMut() -> Polled) {
        self.0.iter_mut().for_each(|outbox| outbox.resume(waker));
        IS_HELD_BACK.set(self.0.as_ref().is_some_and(|outbox| outbox.is_held_back));
        IS_BUSY.set(false);
        LENT.set(self.0.take().map_or(Lent::Empty, Lent::Outbox));
        let can_grow = || LENT.with_borrow(|lent| matches!(lent, Lent::Outbox(outbox) if outbox.has_partial_call()));
        let mut polled = poll();
        for _ in 1..POLLS_MAX {
            if polled == Polled::Waits || !can_grow() {
                break;
            }
            polled = poll();
        }
        IS_HELD_BACK.set(false);
        IS_BUSY.set(false);
        if let Lent::Outbox(mut outbox) = LENT.replace(Lent::Nothing) {
            outbox.pause(waker, polled);
            self.0 = outbox.is_needed().then_some(outbox);
        }
    }

    /// Forgets what belongs to the runtime that the task has left.
    pub(in crate::quic) fn note_moved(&mut self) {
        self.0.iter_mut().for_each(|outbox| outbox.retry = None);
    }
}

/// Passes packets to the outbox of the connection that is being polled, which gets one if it is busy. `None` if they
/// are for the shared socket.
pub(super) fn send(socket: &NodeSocket, first: &UdpSocket, transmit: &Transmit<'_>) -> Option<io::Result<()>> {
    LENT.with_borrow_mut(|lent| {
        if matches!(lent, Lent::Empty) && IS_BUSY.get() {
            *lent = Lent::Outbox(Outbox::open(socket, first)?);
        }
        let Lent::Outbox(outbox) = lent else { return None };
        Some(outbox.push(transmit))
    })
}

/// Whether the outbox of the connection that is being polled takes packets, if there is one. A full one wakes its task.
pub(super) fn has_room() -> Option<bool> {
    LENT.with_borrow(|lent| if let Lent::Outbox(outbox) = lent { Some(!outbox.is_full) } else { None })
}

/// What the packets of one call have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Envelope {
    destination: SocketAddr,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    packet_len: usize,
    is_split: bool,
}

impl Envelope {
    fn of(transmit: &Transmit<'_>) -> Self {
        let Transmit { destination, ecn, src_ip, contents, segment_size } = *transmit;
        let is_split = segment_size.is_none() || offload::must_split(contents.len());
        Self { destination, ecn, src_ip, packet_len: segment_size.unwrap_or(contents.len()).max(1), is_split }
    }

    fn call_len(self) -> usize {
        self.packet_len * if self.is_split { 1 } else { batches::packets_per_call(self.packet_len) }
    }
}

struct Outbox {
    shared: Arc<NodeSocket>,
    sibling: Arc<Owned>,
    held: Vec<u8>,
    /// That of the held packets, while there are any.
    envelope: Option<Envelope>,
    is_full: bool,
    /// Set when the buffer is full, until quinn has sent all that it may.
    is_held_back: bool,
    /// Ends the wait for room, because the runtime that reports it may be blocked.
    retry: Option<Pin<Box<Sleep>>>,
    /// Whether the batch that quinn keeps while the buffer is full must be split.
    splits: bool,
    was_busy: bool,
    busy_at: Instant,
}

impl Outbox {
    fn open(socket: &NodeSocket, first: &UdpSocket) -> Option<Box<Self>> {
        Some(Box::new(Self {
            shared: socket.this.get()?.upgrade()?,
            sibling: socket.siblings.open_owned(&first.into(), &socket.runtime())?,
            held: Vec::new(),
            envelope: None,
            is_full: false,
            is_held_back: false,
            retry: None,
            splits: false,
            was_busy: true,
            busy_at: Instant::now(),
        }))
    }

    fn has_partial_call(&self) -> bool {
        self.envelope.is_some() && !self.is_full
    }

    fn push(&mut self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.was_busy |= IS_BUSY.get();
        let (envelope, packets) = (Envelope::of(transmit), transmit.contents);
        let call_len = envelope.call_len();
        if self.envelope != Some(envelope) || self.held.len() + packets.len() > call_len {
            self.flush();
        }
        if self.is_full {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        // Only the last packet of a call may be short.
        let fits_again = self.held.len() + 2 * packets.len() <= call_len;
        let can_grow = fits_again && packets.len().is_multiple_of(envelope.packet_len);
        let sent = if can_grow || self.envelope.is_some() { 0 } else { self.send(envelope, packets) };
        if sent < packets.len() {
            self.held.extend_from_slice(&packets[sent..]);
            self.envelope = Some(envelope);
        }
        if !can_grow {
            self.flush();
        }
        Ok(())
    }

    fn flush(&mut self) {
        let Some(envelope) = self.envelope.filter(|_| !self.is_full) else { return };
        let mut held = std::mem::take(&mut self.held);
        held.drain(..self.send(envelope, &held));
        self.envelope = (!held.is_empty()).then_some(envelope);
        self.held = held;
    }

    /// Sends until the buffer is full. Returns how many bytes are gone.
    fn send(&mut self, envelope: Envelope, packets: &[u8]) -> usize {
        let Envelope { destination, ecn, src_ip, packet_len, .. } = envelope;
        let call_len = envelope.call_len();
        let sibling = self.sibling.lock();
        let Some(io) = &*sibling else { return packets.len() };
        for (calls, contents) in packets.chunks(call_len).enumerate() {
            let transmit = Transmit { destination, ecn, src_ip, contents, segment_size: Some(packet_len) };
            let (send, mut was_tried) = (|| batches::send_call(&self.shared.state, &io.into(), &transmit), false);
            // After a failure in here, the runtime reports when there is room. It may not know yet that there is some.
            let sent = io.try_io(Interest::WRITABLE, || {
                was_tried = true;
                send()
            });
            match if was_tried { sent } else { send() } {
                Ok(()) => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                    (self.is_full, self.is_held_back) = (true, true);
                    return calls * call_len;
                }
                Err(e) => self.shared.note_unsent(destination, &e),
            }
        }
        packets.len()
    }

    /// Whether sending is worth another try. Otherwise the waker is called when it is.
    fn is_room_likely(&mut self, waker: &Waker) -> bool {
        let cx = &mut Context::from_waker(waker);
        // An error means that the runtime which would report room has ended.
        let is_reported =
            self.sibling.lock().as_ref().is_none_or(|io| matches!(io.poll_send_ready(cx), Poll::Ready(Ok(()))));
        is_reported
            || self.retry.get_or_insert_with(|| Box::pin(tokio::time::sleep(FULL_FOR))).as_mut().poll(cx).is_ready()
    }

    /// Before a poll.
    fn resume(&mut self, waker: &Waker) {
        offload::replace_decision(self.splits);
        if self.is_full && self.is_room_likely(waker) {
            (self.is_full, self.retry) = (false, None);
            self.flush();
        }
    }

    /// After a poll.
    fn pause(&mut self, waker: &Waker, polled: Polled) {
        self.flush();
        self.splits = offload::replace_decision(false);
        if !self.is_full && polled == Polled::Waits {
            self.is_held_back = false;
        }
        if self.is_full && self.is_room_likely(waker) {
            waker.wake_by_ref();
        }
    }

    fn is_needed(&mut self) -> bool {
        let now = Instant::now();
        if std::mem::take(&mut self.was_busy) || self.is_full {
            self.busy_at = now;
        }
        now < self.busy_at + KEPT_FOR
    }
}
