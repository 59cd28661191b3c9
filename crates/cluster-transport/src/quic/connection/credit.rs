//! Flow-control credit of our own, which avoids a bug of quinn-proto 0.11.19 (`docs/dev/quinn-reports.md`).
//!
//! quinn ends a connection if long and short packets of one stream pile up unread. So [`super::backlog`] moves unread
//! data out of quinn. But quinn grants credit for all that is taken from it, and no writer would ever wait. Hence each
//! side reports how far its application has read, and a writer stays within a window of that.
//!
//! The handshake negotiates this through ALPN (`tls::OFFERS_CREDIT`), so nothing above the transport knows of it. The
//! reports travel on each side's first one-way stream, and `docs/dev/wire.md` has their bytes. Whenever they cannot be
//! relied on, writers keep only to quinn's credit, as they do on a control link.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, BytesMut};
use cluster_types::sync::Mutex;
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

/// Both directions of one connection's reports.
pub(super) struct Credit {
    outbox: Mutex<Outbox>,
    /// Reads the peer's reports. `None` once they have ended.
    inbox: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Closed once `inbox` has accepted its stream, or has failed to.
    accepted: Arc<Semaphore>,
    writers: Arc<Mutex<Writers>>,
    /// Makes the connection's task call [`Self::exchange`].
    waker: Waker,
}

impl fmt::Debug for Credit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credit")
    }
}

impl Credit {
    /// Call this before any one-way stream is opened or accepted.
    pub(super) fn begin(connection: &quinn::Connection, window: u64, waker: Waker) -> Self {
        let stream = connection.open_uni().now_or_never().and_then(Result::ok);
        if let Some(stream) = &stream {
            // Fails only if the stream has ended.
            let _ = stream.set_priority(i32::MAX);
        }
        let accepted = Arc::new(Semaphore::new(0));
        let writers = Writers { window: WINDOW_MIN.into(), reports: Reports::Reliable, streams: BTreeMap::new() };
        let writers = Arc::new(Mutex::new(writers));
        let inbox = read_reports(connection.clone(), Arc::clone(&accepted), Arc::clone(&writers));
        let outbox = Outbox { stream, waiting: BTreeMap::new(), encoded: BytesMut::new() };
        let credit =
            Self { outbox: Mutex::new(outbox), inbox: Mutex::new(Some(inbox.boxed())), accepted, writers, waker };
        credit.report_window(window);
        credit
    }

    /// Reads the peer's reports, and writes those that have had to wait.
    pub(super) fn exchange(&self) {
        let cx = &mut Context::from_waker(&self.waker);
        self.inbox.lock().take_if(|inbox| inbox.poll_unpin(cx).is_ready());
        self.outbox.lock().write(cx);
    }

    /// Waits until the peer's next one-way stream is one of the layers above.
    pub(super) async fn wait_for_peers_stream(&self) {
        let _closed = self.accepted.acquire().await;
    }

    pub(super) fn report_window(&self, window: u64) {
        self.report(ALL_STREAMS, window);
    }

    pub(super) fn report_read(&self, stream: StreamId, len: u64) {
        self.report(stream.into(), len);
    }

    fn report(&self, stream: u64, len: u64) {
        let mut outbox = self.outbox.lock();
        outbox.waiting.insert(stream, len);
        outbox.write(&mut Context::from_waker(&self.waker));
    }

    /// The peer's reports need credit of the connection too. While other streams may have used that up, a writer that
    /// waited for a report could wait for ever.
    pub(super) fn set_may_be_blocked(&self, may_be_blocked: bool) {
        self.writers.lock().change(if may_be_blocked { Reports::MayBeBlocked } else { Reports::Reliable });
    }

    pub(super) fn of_writer(&self, stream: StreamId) -> WriterCredit {
        WriterCredit { writers: Arc::clone(&self.writers), stream: stream.into(), written: 0, limit: UNREPORTED_LEN }
    }
}

/// The reports of this side.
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
            let [stream, len] = decode_report(report);
            writers.lock().note_report(stream, len);
        }
    }
    writers.lock().change(Reports::Ended);
}

/// Whether writers may wait for the peer's reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reports {
    Reliable,
    MayBeBlocked,
    Ended,
}

/// What the peer has reported.
#[derive(Debug)]
struct Writers {
    /// Until the peer states it, the least that it can be.
    window: u64,
    reports: Reports,
    streams: BTreeMap<u64, Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    read: u64,
    waker: Option<Waker>,
}

impl Writers {
    fn note_report(&mut self, stream: u64, len: u64) {
        if stream == ALL_STREAMS {
            self.window = len;
            self.wake_all();
        } else if let Some(writer) = self.streams.get_mut(&stream) {
            writer.read = len;
            writer.waker.take().into_iter().for_each(Waker::wake);
        }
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
}

impl WriterCredit {
    /// How many of `len` bytes may be written now, which is some unless `len` is 0.
    pub(super) fn poll_allowed(&mut self, cx: &Context<'_>, len: usize) -> Poll<usize> {
        if len as u64 <= self.limit.saturating_sub(self.written) {
            return Poll::Ready(len);
        }
        let Writers { window, reports, streams } = &mut *self.writers.lock();
        let writer = streams.entry(self.stream).or_default();
        self.limit = writer.read.saturating_add(*window).max(UNREPORTED_LEN + 1);
        match self.limit.saturating_sub(self.written) {
            _ if *reports != Reports::Reliable => Poll::Ready(len),
            0 => {
                writer.waker = Some(cx.waker().clone());
                Poll::Pending
            }
            allowed => Poll::Ready(len.min(usize::try_from(allowed).unwrap_or(usize::MAX))),
        }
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
}
