//! The carried bytes of each stream, until its reader takes them. The stream's credit bounds them, so the carrier never
//! waits for a reader.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use cluster_types::internal::sync::Mutex;
use tokio::io::ReadBuf;

use super::buffers::Buffers;
use super::record::{PAYLOAD_MAX, Place, RecordError};
use crate::quic::streams::STREAMS_RESERVED;

/// A shorter payload is copied to the one before it, so that many short ones take little memory.
const JOINED_LEN_MAX: usize = 4 << 10;

/// The lowest bit of a stream's id is 1 if the link's acceptor has opened it, and the next if it is one-way.
const KINDS: u64 = 4;

/// The inboxes of one link.
#[derive(Debug)]
pub(super) struct Inboxes {
    buffers: Arc<Buffers>,
    has_dialled: bool,
    /// The most that one inbox may hold.
    window: usize,
    /// No other lock is taken meanwhile.
    streams: Mutex<Streams>,
}

#[derive(Debug)]
struct Streams {
    /// Each stream that is being read, and those of the peer that are yet to be accepted and have records.
    inboxes: BTreeMap<u64, Arc<Mutex<Inbox>>>,
    /// For each kind, the id after the highest that has been accepted.
    next_accepted: [u64; KINDS as usize],
    /// The most streams that the peer was ever allowed to have open.
    limit: u64,
}

#[derive(Debug, Default)]
pub(in crate::quic::connection) struct Inbox {
    pieces: VecDeque<Piece>,
    len: usize,
    /// The position of the stream's end, once that has come.
    end: Option<u64>,
    reader: Option<Waker>,
    is_closed: bool,
}

#[derive(Debug)]
struct Piece {
    position: u64,
    buffer: Vec<u8>,
    unread: Range<usize>,
}

/// What a reader does next.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::quic::connection) enum Next {
    /// It reads at most so many bytes from quinn.
    Direct(u64),
    /// It takes bytes from the inbox.
    Carried,
    End,
}

impl Inboxes {
    pub(super) fn new(buffers: &Arc<Buffers>, has_dialled: bool, window: usize) -> Arc<Self> {
        let streams = Streams { inboxes: BTreeMap::new(), next_accepted: [0, 1, 2, 3], limit: STREAMS_RESERVED.into() };
        Arc::new(Self { buffers: Arc::clone(buffers), has_dialled, window, streams: Mutex::new(streams) })
    }

    const fn is_opened_by_peer(&self, stream: u64) -> bool {
        (stream % 2 == 1) == self.has_dialled
    }

    pub(super) fn note_stream_limit(&self, limit: u32) {
        let streams = &mut *self.streams.lock();
        streams.limit = streams.limit.max(limit.into());
    }

    pub(super) fn enter(self: &Arc<Self>, stream: u64) -> InboxGuard {
        let Streams { inboxes, next_accepted, .. } = &mut *self.streams.lock();
        let next = &mut next_accepted[(stream % KINDS) as usize];
        // Another thread may have accepted an earlier stream and not entered it yet. Its records must not be dropped.
        // The peer's first one-way stream has its reports, and is never entered.
        while self.is_opened_by_peer(stream) && *next <= stream {
            inboxes.entry(*next).or_default();
            *next += KINDS;
        }
        InboxGuard { all: Arc::clone(self), stream, inbox: Arc::clone(inboxes.entry(stream).or_default()) }
    }

    /// `None` if the stream is over.
    fn find(&self, stream: u64) -> Result<Option<Arc<Mutex<Inbox>>>, RecordError> {
        let streams = &mut *self.streams.lock();
        let ahead = stream.checked_sub(streams.next_accepted[(stream % KINDS) as usize]);
        match ahead.filter(|_| self.is_opened_by_peer(stream)) {
            // Twice the limit, because streams that are accepted may not be entered yet.
            Some(ahead) if ahead / KINDS > 2 * streams.limit => Err(RecordError::Overrun),
            Some(_) => Ok(Some(Arc::clone(streams.inboxes.entry(stream).or_default()))),
            None => Ok(streams.inboxes.get(&stream).cloned()),
        }
    }

    /// Takes the payload of an opened record.
    pub(super) fn deposit(&self, place: Place, buffer: Vec<u8>, payload: Range<usize>) -> Result<(), RecordError> {
        let Some(inbox) = self.find(place.stream)? else {
            self.buffers.put_back(buffer);
            return Ok(());
        };
        let mut inbox = inbox.lock();
        if inbox.is_closed {
            self.buffers.put_back(buffer);
            return Ok(());
        }
        if inbox.len + payload.len() > self.window {
            return Err(RecordError::Overrun);
        }
        inbox.push(Piece { position: place.position, buffer, unread: payload });
        if place.is_end {
            inbox.end = Some(place.position);
        }
        let reader = inbox.reader.take();
        drop(inbox);
        if let Some(reader) = reader {
            reader.wake();
        }
        Ok(())
    }
}

impl Inbox {
    fn push(&mut self, piece: Piece) {
        let len = piece.unread.len();
        self.len += len;
        match self.pieces.back_mut() {
            _ if len == 0 => {}
            Some(last)
                if len <= JOINED_LEN_MAX && last.position == piece.position && last.unread.end < PAYLOAD_MAX / 2 =>
            {
                last.buffer.truncate(last.unread.end);
                last.buffer.extend_from_slice(&piece.buffer[piece.unread]);
                last.unread.end += len;
            }
            _ => self.pieces.push_back(piece),
        }
    }

    /// `position` is how much of the stream's QUIC data has been read.
    pub(in crate::quic::connection) fn next(&self, position: u64) -> Next {
        match (self.pieces.front(), self.end) {
            (Some(piece), _) if piece.position <= position => Next::Carried,
            (Some(piece), _) => Next::Direct(piece.position - position),
            (None, Some(end)) if end <= position => Next::End,
            (None, Some(end)) => Next::Direct(end - position),
            (None, None) => Next::Direct(u64::MAX),
        }
    }

    pub(in crate::quic::connection) fn wake_on_arrival(&mut self, reader: &Waker) {
        if !self.reader.as_ref().is_some_and(|waker| waker.will_wake(reader)) {
            self.reader = Some(reader.clone());
        }
    }
}

/// A reader's hold on its inbox. Later records of the stream are dropped once this is.
#[derive(Debug)]
pub(in crate::quic::connection) struct InboxGuard {
    all: Arc<Inboxes>,
    stream: u64,
    /// Keep it locked during a read from quinn. Otherwise an insertion could be acknowledged meanwhile, and the read
    /// could pass it.
    pub(in crate::quic::connection) inbox: Arc<Mutex<Inbox>>,
}

impl InboxGuard {
    /// Fills `buf` with the bytes that belong at this position.
    pub(in crate::quic::connection) fn take(&self, inbox: &mut Inbox, position: u64, buf: &mut ReadBuf<'_>) {
        while let Some(piece) = inbox.pieces.front_mut().filter(|it| it.position <= position && buf.remaining() > 0) {
            let len = piece.unread.len().min(buf.remaining());
            buf.put_slice(&piece.buffer[piece.unread.start..][..len]);
            piece.unread.start += len;
            inbox.len -= len;
            if let Some(read) = inbox.pieces.pop_front_if(|piece| piece.unread.is_empty()) {
                self.all.buffers.put_back(read.buffer);
            }
        }
    }

    /// Drops what is unread, and all that comes. An end that has been read stays.
    pub(in crate::quic::connection) fn close(&self, position: u64) {
        let inbox = &mut *self.inbox.lock();
        let end = inbox.end.filter(|_| inbox.next(position) == Next::End);
        *inbox = Inbox { end, is_closed: true, ..Inbox::default() };
    }
}

impl Drop for InboxGuard {
    fn drop(&mut self) {
        self.all.streams.lock().inboxes.remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Those of the side that has accepted the link, so the peer's two-way streams are 0, 4, 8 and so on.
    fn inboxes() -> Arc<Inboxes> {
        Inboxes::new(&Arc::default(), false, 100)
    }

    fn deposit(all: &Inboxes, stream: u64, position: u64, payload: &[u8], is_end: bool) -> Result<(), RecordError> {
        all.deposit(Place { stream, position, is_end }, payload.to_vec(), 0..payload.len())
    }

    fn read(guard: &InboxGuard, position: u64) -> (Vec<u8>, Next) {
        let mut room = [0; 100];
        let mut buf = ReadBuf::new(&mut room);
        let inbox = &mut *guard.inbox.lock();
        guard.take(inbox, position, &mut buf);
        (buf.filled().to_vec(), inbox.next(position))
    }

    #[test]
    fn bytes_are_read_at_their_position_and_the_end_after_them() {
        let all = inboxes();
        let guard = all.enter(0);
        for (position, payload, is_end) in [(3, "ab", false), (3, "c", false), (8, "d", true)] {
            deposit(&all, 0, position, payload.as_bytes(), is_end).unwrap();
        }
        assert_eq!(read(&guard, 1), (b"".into(), Next::Direct(2)));
        assert_eq!(read(&guard, 3), (b"abc".into(), Next::Direct(5)));
        assert_eq!(read(&guard, 8), (b"d".into(), Next::End));
    }

    #[test]
    fn records_wait_for_streams_that_are_entered_late_or_out_of_order() {
        let all = inboxes();
        deposit(&all, 8, 0, b"early", false).unwrap();
        let third = all.enter(8);
        deposit(&all, 4, 0, b"overtaken", false).unwrap();
        assert_eq!(read(&third, 0).0, b"early");
        assert_eq!(read(&all.enter(4), 0).0, b"overtaken");
    }

    #[test]
    fn records_of_streams_that_are_over_leave_nothing_behind() {
        let all = inboxes();
        drop((all.enter(0), all.enter(1)));
        for stream in [0, 1, 5] {
            deposit(&all, stream, 0, b"late", false).unwrap();
        }
        assert!(all.streams.lock().inboxes.is_empty());
    }

    #[test]
    fn a_stream_that_is_closed_unread_does_not_look_complete() {
        let all = inboxes();
        let guard = all.enter(0);
        deposit(&all, 0, 0, b"unread", true).unwrap();
        guard.close(0);
        assert_eq!(read(&guard, 0), (b"".into(), Next::Direct(u64::MAX)));
    }

    #[test]
    fn a_peer_fills_no_more_than_its_credit_and_its_streams() {
        let all = inboxes();
        assert_eq!(deposit(&all, 0, 0, &[7; 100], false), Ok(()));
        assert_eq!(deposit(&all, 0, 0, &[7], false), Err(RecordError::Overrun));
        assert_eq!(deposit(&all, 4_000, 0, &[7], false), Err(RecordError::Overrun));
        all.note_stream_limit(1_000);
        assert_eq!(deposit(&all, 4_000, 0, &[7], false), Ok(()));
    }
}
