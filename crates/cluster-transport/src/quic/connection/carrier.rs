//! A *carrier* is a TCP connection that takes the large writes of one link between members. quinn pays for each packet
//! of 1,500 bytes, and the system's TCP for each 64 KiB.
//!
//! Streams, credit, identity and the link's end remain QUIC's. A carrier only inserts bytes into a stream: each
//! [`record`] names the stream, and the position in its QUIC data at which the bytes belong. A writer returns to
//! QUIC once all its records are acknowledged, so a reader never meets QUIC data ahead of an insertion.
//!
//! Records are kept until they are acknowledged. If the TCP connection ends or stalls, they are sent again among the
//! link's [reports](super::credit), so no stream notices. This file decides when a link has a carrier.

mod buffers;
mod greeting;
mod inbox;
mod receiving;
mod record;
mod registry;
mod secrets;
mod sending;
mod socket;
mod starvation;
mod supervision;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use cluster_types::internal::sync::Mutex;
use futures_util::future::{AbortHandle, abortable};
use quinn::{Runtime, VarInt};
use tokio::sync::OwnedSemaphorePermit;

use super::credit::{Reporter, Signal};
use super::joining::Joiner;
use crate::quic::tasks::Mover;
use crate::spawn::Spawner;
use crate::transport::CloseCode;
use buffers::Buffers;
pub(in crate::quic) use greeting::PREFIX;
pub(super) use inbox::{InboxGuard, Next};
use receiving::{Reading, Receiver};
pub use record::check_record;
pub(in crate::quic) use registry::Carriers;
use secrets::Secrets;
use sending::Sender;
pub(super) use sending::{Route, Write};
pub(in crate::quic) use socket::Tcp;
pub use socket::{CarrierNetwork, CarrierSocket};

/// A stream is carried once it writes so much between two polls of its connection.
pub(super) const LARGE_LEN: usize = 16 << 10;

/// The code with which a reader stops a stream whose end has come by the carrier. It is above every [`CloseCode`].
pub(super) const READ_TO_END: u64 = 1 << 32;

/// A carrier is dialled once so many bytes of large writes have gone over UDP within `DEMAND_SPAN`.
const DEMAND_LEN: usize = 256 << 10;
const DEMAND_SPAN: Duration = Duration::from_secs(1);

/// Longer paths stay on UDP, whose congestion control is tuned for them.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(5);

/// The pause after an attempt grows by a factor, unless its carrier has lasted.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_GROWTH: u32 = 4;
const LASTING: Duration = Duration::from_secs(10);

/// How often the side that cannot dial asks the other to.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// Bytes that are written or read before other tasks run. A transfer has a link to itself, so nothing waits behind it.
const BATCH_LEN: usize = 256 << 10;
const TRANSFER_BATCH_LEN: usize = 512 << 10;

/// The carrier of one link, whether or not it has a TCP connection now.
#[derive(Debug)]
pub(in crate::quic) struct Carrier {
    all: Arc<Carriers>,
    connection: quinn::Connection,
    /// The address that this side has dialled the link at. Only that side can count on reaching the other.
    dialled: Option<SocketAddr>,
    secrets: Secrets,
    reporter: Arc<Reporter>,
    buffers: Arc<Buffers>,
    sender: Sender,
    receiver: Receiver,
    is_transfer: AtomicBool,
    /// Whether records have lately come so slowly that a reader which slept for a whole batch would seem stalled.
    is_slow: AtomicBool,
    /// Bytes sent and received over TCP.
    bytes: [AtomicU64; 2],
    /// Locked before any other lock of the carrier.
    control: Mutex<Control>,
}

#[derive(Debug)]
struct Control {
    phase: Phase,
    /// The number of the latest attempt, from 1.
    attempt: u64,
    pause: Duration,
    /// Since when large writes are counted, and their bytes.
    demand: (Instant, usize),
    place: Option<Arc<dyn Spawner>>,
}

#[derive(Debug)]
enum Phase {
    /// The peer has not offered carriers, or not yet.
    Unoffered,
    Paused {
        until: Instant,
    },
    Running {
        since: Instant,
        task: Option<Mover>,
        abort: AbortHandle,
    },
    /// The link's last handle is gone.
    Ended,
}

/// Ends an attempt when its task ends, in whichever way.
struct Attempt {
    carrier: Arc<Carrier>,
    number: u64,
    _room: OwnedSemaphorePermit,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.carrier.end_attempt(self.number);
    }
}

impl Carrier {
    fn new(
        all: &Arc<Carriers>,
        secrets: Secrets,
        dialled: Option<SocketAddr>,
        reporter: &Arc<Reporter>,
        stream_window: u64,
    ) -> Self {
        let buffers = Arc::<Buffers>::default();
        let control = Control {
            phase: Phase::Unoffered,
            attempt: 0,
            pause: PAUSE_MIN,
            demand: (all.tasks.now(), 0),
            place: None,
        };
        Self {
            all: Arc::clone(all),
            connection: secrets.connection().clone(),
            dialled,
            reporter: Arc::clone(reporter),
            sender: Sender::new(secrets.sealing(), &buffers, reporter, &all.tasks),
            receiver: Receiver::new(secrets.opening(), &buffers, reporter, dialled.is_some(), stream_window),
            secrets,
            buffers,
            is_transfer: AtomicBool::new(false),
            is_slow: AtomicBool::new(false),
            bytes: Default::default(),
            control: Mutex::new(control),
        }
    }

    /// Bytes sent and received over TCP so far.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.bytes[0].load(Ordering::Relaxed), self.bytes[1].load(Ordering::Relaxed))
    }

    /// Whether large writes go over TCP now.
    pub(super) fn is_open(&self) -> bool {
        self.sender.takes_writes()
    }

    /// Makes this the carrier of a large transfer, which is dialled at once.
    pub(super) fn carry_transfer(self: &Arc<Self>) {
        self.is_transfer.store(true, Ordering::Relaxed);
        self.sender.carry_transfer();
        self.dial_for_transfer(&mut self.control.lock());
    }

    fn dial_for_transfer(self: &Arc<Self>, control: &mut Control) {
        if self.is_transfer.load(Ordering::Relaxed) && self.dialled.is_some() {
            self.want(control);
        }
    }

    pub(super) fn run_on(&self, there: &Arc<dyn Spawner>) {
        let control = &mut *self.control.lock();
        control.place = Some(Arc::clone(there));
        if let Phase::Running { task: Some(task), .. } = &control.phase {
            task.move_to(Arc::clone(there));
        }
    }

    /// Notes how many streams the peer may have open.
    pub(super) fn note_stream_limit(&self, limit: u32) {
        self.receiver.inboxes.note_stream_limit(limit);
    }

    /// The inbox of a stream that was just opened or accepted.
    pub(super) fn enter(&self, stream: u64) -> InboxGuard {
        self.receiver.inboxes.enter(stream)
    }

    /// Takes the front of a write, or says that it must wait or go to quinn.
    pub(super) fn route(&self, cx: &Context<'_>, write: Write<'_>) -> Poll<Route> {
        self.sender.route(cx, write)
    }

    /// Ends a stream after its records, and returns whether it has any. The joiner is then returned by
    /// [`handle`](Self::handle) once all have arrived.
    pub(super) fn finish(&self, stream: u64, joiner: &Arc<Joiner>) -> bool {
        self.sender.finish(stream, joiner)
    }

    /// Drops the records of a stream that are not sent yet.
    pub(super) fn reset(&self, stream: u64) {
        self.sender.reset(stream);
    }

    /// Tells the peer which records have arrived, unless it knows.
    pub(super) fn acknowledge(&self) {
        self.receiver.acknowledge();
    }

    /// Notes a large write that has gone to quinn.
    pub(super) fn note_demand(self: &Arc<Self>, len: usize) {
        let control = &mut *self.control.lock();
        if !matches!(control.phase, Phase::Paused { .. }) || self.sender.is_avoided() {
            return;
        }
        let now = self.all.tasks.now();
        if now > control.demand.0 + DEMAND_SPAN {
            control.demand = (now, 0);
        }
        control.demand.1 += len;
        if control.demand.1 >= DEMAND_LEN {
            control.demand = (now, 0);
            self.want(control);
        }
    }

    /// Handles a signal of the peer. Returns the streams whose carried end has now been acknowledged.
    pub(super) fn handle(self: &Arc<Self>, signal: Signal) -> Vec<Arc<Joiner>> {
        match signal {
            Signal::Offer => {
                let control = &mut *self.control.lock();
                if matches!(control.phase, Phase::Unoffered) {
                    control.phase = Phase::Paused { until: self.all.tasks.now() };
                    self.dial_for_transfer(control);
                }
            }
            Signal::Want if self.dialled.is_some() => self.want(&mut self.control.lock()),
            Signal::Want => {}
            Signal::Ended(attempt) => self.end_attempt(attempt),
            Signal::Received(count) => return self.sender.note_received(count),
            Signal::Record(record) => match self.receiver.take(record) {
                Ok(()) => self.receiver.acknowledge(),
                // QUIC has authenticated it, so the fault is the peer's.
                Err(error) => self.break_link(&error),
            },
        }
        Vec::new()
    }

    fn break_link(&self, error: &dyn std::error::Error) {
        tracing::warn!(addr = %self.connection.remote_address(), %error, "the peer has broken the protocol of carriers");
        self.connection.close(VarInt::from_u32(CloseCode::PROTOCOL.0), b"");
    }

    /// Dials, or asks the peer to, unless a pause, the path or the limit is against it.
    fn want(self: &Arc<Self>, control: &mut Control) {
        let now = self.all.tasks.now();
        let is_due = matches!(control.phase, Phase::Paused { until } if until <= now);
        if !is_due || self.connection.stats().path.min_rtt > ROUND_TRIP_MAX {
            return;
        }
        let Some(room) = self.all.take_room() else { return };
        let Some(addr) = self.dialled else {
            control.phase = Phase::Paused { until: now + ASK_EVERY };
            return self.reporter.signal(Signal::Want);
        };
        let number = control.attempt + 1;
        let carrier = Arc::clone(self);
        self.start(control, number, room, async move { carrier.all.dial(&carrier.secrets, addr, number).await });
    }

    /// Takes over a connection whose greeting is right, unless that is a replay.
    fn adopt(
        self: &Arc<Self>,
        number: u64,
        room: OwnedSemaphorePermit,
        socket: impl Future<Output = io::Result<Box<dyn CarrierSocket>>> + Send + 'static,
    ) {
        let control = &mut *self.control.lock();
        if number > control.attempt && !matches!(control.phase, Phase::Ended) {
            self.pause(control);
            self.start(control, number, room, socket);
        }
    }

    fn start(
        self: &Arc<Self>,
        control: &mut Control,
        number: u64,
        room: OwnedSemaphorePermit,
        socket: impl Future<Output = io::Result<Box<dyn CarrierSocket>>> + Send + 'static,
    ) {
        let carrier = Arc::clone(self);
        let (run, abort) = abortable(async move {
            // Made here, because a runtime that has ended drops a new task at once, and the control is still locked.
            let attempt = Attempt { carrier, number, _room: room };
            let carrier = &attempt.carrier;
            let error = tokio::select! {
                biased;
                _ = carrier.connection.closed() => return,
                Err(error) = async { carrier.run(number, socket.await?).await } => error,
            };
            tracing::debug!(addr = %carrier.connection.remote_address(), %error, "large writes go over UDP");
        });
        self.sender.begin(number);
        let ((), task) = Mover::of(|| self.all.tasks.spawn(Box::pin(async move { run.await.unwrap_or(()) })));
        if let (Some(task), Some(place)) = (&task, &control.place) {
            task.move_to(Arc::clone(place));
        }
        control.attempt = number;
        control.phase = Phase::Running { since: self.all.tasks.now(), task, abort };
    }

    fn end_attempt(&self, number: u64) {
        let control = &mut *self.control.lock();
        if control.attempt == number {
            self.pause(control);
        }
    }

    /// Ends the running attempt, if there is one. Its records go over QUIC.
    fn pause(&self, control: &mut Control) {
        let Phase::Running { since, abort, .. } = &control.phase else { return };
        abort.abort();
        let now = self.all.tasks.now();
        if now >= *since + LASTING {
            control.pause = PAUSE_MIN;
        }
        control.phase = Phase::Paused { until: now + control.pause };
        control.pause = (control.pause * PAUSE_GROWTH).min(PAUSE_MAX);
        self.reporter.signal(Signal::Ended(control.attempt));
        self.receiver.acknowledge();
        self.sender.fall_back();
        self.buffers.clear();
    }

    /// Ends the task, which would otherwise keep the connection open.
    pub(super) fn end(&self) {
        self.all.forget(&self.secrets);
        let phase = std::mem::replace(&mut self.control.lock().phase, Phase::Ended);
        if let Phase::Running { abort, .. } = phase {
            abort.abort();
        }
    }

    /// Moves records in both directions, until the connection fails or should end.
    async fn run(&self, attempt: u64, mut socket: Box<dyn CarrierSocket>) -> io::Result<std::convert::Infallible> {
        let mut reading = Reading::new(&self.all.tasks);
        let exchange = async {
            loop {
                std::future::poll_fn(|cx| self.poll_batches(cx, attempt, &mut *socket, &mut reading)).await?;
                // This lets the runtime look at its other sockets, so that small requests do not wait.
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            failed = exchange => failed,
            verdict = supervision::watch(self) => Err(io::Error::other(verdict)),
        }
    }

    /// Ready after a batch in either direction, when there may be more.
    fn poll_batches(
        &self,
        cx: &mut Context<'_>,
        attempt: u64,
        socket: &mut dyn CarrierSocket,
        reading: &mut Reading,
    ) -> Poll<io::Result<()>> {
        let sent = self.sender.poll_send(cx, attempt, socket, &self.bytes[0])?;
        let read = reading.poll_batch(cx, self, socket)?;
        if sent.is_ready() || read.is_ready() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}
