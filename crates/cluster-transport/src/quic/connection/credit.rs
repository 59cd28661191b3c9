//! Flow-control credit of our own, which avoids a bug of quinn-proto 0.11.19 (`docs/dev/quinn-reports.md`).
//!
//! quinn ends a connection if long and short packets of one stream pile up unread. So [`super::backlog`] moves unread
//! data out of quinn. But quinn grants credit for all that is taken from it, and no writer would ever wait. Hence each
//! side reports how far its application has read, and a writer stays within a window of that.
//!
//! The handshake negotiates this through ALPN (`tls::Alpn`), so nothing above the transport knows of it. The
//! reports travel on each side's first one-way stream, and `docs/dev/wire.md` has their bytes. Whenever they cannot be
//! relied on, writers keep only to quinn's credit, as they do on a control link.
//!
//! Between members, the application's streams also share a bounded credit, which `backlog/shares.rs` explains. 0.9.0
//! ignores the reports about that, and each stream to or from it has a whole window. It also ignores the offer of a
//! [carrier](super::carrier), and so gets no other [`Signal`].

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, BytesMut};
use cluster_types::internal::sync::Mutex;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quinn::{SendStream, StreamId};
use tokio::sync::Semaphore;

use crate::quic::config::WINDOW_MIN;

/// A reader reports each time that it has read this part of its window. quinn grants credit at the same steps, so both
/// usually share a packet.
pub(super) const REPORTS_PER_WINDOW: u64 = 8;

/// No reader reports before it has read more than this, so shorter streams need no entry among the [`Writers`].
const UNREPORTED_LEN: u64 = WINDOW_MIN as u64 / REPORTS_PER_WINDOW - 1;

/// The stream id of a report that states the window of every stream instead.
const ALL_STREAMS: u64 = u64::MAX;

/// That of a report with the number of head starts that may have been taken. The first precedes the window's, and
/// tells that its sender shares credit.
const HEAD_STARTS: u64 = u64::MAX - 1;

/// Those of the [`Signal`]s. The report of a record has its length, and the record follows it.
const OFFER: u64 = u64::MAX - 2;
const WANT: u64 = u64::MAX - 3;
const RECEIVED: u64 = u64::MAX - 4;
const RECORD: u64 = u64::MAX - 5;
const ENDED: u64 = u64::MAX - 6;

/// No record is longer.
pub(super) const RECORD_LEN_MAX: usize = 65 << 10;

/// Added to a stream's id, which is below it, in a report that has a [`Claim`].
const CLAIM: u64 = 1 << 62;

/// What a stream that shares credit may send without a claim.
pub(super) const START_LEN: u64 = 32 << 10;

const _: () = assert!(UNREPORTED_LEN < START_LEN && START_LEN <= WINDOW_MIN as u64);

/// How a stream that shares credit goes on beyond [`START_LEN`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Claim {
    /// Its reader reports the length that it may reach, instead of what has been read.
    Paced = 0,
    /// It has a whole window, like other streams.
    HeadStart = 1,
}

/// What the two ends of a [carrier](super::carrier) tell each other over QUIC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Signal {
    /// The sender can have a carrier.
    Offer,
    /// The sender has large writes, and cannot dial.
    Want,
    /// The sender has ended the TCP connection of this attempt, which TCP itself may not tell.
    Ended(u64),
    /// The sender has so many records.
    Received(u64),
    /// A record that TCP may not have delivered.
    Record(Vec<u8>),
}

/// What an exchange has read besides credit.
#[derive(Debug, Default)]
pub(super) struct News {
    /// By stream.
    pub(super) claims: Vec<(u64, Claim)>,
    pub(super) signals: Vec<Signal>,
}

/// Both directions of one connection's reports.
pub(super) struct Credit {
    pub(super) reporter: Arc<Reporter>,
    /// Reads the peer's reports. `None` once they have ended.
    inbox: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Closed once `inbox` has accepted its stream, or has failed to.
    accepted: Arc<Semaphore>,
    writers: Arc<Mutex<Writers>>,
}

impl fmt::Debug for Credit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credit")
    }
}

impl Credit {
    /// Call this before any one-way stream is opened or accepted. `head_starts` is set if this side shares credit.
    pub(super) fn begin(connection: &quinn::Connection, window: u64, head_starts: Option<u64>, waker: Waker) -> Self {
        let stream = connection.open_uni().now_or_never().and_then(Result::ok);
        if let Some(stream) = &stream {
            // Fails only if the stream has ended.
            let _ = stream.set_priority(i32::MAX);
        }
        let accepted = Arc::new(Semaphore::new(0));
        let writers = Arc::<Mutex<Writers>>::default();
        let inbox = read_reports(connection.clone(), Arc::clone(&accepted), Arc::clone(&writers));
        let outbox = Outbox { stream, waiting: BTreeMap::new(), encoded: BytesMut::new() };
        let reporter = Arc::new(Reporter { outbox: Mutex::new(outbox), waker });
        let credit = Self { reporter, inbox: Mutex::new(Some(inbox.boxed())), accepted, writers };
        if let Some(count) = head_starts {
            credit.report_head_starts(count);
        }
        credit.report_window(window);
        credit
    }

    /// Reads the peer's reports, and writes those that have had to wait.
    pub(super) fn exchange(&self) -> News {
        let cx = &mut Context::from_waker(&self.reporter.waker);
        self.inbox.lock().take_if(|inbox| inbox.poll_unpin(cx).is_ready());
        self.reporter.outbox.lock().write(cx);
        std::mem::take(&mut self.writers.lock().news)
    }

    /// Whether the peer has said that it shares credit. It says so only to a member.
    pub(super) fn is_shared(&self) -> bool {
        self.writers.lock().head_starts.is_some()
    }

    /// Waits until the peer's next one-way stream is one of the layers above.
    pub(super) async fn wait_for_peers_stream(&self) {
        let _closed = self.accepted.acquire().await;
    }

    pub(super) fn report_window(&self, window: u64) {
        self.report(ALL_STREAMS, window);
    }

    pub(super) fn report_head_starts(&self, count: u64) {
        self.report(HEAD_STARTS, count);
    }

    /// For a paced stream, `len` is the length that it may reach.
    pub(super) fn report_read(&self, stream: StreamId, len: u64) {
        self.report(stream.into(), len);
    }

    fn report(&self, stream: u64, len: u64) {
        self.reporter.send(|outbox| _ = outbox.waiting.insert(stream, len));
    }

    /// The peer's reports need credit of the connection too. While other streams may have used that up, a writer that
    /// waited for a report could wait for ever.
    pub(super) fn set_may_be_blocked(&self, may_be_blocked: bool) {
        self.writers.lock().change(if may_be_blocked { Reports::MayBeBlocked } else { Reports::Reliable });
    }

    pub(super) fn of_writer(&self, stream: StreamId) -> WriterCredit {
        WriterCredit::new(&self.writers, stream.into())
    }

    /// How many of `len` bytes a writer may write now, which is some unless `len` is 0.
    pub(super) fn poll_allowed(&self, writer: &mut WriterCredit, cx: &Context<'_>, len: usize) -> Poll<usize> {
        let (allowed, claim) = writer.poll_allowed(cx, len);
        if let Some(claim) = claim {
            self.report(CLAIM + writer.stream, claim as u64);
        }
        allowed
    }
}

/// Sends the reports of this side.
#[derive(Debug)]
pub(super) struct Reporter {
    outbox: Mutex<Outbox>,
    /// Makes the connection's task call [`Credit::exchange`].
    waker: Waker,
}

impl Reporter {
    fn send(&self, add: impl FnOnce(&mut Outbox)) {
        let mut outbox = self.outbox.lock();
        add(&mut outbox);
        outbox.write(&mut Context::from_waker(&self.waker));
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.send(|outbox| {
            let (id, number) = match signal {
                Signal::Offer => (OFFER, 0),
                Signal::Want => (WANT, 0),
                Signal::Ended(attempt) => (ENDED, attempt),
                Signal::Received(count) => (RECEIVED, count),
                Signal::Record(record) => {
                    outbox.encoded.put_slice(encode_report(RECORD, record.len() as u64).as_flattened());
                    return outbox.encoded.put_slice(&record);
                }
            };
            // Two threads may signal in the wrong order.
            let waiting = outbox.waiting.entry(id).or_default();
            *waiting = number.max(*waiting);
        });
    }
}

#[derive(Debug)]
struct Outbox {
    /// `None` once the peer takes no more.
    stream: Option<SendStream>,
    /// By stream. A later report replaces an earlier one, which bounds them while the peer reads none.
    waiting: BTreeMap<u64, u64>,
    encoded: BytesMut,
}

impl Outbox {
    fn write(&mut self, cx: &mut Context<'_>) {
        while let Some(stream) = &mut self.stream {
            if self.encoded.is_empty() {
                // Records have made it large.
                if self.encoded.try_reclaim(RECORD_LEN_MAX / 2) {
                    self.encoded = BytesMut::new();
                }
                while let Some((stream, len)) = self.waiting.pop_first() {
                    self.encoded.put_slice(encode_report(stream, len).as_flattened());
                }
            }
            if self.encoded.is_empty() {
                return;
            }
            match Pin::new(stream).poll_write(cx, &self.encoded) {
                Poll::Ready(Ok(written)) => self.encoded.advance(written),
                Poll::Ready(Err(_)) => self.stream = None,
                Poll::Pending => return,
            }
        }
        self.waiting.clear();
        self.encoded = BytesMut::new();
    }
}

fn encode_report(stream: u64, len: u64) -> [[u8; 8]; 2] {
    [stream, len].map(u64::to_le_bytes)
}

fn decode_report(report: [[u8; 8]; 2]) -> [u64; 2] {
    report.map(u64::from_le_bytes)
}

async fn read_reports(connection: quinn::Connection, accepted: Arc<Semaphore>, writers: Arc<Mutex<Writers>>) {
    let stream = connection.accept_uni().await;
    accepted.close();
    if let Ok(mut stream) = stream {
        let mut report = [[0; 8]; 2];
        while stream.read_exact(report.as_flattened_mut()).await.is_ok() {
            match decode_report(report) {
                [RECORD, len] => {
                    // The carrier refuses a record whose length was cut here.
                    let mut record = vec![0; len.min(RECORD_LEN_MAX as u64) as usize];
                    if stream.read_exact(&mut record).await.is_ok() {
                        writers.lock().news.signals.push(Signal::Record(record));
                    }
                }
                [id, len] => writers.lock().note_report(id, len),
            }
        }
    }
    writers.lock().change(Reports::Ended);
}

/// Whether writers may wait for the peer's reports.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Reports {
    #[default]
    Reliable,
    MayBeBlocked,
    Ended,
}

/// What the peer has reported.
#[derive(Debug, Default)]
struct Writers {
    window: Option<u64>,
    reports: Reports,
    streams: BTreeMap<u64, Writer>,
    /// How many this side may have taken, if the peer shares credit, and how many it has.
    head_starts: Option<u64>,
    head_starts_taken: u64,
    /// Kept until the exchange that has read them returns.
    news: News,
}

#[derive(Debug, Default)]
struct Writer {
    reported: u64,
    waker: Option<Waker>,
}

impl Writers {
    fn note_report(&mut self, stream: u64, len: u64) {
        match (stream, len) {
            (ALL_STREAMS, _) => {
                self.window = Some(len);
                self.wake_all();
            }
            // Two threads may have reported in the wrong order.
            (HEAD_STARTS, _) => self.head_starts = self.head_starts.max(Some(len)),
            (OFFER, _) => self.news.signals.push(Signal::Offer),
            (WANT, _) => self.news.signals.push(Signal::Want),
            (ENDED, attempt) => self.news.signals.push(Signal::Ended(attempt)),
            (RECEIVED, count) => self.news.signals.push(Signal::Received(count)),
            (0..CLAIM, _) => {
                if let Some(writer) = self.streams.get_mut(&stream) {
                    writer.reported = len;
                    writer.waker.take().into_iter().for_each(Waker::wake);
                }
            }
            (_, 0) if stream < 2 * CLAIM => self.news.claims.push((stream - CLAIM, Claim::Paced)),
            (_, 1) if stream < 2 * CLAIM => self.news.claims.push((stream - CLAIM, Claim::HeadStart)),
            // A report of a later version.
            _ => {}
        }
    }

    /// `None` if the peer does not share credit.
    fn claim(&mut self) -> Option<Claim> {
        let has_head_start = self.head_starts_taken < self.head_starts?;
        self.head_starts_taken += u64::from(has_head_start);
        Some(if has_head_start { Claim::HeadStart } else { Claim::Paced })
    }

    fn change(&mut self, reports: Reports) {
        if self.reports != reports && self.reports != Reports::Ended {
            self.reports = reports;
            self.wake_all();
        }
    }

    fn wake_all(&mut self) {
        self.streams.values_mut().filter_map(|writer| writer.waker.take()).for_each(Waker::wake);
    }
}

/// The credit of one sending half.
#[derive(Debug)]
pub(super) struct WriterCredit {
    writers: Arc<Mutex<Writers>>,
    stream: u64,
    written: u64,
    /// The length that the stream was last known to be allowed. Above [`UNREPORTED_LEN`], it has an entry.
    limit: u64,
    rule: Rule,
}

/// How far a stream may be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// A window beyond what has been read.
    Window,
    /// To [`START_LEN`], where it makes its claim.
    Start,
    /// As far as its reader has reported.
    Paced,
}

impl WriterCredit {
    fn new(writers: &Arc<Mutex<Writers>>, stream: u64) -> Self {
        Self { writers: Arc::clone(writers), stream, written: 0, limit: UNREPORTED_LEN, rule: Rule::Window }
    }

    /// Makes the stream one of those that share credit, unless it is past the start.
    pub(super) fn share(&mut self) {
        if self.rule == Rule::Window && self.written < START_LEN {
            (self.rule, self.limit) = (Rule::Start, self.limit.min(START_LEN));
        }
    }

    /// Also returns the stream's claim, if that must be reported now.
    fn poll_allowed(&mut self, cx: &Context<'_>, len: usize) -> (Poll<usize>, Option<Claim>) {
        if len as u64 <= self.limit.saturating_sub(self.written) {
            return (Poll::Ready(len), None);
        }
        let (writers, mut claim) = (&mut *self.writers.lock(), None);
        // Only with its window is it known whether the peer shares credit.
        if self.rule == Rule::Start && self.written + len as u64 > START_LEN && writers.window.is_some() {
            claim = writers.claim();
            self.rule = if claim == Some(Claim::Paced) { Rule::Paced } else { Rule::Window };
        }
        // Until the peer states its window, that is the least that it can be.
        let window = writers.window.unwrap_or(WINDOW_MIN.into());
        let writer = writers.streams.entry(self.stream).or_default();
        self.limit = match self.rule {
            Rule::Window => writer.reported.saturating_add(window).max(UNREPORTED_LEN + 1),
            Rule::Start => START_LEN,
            Rule::Paced => writer.reported.max(START_LEN),
        };
        let allowed = match self.limit.saturating_sub(self.written) {
            _ if writers.reports != Reports::Reliable => Poll::Ready(len),
            0 => {
                writer.waker = Some(cx.waker().clone());
                Poll::Pending
            }
            allowed => Poll::Ready(len.min(usize::try_from(allowed).unwrap_or(usize::MAX))),
        };
        (allowed, claim)
    }

    pub(super) const fn note_written(&mut self, len: usize) {
        self.written += len as u64;
    }
}

impl Drop for WriterCredit {
    fn drop(&mut self) {
        if self.limit > UNREPORTED_LEN {
            self.writers.lock().streams.remove(&self.stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_has_the_bytes_of_0_9_0() {
        let of_stream = [[4, 0, 0, 0, 0, 0, 0, 0], [0, 0x20, 0, 0, 0, 0, 0, 0]];
        let of_window = [[0xff; 8], [0, 0, 0x10, 0, 0, 0, 0, 0]];
        for (stream, len, recorded) in [(4, 8 << 10, of_stream), (ALL_STREAMS, 1 << 20, of_window)] {
            assert_eq!(encode_report(stream, len), recorded);
            assert_eq!(decode_report(recorded), [stream, len]);
        }
    }

    const MIB: usize = 1 << 20;

    /// A new stream that shares credit tries to write much.
    fn first_write(writers: &Arc<Mutex<Writers>>, stream: u64) -> (WriterCredit, (Poll<usize>, Option<Claim>)) {
        let mut writer = WriterCredit::new(writers, stream);
        writer.share();
        let allowed = writer.poll_allowed(&Context::from_waker(Waker::noop()), 2 * MIB);
        (writer, allowed)
    }

    #[test]
    fn each_stream_to_a_reader_of_0_9_0_has_a_whole_window_and_claims_nothing() {
        let writers = Arc::<Mutex<Writers>>::default();
        writers.lock().note_report(ALL_STREAMS, MIB as u64);
        for stream in 0..300 {
            assert_eq!(first_write(&writers, 4 * stream).1, (Poll::Ready(MIB), None));
        }
    }

    #[test]
    fn beyond_the_head_starts_a_stream_sends_what_its_reader_reports() {
        let writers = Arc::<Mutex<Writers>>::default();
        assert_eq!(first_write(&writers, 0).1, (Poll::Ready(32 << 10), None), "the peer's version is not known yet");
        writers.lock().note_report(u64::MAX - 1, 1);
        writers.lock().note_report(u64::MAX, MIB as u64);
        assert_eq!(first_write(&writers, 4).1, (Poll::Ready(MIB), Some(Claim::HeadStart)));
        let (mut paced, allowed) = first_write(&writers, 8);
        assert_eq!(allowed, (Poll::Ready(32 << 10), Some(Claim::Paced)));
        paced.note_written(32 << 10);
        let cx = &Context::from_waker(Waker::noop());
        assert_eq!(paced.poll_allowed(cx, MIB), (Poll::Pending, None));
        writers.lock().note_report(8, 100 << 10);
        assert_eq!(paced.poll_allowed(cx, MIB), (Poll::Ready(68 << 10), None));
        writers.lock().note_report(u64::MAX - 1, 2);
        assert_eq!(first_write(&writers, 12).1, (Poll::Ready(MIB), Some(Claim::HeadStart)));
    }

    #[test]
    fn claims_are_read_and_reports_of_a_later_version_are_skipped() {
        let mut writers = Writers::default();
        for (stream, len) in [((1 << 62) + 4, 0), ((1 << 62) + 9, 1), ((1 << 62) + 8, 2), (1 << 63, 0)] {
            writers.note_report(stream, len);
        }
        assert_eq!(writers.news.claims, [(4, Claim::Paced), (9, Claim::HeadStart)]);
    }
}
