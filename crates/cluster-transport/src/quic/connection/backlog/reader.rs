//! A receiving half that the application shares with the passes of its connection.
//!
//! The application reads what a pass has buffered, and then the stream. Reading ahead must never lose or reorder bytes,
//! nor hide the stream's end or its error.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Instant;

use bytes::{Buf, BytesMut};
use cluster_types::internal::sync::Mutex;
use futures_util::task::AtomicWaker;
use quinn::{ReadError, RecvStream, VarInt};
use tokio::io::ReadBuf;

use super::shares::Share;
use super::{Backlog, List};
use crate::quic::connection::carrier::{InboxGuard, Next, READ_TO_END};
use crate::quic::connection::client_memory::Upload;
use crate::quic::connection::credit::{Claim, REPORTS_PER_WINDOW};
use crate::quic::connection::stream_errors::read_error;
use crate::transport::CloseCode;

/// Packets are copied into pieces of up to this length, because each would keep its whole batch in memory.
const PIECE_LEN: usize = 32 << 10;

const ABORTED: &str = "the stream was stopped here: it was not read, and the unread streams of its client held too \
                       much memory; read or drop each stream";

#[derive(Debug)]
pub(in crate::quic::connection) struct Reader {
    backlog: Arc<Backlog>,
    arrival: Arc<Arrival>,
    /// Set if the link can have a carrier.
    carried: Option<InboxGuard>,
    /// Locked for one read or pass.
    state: Mutex<State>,
}

/// The waker that quinn gets. The application may have given up its read, so waking only that would not be enough.
#[derive(Debug)]
struct Arrival {
    reader: Weak<Reader>,
    list: Arc<List>,
    is_listed: AtomicBool,
    /// Whether the stream counts in `List::behind`.
    is_behind: AtomicBool,
    application: AtomicWaker,
}

impl Arrival {
    fn set_behind(&self, is_behind: bool) {
        // The count may wrap around for a moment, which only makes the task look whether a pass is due.
        match (self.is_behind.swap(is_behind, Ordering::AcqRel), is_behind) {
            (false, true) => drop(self.list.behind.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.list.behind.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.set_behind(false);
    }
}

impl Wake for Arrival {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.set_behind(true);
        if !self.is_listed.swap(true, Ordering::AcqRel) {
            self.list.add(Weak::clone(&self.reader));
        }
        self.application.wake();
    }
}

#[derive(Debug)]
struct State {
    stream: RecvStream,
    /// `arrival` as a waker.
    waker: Waker,
    pieces: VecDeque<BytesMut>,
    /// The bytes in `pieces`.
    buffered: u64,
    /// The error that a pass has met. quinn tells a reset only once.
    error: Option<ReadError>,
    /// Whether a pass has met the stream's end or its error.
    has_ended: bool,
    /// The bytes that the application has read, and how many of them the peer knows of.
    read: u64,
    /// How many of those that were read have come over QUIC.
    position: u64,
    reported: u64,
    share: Option<Share>,
    /// Whether the application will read nothing more, so that the stream has left the shares.
    is_closed: bool,
    /// Since when the buffer is known to have held data without a read.
    waits_since: Option<Instant>,
    is_aborted: bool,
}

/// Whether quinn still has data of a stream after a pass.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unread {
    Gone,
    Left,
}

impl Reader {
    pub(in crate::quic::connection) fn new(stream: RecvStream, backlog: &Arc<Backlog>) -> Arc<Self> {
        let id = stream.id().into();
        let reader = Arc::new_cyclic(|reader| {
            let arrival = Arc::new(Arrival {
                reader: Weak::clone(reader),
                list: Arc::clone(&backlog.list),
                is_listed: AtomicBool::new(false),
                is_behind: AtomicBool::new(false),
                application: AtomicWaker::new(),
            });
            let state = State {
                stream,
                waker: Arc::clone(&arrival).into(),
                pieces: VecDeque::new(),
                buffered: 0,
                error: None,
                has_ended: false,
                read: 0,
                position: 0,
                reported: 0,
                share: None,
                is_closed: false,
                waits_since: None,
                is_aborted: false,
            };
            let carried = backlog.carrier.as_ref().map(|carrier| carrier.enter(id));
            Self { backlog: Arc::clone(backlog), arrival, carried, state: Mutex::new(state) }
        });
        // quinn has no waker for it yet.
        reader.arrival.wake_by_ref();
        if let Some(claim) = backlog.shares.as_ref().and_then(|shares| shares.enter(id, Arc::downgrade(&reader))) {
            reader.handle_claim(claim);
        }
        reader
    }

    pub(super) fn handle_claim(&self, claim: Claim) {
        let state = &mut *self.state.lock();
        // A stream has one claim, so a further one is ignored.
        state.share.get_or_insert_with(|| claim.into());
        if state.is_closed { self.leave_shares(state) } else { self.report(state) }
    }

    pub(in crate::quic::connection) fn poll_read(
        &self,
        cx: &Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *self.state.lock();
        if state.is_aborted {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::QuotaExceeded, ABORTED)));
        }
        let (room, before) = (buf.remaining(), state.read);
        let read = ready!(self.poll_merged(state, cx, buf));
        if read.is_err() || (state.read == before && room > 0) {
            self.close(state);
        } else {
            self.report(state);
        }
        Poll::Ready(read.map_err(read_error))
    }

    /// Reads from quinn or from the carrier, whichever has the stream's next bytes.
    fn poll_merged(&self, state: &mut State, cx: &Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<(), ReadError>> {
        let Some(carried) = &self.carried else { return self.poll_take(state, cx, buf) };
        let mut inbox = carried.inbox.lock();
        let room = buf.remaining();
        match inbox.next(state.position) {
            Next::Carried => {
                carried.take(&mut inbox, state.position, buf);
                state.read += (room - buf.remaining()) as u64;
            }
            Next::Direct(len) if len < room as u64 => {
                let mut part = ReadBuf::new(buf.initialize_unfilled_to(len as usize));
                ready!(self.poll_take(state, cx, &mut part))?;
                let len = part.filled().len();
                buf.advance(len);
            }
            Next::Direct(_) => {
                let taken = self.poll_take(state, cx, buf);
                if taken.is_pending() {
                    inbox.wake_on_arrival(cx.waker());
                }
                return taken;
            }
            Next::End if room > 0 && !state.is_closed => {
                drop(inbox);
                // The writer finishes its QUIC half only once it knows that all has arrived.
                if self.poll_take(state, cx, &mut ReadBuf::new(&mut [0])).is_pending() {
                    // Fails only if the stream has ended.
                    let _ = state.stream.stop(VarInt::from_u64(READ_TO_END).unwrap_or_default());
                    self.backlog.carrier.iter().for_each(|carrier| carrier.acknowledge());
                }
            }
            Next::End => {}
        }
        Poll::Ready(Ok(()))
    }

    fn poll_take(&self, state: &mut State, cx: &Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<(), ReadError>> {
        state.waits_since = None;
        let (room, memory) = (buf.remaining(), self.backlog.memory.as_ref());
        if state.buffered > 0 {
            state.take_buffered(buf);
            memory.inspect(|memory| memory.release((room - buf.remaining()) as u64));
        } else if let Some(error) = state.error.take() {
            return Poll::Ready(Err(error));
        } else {
            self.arrival.application.register(cx.waker());
            // Cleared first, so that data which arrives from here on counts again.
            self.arrival.set_behind(false);
            let read = ready!(state.stream.poll_read_buf(&mut Context::from_waker(&state.waker), buf));
            // quinn keeps a waker only after a read that has found nothing.
            self.arrival.set_behind(buf.remaining() < room || room == 0);
            read?;
            memory.inspect(|memory| memory.note_taken((room - buf.remaining()) as u64));
        }
        state.read += (room - buf.remaining()) as u64;
        state.position += (room - buf.remaining()) as u64;
        Poll::Ready(Ok(()))
    }

    /// Gives the writer more credit, if enough has been read.
    fn report(&self, state: &mut State) {
        let Some(credit) = self.backlog.credit.as_ref().filter(|_| !state.has_ended) else { return };
        if let (Some(Share::Paced(pace)), Some(shares)) = (&mut state.share, &self.backlog.shares) {
            if let Some(limit) = shares.renew(pace, state.read) {
                credit.report_read(state.stream.id(), limit);
            }
        } else if state.read - state.reported >= self.backlog.stream_window() / REPORTS_PER_WINDOW {
            state.reported = state.read;
            credit.report_read(state.stream.id(), state.read);
        }
    }

    pub(in crate::quic::connection) fn stop(&self, code: VarInt) {
        let state = &mut *self.state.lock();
        // Fails only if the stream has already ended.
        let _ = state.stream.stop(code);
        self.close(state);
    }

    pub(in crate::quic::connection) fn allow_abort(self: &Arc<Self>) {
        // Without our credit, the data of an unread stream stays in quinn.
        if let (Some(memory), Some(_)) = (&self.backlog.memory, &self.backlog.credit) {
            memory.add_upload(Arc::<Self>::downgrade(self));
        }
    }

    /// Moves what has arrived into the buffer, until that holds `len_max` bytes. Without our credit, it also stops when
    /// a client's memory is used up.
    pub(super) fn read_ahead(&self, len_max: u64, now: Instant) -> Unread {
        let state = &mut *self.state.lock();
        // Cleared first, so that data which arrives from here on lists the stream again.
        self.arrival.is_listed.store(false, Ordering::Release);
        self.arrival.set_behind(false);
        let (before, mut unread) = (state.buffered, Unread::Gone);
        let mut read = |free: u64| {
            unread = state.fill(len_max.min(before.saturating_add(free)));
            state.buffered - before
        };
        match &self.backlog.memory {
            Some(memory) if self.backlog.credit.is_some() => memory.charge(|_| read(u64::MAX)),
            Some(memory) => memory.charge(read),
            None => drop(read(u64::MAX)),
        }
        self.backlog.memory.as_ref().inspect(|memory| memory.note_taken(state.buffered - before));
        if matches!(state.error, Some(ReadError::Reset(_))) {
            self.discard(state);
        }
        state.waiting(now);
        match unread {
            Unread::Left if !self.arrival.is_listed.swap(true, Ordering::AcqRel) => {
                self.arrival.set_behind(true);
                Unread::Left
            }
            _ => Unread::Gone,
        }
    }

    fn close(&self, state: &mut State) {
        self.discard(state);
        if !std::mem::replace(&mut state.is_closed, true) {
            self.leave_shares(state);
            self.carried.iter().for_each(|carried| carried.close(state.position));
        }
    }

    fn leave_shares(&self, state: &mut State) {
        if let (Some(shares), Some(credit)) = (&self.backlog.shares, &self.backlog.credit) {
            shares.leave(credit, state.stream.id().into(), state.share.take());
        }
    }

    fn discard(&self, state: &mut State) {
        state.pieces = VecDeque::new();
        let discarded = std::mem::take(&mut state.buffered);
        self.backlog.memory.as_ref().inspect(|memory| memory.release(discarded));
    }
}

impl Upload for Reader {
    fn waiting(&self, now: Instant) -> Option<(Instant, u64)> {
        self.state.lock().waiting(now)
    }

    /// No reader needs waking: the data has done that.
    fn abort_if_unread(&self, since: Instant) {
        let state = &mut *self.state.lock();
        if state.waits_since == Some(since) && state.buffered > 0 {
            (state.is_aborted, state.has_ended) = (true, true);
            // Fails only if all of the stream has arrived.
            let _ = state.stream.stop(VarInt::from_u32(CloseCode::OVERLOADED.0));
            self.close(state);
            self.backlog.aborted.add_one();
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.close(&mut self.state.lock());
    }
}

impl State {
    fn waiting(&mut self, now: Instant) -> Option<(Instant, u64)> {
        (self.buffered > 0).then(|| (*self.waits_since.get_or_insert(now), self.buffered))
    }

    fn fill(&mut self, len_max: u64) -> Unread {
        while !self.has_ended {
            // A read without room tells whether there is data, and takes none.
            let room = usize::try_from(len_max.saturating_sub(self.buffered)).unwrap_or(usize::MAX);
            let read = pin!(self.stream.read_chunk(room, true)).poll(&mut Context::from_waker(&self.waker));
            match read {
                Poll::Pending => break,
                Poll::Ready(Ok(Some(chunk))) if chunk.bytes.is_empty() => return Unread::Left,
                Poll::Ready(Ok(Some(chunk))) => self.append(&chunk.bytes),
                Poll::Ready(end) => (self.has_ended, self.error) = (true, end.err()),
            }
        }
        Unread::Gone
    }

    fn append(&mut self, bytes: &[u8]) {
        match self.pieces.back_mut().filter(|last| last.capacity() - last.len() >= bytes.len()) {
            Some(last) => last.extend_from_slice(bytes),
            None => {
                // Pieces grow with the buffer, so that a stream which holds little takes little.
                let mut piece = BytesMut::with_capacity(PIECE_LEN.min(self.buffered as usize).max(bytes.len()));
                piece.extend_from_slice(bytes);
                self.pieces.push_back(piece);
            }
        }
        self.buffered += bytes.len() as u64;
    }

    fn take_buffered(&mut self, buf: &mut ReadBuf<'_>) {
        while let Some(piece) = self.pieces.front_mut().filter(|_| buf.remaining() > 0) {
            let len = piece.len().min(buf.remaining());
            buf.put_slice(&piece[..len]);
            piece.advance(len);
            self.buffered -= len as u64;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }
}
