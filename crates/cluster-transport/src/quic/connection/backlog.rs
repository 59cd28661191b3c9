//! Moves the data of streams whose readers lag out of quinn, where it would harm the whole connection.
//!
//! There are two such harms. Many unread packets can end the connection, which [`super::credit`] explains. And unread
//! data uses up the window of a client's connection, which [`super::client_memory`] explains.
//!
//! quinn's buffers grow only while the connection's task runs, so that task does this work, between two polls of quinn.
//! A stream is *listed* when data arrives on it, and a *pass* reads ahead on the listed streams. Passes are rare, and a
//! reader that keeps up has left nothing for them to copy.
//!
//! That task has only this one companion, which therefore also runs [`super::joining`] and reads the peer's reports.
//!
//! quinn calls wakers while it holds its lock, so they take only the lock of the list, under which no other is taken.

mod reader;
mod shares;
mod uploads;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use cluster_types::internal::sync::Mutex;
use quinn::AsyncTimer;

use super::carrier::{Carrier, Carriers};
use super::client_memory::{ClientMemory, Clients};
use super::credit::Credit;
use super::joining::Joining;
use crate::quic::tasks::{Companion, Mover};
pub(super) use reader::Reader;
use reader::Unread;
use shares::Shares;
use uploads::Aborted;

/// A pass is due after this many frames of streams. quinn's bug needs over 1,024 in one stream, half of them short.
const FRAMES_PER_PASS: u64 = 256;

/// Or once this many streams are listed, because the list keeps some memory of those that have ended.
const LISTED_MAX: usize = 256;

/// For a client, a pass is also due after this part of its window has arrived.
const PASSES_PER_WINDOW: u64 = 4;

/// Or this long after a stream was listed. Once the window is used up nothing arrives, and data may become readable
/// long after it was counted: behind a lost packet, or on a stream that was not accepted yet.
const PASS_DELAY: Duration = Duration::from_millis(10);

/// Without our credit, reading ahead lets the peer send as much more. So it only tells a stream that holds little from
/// one that may be full.
const UNCREDITED_LEN_MAX: u64 = 16 << 10;

/// The lagging streams of one connection.
#[derive(Debug)]
pub(super) struct Backlog {
    connection: quinn::Connection,
    /// Set if the handshake has negotiated it.
    pub(super) credit: Option<Credit>,
    /// Set if the peer is a client.
    memory: Option<ClientMemory>,
    /// Set between members that have our credit.
    shares: Option<Shares<Reader>>,
    /// Set between members that have our credit, if this side can have one.
    pub(super) carrier: Option<Arc<Carrier>>,
    pub(super) joining: Joining,
    pub(super) aborted: Aborted,
    task: Mover,
    stream_window: AtomicU64,
    list: Arc<List>,
    schedule: Mutex<Schedule>,
    has_reports: Arc<Flag>,
}

/// What the wakers of streams share with the backlog.
#[derive(Debug)]
struct List {
    streams: Mutex<Vec<Weak<Reader>>>,
    /// The streams that may have unread data in quinn. While there is none, no pass is due.
    behind: AtomicUsize,
    is_pass_due: Arc<Flag>,
    /// Set for a client, and raised by the first stream that is listed after a pass.
    needs_timer: Option<Flag>,
    has_news: AtomicBool,
}

impl List {
    fn add(&self, stream: Weak<Reader>) {
        let mut streams = self.streams.lock();
        streams.push(stream);
        let is_long = streams.len().is_multiple_of(LISTED_MAX);
        drop(streams);
        if is_long {
            self.is_pass_due.raise();
        }
        if let Some(needs_timer) = &self.needs_timer
            && !self.has_news.swap(true, Ordering::AcqRel)
        {
            needs_timer.raise();
        }
    }
}

/// When the next pass is due.
#[derive(Debug, Default)]
struct Schedule {
    /// What the connection had received when it was last looked at.
    seen: Received,
    since_pass: Received,
    /// The stripes of a large transfer are read in turn, so most lag all the time. Their full packets are not counted.
    is_of_transfer: bool,
    timer: Option<Pin<Box<dyn AsyncTimer>>>,
    /// When the uploads of the client's name were last looked at.
    uploads_checked_at: Option<Instant>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Received {
    frames: u64,
    bytes: u64,
}

/// Tells the connection's task why it was woken.
#[derive(Debug)]
struct Flag {
    is_raised: AtomicBool,
    task: Mover,
}

impl Flag {
    fn raise(&self) {
        self.is_raised.store(true, Ordering::Release);
        self.task.wake();
    }

    fn take(&self) -> bool {
        self.is_raised.load(Ordering::Acquire) && self.is_raised.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.raise();
    }
}

/// What a connection needs of its backlog.
pub(super) struct Needs<'a> {
    pub(super) has_credit: bool,
    /// The peer's name, if it is a client.
    pub(super) client: Option<(String, &'a Arc<Clients>)>,
    pub(super) is_between_members: bool,
    pub(super) stream_window: u64,
    pub(super) carriers: &'a Arc<Carriers>,
    /// The peer's address, if this side has dialled it.
    pub(super) dialled: Option<SocketAddr>,
}

impl Backlog {
    /// `None` if there is nothing that it could do.
    pub(super) fn start(connection: &quinn::Connection, task: &Mover, needs: Needs<'_>) -> Option<Arc<Self>> {
        let Needs { has_credit, client, is_between_members, stream_window, carriers, dialled } = needs;
        if !has_credit && client.is_none() {
            return None;
        }
        let flag = || Flag { is_raised: AtomicBool::new(false), task: task.clone() };
        let (has_reports, is_pass_due) = (Arc::new(flag()), Arc::new(flag()));
        let memory = client.map(|(name, all)| all.join(name, stream_window, Arc::clone(&is_pass_due).into()));
        let list = List {
            streams: Mutex::default(),
            behind: AtomicUsize::new(0),
            is_pass_due,
            needs_timer: memory.is_some().then(flag),
            has_news: AtomicBool::new(false),
        };
        let shares = is_between_members.then(|| Shares::new(stream_window, connection.side().is_client()));
        let (head_starts, waker) = (shares.as_ref().map(Shares::head_starts), Arc::clone(&has_reports).into());
        let credit = has_credit.then(|| Credit::begin(connection, stream_window, head_starts, waker));
        let reporter = credit.as_ref().filter(|_| is_between_members).map(|credit| &credit.reporter);
        let carrier = reporter.and_then(|reporter| carriers.offer(connection, dialled, reporter, stream_window));
        let backlog = Arc::new(Self {
            connection: connection.clone(),
            credit,
            carrier,
            memory,
            shares,
            joining: Joining::new(task),
            aborted: Aborted::default(),
            task: task.clone(),
            stream_window: AtomicU64::new(stream_window),
            list: Arc::new(list),
            schedule: Mutex::default(),
            has_reports,
        });
        task.accompany(Arc::downgrade(&backlog) as _);
        // The peer's reports may have arrived with the handshake.
        backlog.has_reports.raise();
        Some(backlog)
    }

    /// Makes this the backlog of a large transfer, each of whose streams has this window.
    pub(super) fn carry_transfer(&self, stripe_window: u64) {
        self.schedule.lock().is_of_transfer = true;
        if let Some(carrier) = &self.carrier {
            carrier.carry_transfer();
        }
        if let Some(credit) = &self.credit
            && self.stream_window.swap(stripe_window, Ordering::Relaxed) != stripe_window
        {
            credit.report_window(stripe_window);
        }
    }

    pub(super) const fn is_between_members(&self) -> bool {
        self.shares.is_some()
    }

    fn stream_window(&self) -> u64 {
        self.stream_window.load(Ordering::Relaxed)
    }

    fn pass(&self) {
        let mut schedule = self.schedule.lock();
        (schedule.timer, schedule.since_pass) = (None, Received::default());
        drop(schedule);
        self.list.has_news.store(false, Ordering::Release);
        let listed = std::mem::take(&mut *self.list.streams.lock());
        let len_max = if self.credit.is_some() { self.stream_window() } else { UNCREDITED_LEN_MAX };
        let now = self.task.now();
        let is_left =
            |stream: &Weak<Reader>| stream.upgrade().is_some_and(|it| it.read_ahead(len_max, now) == Unread::Left);
        let left = Vec::from_iter(listed.into_iter().filter(is_left));
        if let Some(memory) = &self.memory {
            match &self.credit {
                Some(credit) => credit.set_may_be_blocked(self.handle_overdraft(memory, now) || !left.is_empty()),
                None => memory.make_room(&self.connection, left.len() as u64),
            }
        }
        // quinn wakes nobody for a stream that has data already, so these stay listed.
        self.list.streams.lock().extend(left);
    }

    /// Frees memory of the client's name if this connection lacks it, and returns whether it still does.
    fn handle_overdraft(&self, memory: &ClientMemory, now: Instant) -> bool {
        let mut overdraft = memory.settle();
        let is_check_due = self.schedule.lock().uploads_checked_at.is_none_or(|at| now >= at + uploads::CHECK_EVERY);
        if overdraft > 0 && is_check_due {
            self.schedule.lock().uploads_checked_at = Some(now);
            uploads::abort_unread(memory, now);
            overdraft = memory.settle();
        }
        memory.withhold(&self.connection, overdraft);
        if overdraft > 0 {
            self.start_timer(uploads::CHECK_EVERY);
        }
        overdraft > 0
    }

    fn has_enough_arrived(&self) -> bool {
        let stats = self.connection.stats();
        let now = Received { frames: stats.frame_rx.stream, bytes: stats.udp_rx.bytes };
        let Schedule { seen, since_pass, is_of_transfer, .. } = &mut *self.schedule.lock();
        let (frames, bytes) = (now.frames - seen.frames, now.bytes - seen.bytes);
        let full_packets = if *is_of_transfer { bytes / u64::from(stats.path.current_mtu) } else { 0 };
        since_pass.frames += frames.saturating_sub(full_packets);
        since_pass.bytes += bytes;
        *seen = now;
        since_pass.frames >= FRAMES_PER_PASS
            || self.memory.is_some() && since_pass.bytes > self.stream_window() / PASSES_PER_WINDOW
    }

    fn start_timer(&self, delay: Duration) {
        let mut timer = self.task.timer(delay);
        let waker = Waker::from(Arc::clone(&self.list.is_pass_due));
        if timer.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        self.schedule.lock().timer = Some(timer);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        if let Some(carrier) = &self.carrier {
            carrier.end();
        }
    }
}

impl Companion for Backlog {
    /// By now, the readers that the last poll has woken have usually had their turn.
    fn before_poll(&self) {
        self.joining.hand_over();
        if self.list.is_pass_due.take() || self.list.behind.load(Ordering::Acquire) > 0 && self.has_enough_arrived() {
            self.pass();
        }
    }

    fn after_poll(&self) {
        self.joining.begin_turn();
        if let Some(credit) = &self.credit
            && self.has_reports.take()
        {
            let news = credit.exchange();
            if let Some(carrier) = &self.carrier {
                for ended in news.signals.into_iter().flat_map(|signal| carrier.handle(signal)) {
                    ended.finish_carried(&self.joining);
                }
            }
            for (stream, claim) in news.claims {
                if let Some(reader) = self.shares.as_ref().and_then(|shares| shares.route_claim(credit, stream, claim))
                {
                    reader.handle_claim(claim);
                }
            }
        }
        if self.list.needs_timer.as_ref().is_some_and(Flag::take) {
            self.start_timer(PASS_DELAY);
        }
    }
}
