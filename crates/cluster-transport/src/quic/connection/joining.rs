//! Joins the short writes of a stream before quinn gets them.
//!
//! quinn keeps each write as a *piece* until it is acknowledged, and searches all earlier pieces to send one. So many
//! short writes would cost the square of their number. A write is therefore joined with others in two cases:
//!
//! - The stream has been written in this *turn*, that is, since the connection's task last ran. That task hands the
//!   joined bytes to quinn before it sends anything, so they leave no later than they would have.
//! - Many short pieces are unacknowledged. The joined bytes are then *held* until some are acknowledged, or they fill a
//!   piece. This also bounds the short packets that can pile up behind a lost one (`docs/dev/quinn-reports.md`).
//!
//! quinn calls wakers and drops pieces while it holds its lock, so those take only the lock of the list.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::{Buf, Bytes};
use cluster_types::internal::sync::Mutex;
use futures_util::FutureExt;
use futures_util::task::AtomicWaker;
use quinn::{SendStream, StreamId, VarInt, WriteError};

use crate::quic::tasks::Mover;

/// A write or a piece below this length is short.
pub(super) const SHORT_LEN: usize = 4 << 10;

/// The longest piece that is joined.
const PIECE_LEN_MAX: usize = 16 << 10;

/// quinn does not tell what is acknowledged, but drops it. One in so many short pieces has a [`Mark`] to notice that.
const PIECES_PER_MARK: u32 = 16;

/// Writes are held from 512 unacknowledged short pieces on. With the full packets of a window, that stays below the
/// 2,048 frames at which quinn's bug strikes.
const MARKS_MAX: u32 = 512 / PIECES_PER_MARK;

/// The streams of one connection that join their writes.
#[derive(Debug)]
pub(super) struct Joining {
    /// Never 0.
    turn: AtomicU64,
    due: Arc<Due>,
    /// Finished streams whose last bytes quinn has not taken yet. Their halves may be gone.
    finishing: Mutex<BTreeMap<StreamId, Arc<Joiner>>>,
}

/// The streams whose joined bytes the connection's task should try to hand over.
#[derive(Debug)]
struct Due {
    joiners: Mutex<Vec<Weak<Joiner>>>,
    task: Mover,
}

impl Joining {
    pub(super) fn new(task: &Mover) -> Self {
        let due = Arc::new(Due { joiners: Mutex::default(), task: task.clone() });
        Self { turn: AtomicU64::new(1), due, finishing: Mutex::default() }
    }

    /// Call this before each poll of quinn.
    pub(super) fn hand_over(&self) {
        self.begin_turn();
        let due = std::mem::take(&mut *self.due.joiners.lock());
        due.iter().filter_map(Weak::upgrade).for_each(|joiner| joiner.hand_over(self));
    }

    pub(super) fn turn(&self) -> u64 {
        self.turn.load(Ordering::Acquire)
    }

    /// Call this after each poll too. The first write of a turn is the one that sees whether the stream has failed.
    pub(super) fn begin_turn(&self) {
        self.turn.fetch_add(1, Ordering::AcqRel);
    }
}

/// A sending half that the application shares with its connection's task.
#[derive(Debug)]
pub(super) struct Joiner {
    signal: Arc<Signal>,
    /// Locked for one write or hand-over.
    state: Mutex<State>,
}

/// What quinn gets of a joiner: as a waker, and in each mark.
#[derive(Debug)]
struct Signal {
    joiner: Weak<Joiner>,
    due: Arc<Due>,
    is_due: AtomicBool,
    /// The marks that quinn still has.
    marks: AtomicU32,
    /// Whether joined bytes wait for a mark to be dropped.
    is_held: AtomicBool,
    application: AtomicWaker,
}

impl Signal {
    fn make_due(&self) {
        if !self.is_due.swap(true, Ordering::AcqRel) {
            self.due.joiners.lock().push(Weak::clone(&self.joiner));
            self.due.task.wake();
        }
    }

    fn must_hold(&self) -> bool {
        self.marks.load(Ordering::Acquire) >= MARKS_MAX
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.make_due();
        self.application.wake();
    }
}

/// Owns a piece, and counts it until quinn drops it.
struct Mark {
    piece: Bytes,
    signal: Arc<Signal>,
}

impl Mark {
    fn on(piece: Bytes, signal: &Arc<Signal>) -> Bytes {
        signal.marks.fetch_add(1, Ordering::AcqRel);
        Bytes::from_owner(Self { piece, signal: Arc::clone(signal) })
    }
}

impl AsRef<[u8]> for Mark {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        self.signal.marks.fetch_sub(1, Ordering::AcqRel);
        if self.signal.is_held.swap(false, Ordering::AcqRel) {
            self.signal.make_due();
        }
    }
}

#[derive(Debug)]
struct State {
    stream: SendStream,
    /// The signal as a waker.
    waker: Waker,
    /// Written by the application, and not taken by quinn yet.
    joined: Vec<u8>,
    /// The length of the last joined piece, by which the next is allocated.
    last_len: usize,
    /// The last turn in which quinn has accepted a write, or 0.
    turn: u64,
    short_pieces: u32,
    /// Whether the application has finished or reset the stream.
    has_ended: bool,
    /// Whether the application has finished it, and the peer may still lack some of its carried bytes.
    awaits_carrier: bool,
}

impl Joiner {
    pub(super) fn new(stream: SendStream, joining: &Joining) -> Arc<Self> {
        Arc::new_cyclic(|joiner| {
            let (is_due, marks, is_held, application) = Default::default();
            let (joiner, due) = (Weak::clone(joiner), Arc::clone(&joining.due));
            let signal = Arc::new(Signal { joiner, due, is_due, marks, is_held, application });
            let waker = Arc::clone(&signal).into();
            let state = State {
                stream,
                waker,
                joined: Vec::new(),
                last_len: 0,
                turn: 0,
                short_pieces: 0,
                has_ended: false,
                awaits_carrier: false,
            };
            Self { signal, state: Mutex::new(state) }
        })
    }

    pub(super) fn with_stream<T>(&self, act: impl FnOnce(&SendStream) -> T) -> T {
        act(&self.state.lock().stream)
    }

    /// Writes the front of `bytes`. If they are a part of `shared`, they need not be copied.
    pub(super) fn poll_write(
        &self,
        cx: &Context<'_>,
        joining: &Joining,
        bytes: &[u8],
        shared: Option<&Bytes>,
    ) -> Poll<Result<usize, WriteError>> {
        let (state, signal) = (&mut *self.state.lock(), &self.signal);
        if state.has_ended && !state.joined.is_empty() {
            return Poll::Ready(Err(WriteError::ClosedStream));
        }
        let turn = joining.turn();
        let (is_first, is_short) = (state.turn != turn, (1..SHORT_LEN).contains(&bytes.len()));
        let joins = is_short && !state.has_ended && (!is_first || signal.must_hold());
        if !joins || state.joined.len() + bytes.len() > PIECE_LEN_MAX {
            signal.application.register(cx.waker());
            ready!(state.poll_hand_over(signal))?;
        } else if is_first {
            signal.application.register(cx.waker());
            // An empty write tells whether the stream has failed.
            ready!(state.poll_write_piece(Bytes::new(), signal))?;
        }
        let written = if joins {
            if state.joined.is_empty() {
                state.joined.reserve(state.last_len.next_power_of_two());
                signal.make_due();
            }
            state.joined.extend_from_slice(bytes);
            bytes.len()
        } else {
            ready!(match shared {
                Some(shared) => state.poll_write_piece(shared.slice_ref(bytes), signal),
                None if is_short => state.poll_write_piece(Bytes::copy_from_slice(bytes), signal),
                None => Pin::new(&mut state.stream).poll_write(&mut Context::from_waker(&state.waker), bytes),
            })?
        };
        state.turn = turn;
        Poll::Ready(Ok(written))
    }

    pub(super) fn finish(self: &Arc<Self>, joining: &Joining) {
        let state = &mut *self.state.lock();
        state.has_ended = true;
        if state.poll_hand_over(&self.signal).is_pending() {
            joining.finishing.lock().insert(state.stream.id(), Arc::clone(self));
        } else {
            // Fails only if the stream is already finished or reset.
            let _ = state.stream.finish();
            joining.finishing.lock().remove(&state.stream.id());
        }
    }

    /// Call this before the stream's end is given to its carrier.
    pub(super) fn await_carrier(&self) {
        self.state.lock().awaits_carrier = true;
    }

    /// Finishes a stream of which the peer has all carried bytes.
    pub(super) fn finish_carried(self: &Arc<Self>, joining: &Joining) {
        let mut state = self.state.lock();
        state.awaits_carrier = false;
        let stopped = state.stream.stopped().now_or_never();
        drop(state);
        match stopped {
            // quinn does not finish a stopped stream, which keeps its place among the streams until it has ended.
            Some(Ok(Some(code))) => self.reset(joining, code),
            _ => self.finish(joining),
        }
    }

    pub(super) fn reset(&self, joining: &Joining, code: VarInt) {
        let state = &mut *self.state.lock();
        (state.has_ended, state.joined) = (true, Vec::new());
        // As above.
        let _ = state.stream.reset(code);
        joining.finishing.lock().remove(&state.stream.id());
    }

    /// This runs in the task that handles acknowledgements, so none can fall between the check and the hold.
    fn hand_over(&self, joining: &Joining) {
        let state = &mut *self.state.lock();
        self.signal.is_due.store(false, Ordering::Release);
        if state.joined.is_empty() {
            return;
        }
        if !state.has_ended && self.signal.must_hold() {
            self.signal.is_held.store(true, Ordering::Release);
        } else if state.poll_hand_over(&self.signal).is_ready() && state.has_ended {
            // As above.
            let _ = state.stream.finish();
            joining.finishing.lock().remove(&state.stream.id());
        }
    }
}

impl State {
    /// Gives the joined bytes to quinn. After an error they are dropped, and the next write meets that error too.
    fn poll_hand_over(&mut self, signal: &Arc<Signal>) -> Poll<Result<(), WriteError>> {
        if self.joined.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.last_len = self.joined.len();
        let mut piece = Bytes::from(std::mem::take(&mut self.joined));
        while !piece.is_empty() {
            match self.poll_write_piece(piece.clone(), signal) {
                Poll::Ready(Ok(written)) => piece.advance(written),
                Poll::Ready(Err(error)) => {
                    self.turn = 0;
                    return Poll::Ready(Err(error));
                }
                Poll::Pending => {
                    self.joined = piece.into();
                    return Poll::Pending;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_piece(&mut self, piece: Bytes, signal: &Arc<Signal>) -> Poll<Result<usize, WriteError>> {
        let is_short = (1..SHORT_LEN).contains(&piece.len());
        let has_mark = is_short && self.short_pieces.is_multiple_of(PIECES_PER_MARK);
        let mut pieces = [if has_mark { Mark::on(piece, signal) } else { piece }];
        let cx = &mut Context::from_waker(&self.waker);
        let written = ready!(pin!(self.stream.write_chunks(&mut pieces)).poll(cx))?.bytes;
        self.short_pieces = self.short_pieces.wrapping_add(u32::from(is_short));
        Poll::Ready(Ok(written))
    }
}

impl Drop for State {
    /// quinn finishes a stream that is dropped, which would make one that lacks its last bytes look complete.
    fn drop(&mut self) {
        if !self.joined.is_empty() || self.awaits_carrier {
            // As above.
            let _ = self.stream.reset(VarInt::from_u32(crate::transport::CloseCode::CANCELLED.0));
        }
    }
}
