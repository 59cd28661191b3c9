//! Length-prefixed framing on streams: an *envelope* of seven bytes with a version, the kind and the length, then the body.
//! The length is checked before anything is allocated.
//!
//! [`read_frame`] and [`write_frame`] are for streams with a frame or two, such as those of control links.

// `FrameBuffer` reads a sequence of frames. The memory of a long one is reserved in the receiver's budget while it is
// read, and whoever takes the frame must also take that reservation, with `take_reservation`, before reading the next.
//
// The *budget* has a share for each sender and a total for all senders. When the total is used up, one frame at a time
// is still read to its end, so half-read frames cannot wait for each other.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use cluster_types::internal::envelope::{self, HEADER_LEN};
use cluster_types::{Blame, Blamed, EnvelopeError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::flow::buffer_pool::BufferPool;
use crate::flow::read_budget::{Reservation, SHORT_LEN_MAX, SenderBudget};
use crate::message::encoding::take_postcard;

/// A frame read from a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The frame's kind.
    pub kind: u16,
    /// Its body.
    pub body: Vec<u8>,
}

/// Why a frame could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The stream ended or failed.
    #[error("the stream ended early")]
    Io(#[from] io::Error),
    /// The bytes are not an envelope that this side accepts.
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// A frame was begun, but the rest did not come.
    #[error("nothing more came for {silence:?}")]
    Silent {
        /// How long the reader waited.
        silence: Duration,
    },
    /// A message of another kind was expected.
    #[error("message of kind {found} where {wanted} was expected")]
    Unexpected {
        /// The kind found.
        found: u16,
        /// What was expected.
        wanted: &'static str,
    },
    /// The body does not match its kind.
    #[error("the body of {what} cannot be decoded: {reason}")]
    Body {
        /// What it should be.
        what: &'static str,
        /// The decoder's error message.
        reason: String,
    },
}

impl Blamed for FrameError {
    fn blame(&self) -> Blame {
        match self {
            Self::Io(_) | Self::Silent { .. } => Blame::EnvironmentFailed,
            Self::Envelope(e) => e.blame(),
            Self::Unexpected { .. } | Self::Body { .. } => Blame::PeerMisbehaved,
        }
    }
}

/// Writes one frame and flushes it.
///
/// # Errors
/// The stream failed.
///
/// # Cancel safety
/// Not safe: dropping the future may leave a torn frame. Reset the stream then.
pub async fn write_frame<W: AsyncWrite + Unpin + ?Sized>(to: &mut W, kind: u16, body: &[u8]) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(HEADER_LEN + body.len());
    bytes.extend_from_slice(&envelope::header(kind, body.len()));
    bytes.extend_from_slice(body);
    to.write_all(&bytes).await?;
    to.flush().await
}

/// Reads one frame with a body of at most `max` bytes.
///
/// # Errors
/// The stream failed or ended, or the bytes are not an envelope or announce too long a body.
///
/// # Cancel safety
/// Not safe: dropping the future loses what it has read. Stop the stream then.
pub async fn read_frame<R: AsyncRead + Unpin + ?Sized>(from: &mut R, max: usize) -> Result<Frame, FrameError> {
    let mut head = [0; HEADER_LEN];
    from.read_exact(&mut head).await?;
    let (kind, len) = envelope::parse_header(head, max)?;
    // The buffer grows with what arrives, not with what is announced: a false length allocates nothing.
    let mut body = Vec::with_capacity(len.min(16 * 1024));
    from.take(len as u64).read_to_end(&mut body).await?;
    if body.len() < len {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    Ok(Frame { kind, body })
}

/// The room for the first read of a stream. Most streams carry one small frame.
const FIRST_READ: usize = 512;
/// The least room for each later read.
const FURTHER_READS: usize = 4 * 1024;

/// While reads fill their room, it doubles up to this. A short frame that is kept holds its whole buffer.
const BUSY_READS: usize = 32 * 1024;

/// A frame up to this length shares the reader's buffer. A longer one takes the buffer with it, because a reader that
/// went on sharing it would keep that memory for as long as its stream.
const SHARED_MAX: usize = 64 * 1024;

/// Reads the end of a stream if it has arrived, without waiting. Dropping a half before its end is read tells the peer
/// to stop, which costs a packet.
pub(crate) async fn note_end<R: AsyncRead + Unpin + ?Sized>(from: &mut R) {
    let mut nothing = [0; 1];
    std::future::poll_fn(|cx| {
        let mut buf = tokio::io::ReadBuf::new(&mut nothing);
        // Data that comes instead of the end is dropped with the stream.
        let _ = std::pin::Pin::new(&mut *from).poll_read(cx, &mut buf);
        Poll::Ready(())
    })
    .await;
}

/// Reads one frame with a body of at most `max` bytes. It may take any time, but fails if nothing comes for `silence`.
pub(crate) async fn read_frame_steadily<R: AsyncRead + Unpin + ?Sized>(
    from: &mut R,
    max: usize,
    silence: Duration,
) -> Result<Frame, FrameError> {
    let mut buffer = FrameBuffer::default();
    loop {
        if let Some((kind, body)) = buffer.take(max)? {
            return Ok(Frame { kind, body: body.into() });
        }
        let filled = tokio::time::timeout(silence, std::future::poll_fn(|cx| buffer.poll_fill(cx, from))).await;
        if !filled.map_err(|_elapsed| FrameError::Silent { silence })?? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
}

/// Reads frames from a stream one after the other. Keeps what it has read of the next one, so reading may be cancelled
/// at any time.
#[derive(Debug, Default)]
pub(crate) struct FrameBuffer {
    /// The bytes that have been read, and not taken as frames yet.
    read: BytesMut,
    /// Bytes to skip as they come.
    to_skip: usize,
    /// The room for the next read, while reads are long.
    room: usize,
    /// Memory reserved for the next frame.
    reservation: Option<Reservation>,
    /// Where the buffers of long frames come from, if they are reused. Only those of frames above `SHARED_MAX` return.
    buffers: Option<Arc<BufferPool>>,
}

impl FrameBuffer {
    /// A buffer that already holds these bytes.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self { read: BytesMut::from(bytes), ..Self::default() }
    }

    /// A reader that takes the buffers for long frames from this pool, and keeps the pool alive.
    pub(crate) fn reusing(buffers: Arc<BufferPool>) -> Self {
        Self { buffers: Some(buffers), ..Self::default() }
    }

    /// The next frame, if it has arrived in full. It reads nothing and reserves no memory, even for a long frame.
    ///
    /// # Errors
    /// The bytes are not an envelope, or announce too long a body. The rest of the stream is unusable then, unless that
    /// frame is [skipped](Self::skip).
    pub(crate) fn take(&mut self, max: usize) -> Result<Option<(u16, Bytes)>, EnvelopeError> {
        let Some((kind, len)) = self.announced(max)? else { return Ok(None) };
        if self.read.len() < HEADER_LEN + len {
            return Ok(None);
        }
        if len <= SHARED_MAX {
            self.read.advance(HEADER_LEN);
            return Ok(Some((kind, self.read.split_to(len).freeze())));
        }
        let rest = BytesMut::from(&self.read[HEADER_LEN + len..]);
        let frame = std::mem::replace(&mut self.read, rest);
        let frame = match &self.buffers {
            // The buffer returns to the pool when the frame is dropped.
            Some(buffers) => buffers.lend(frame),
            None => frame.freeze(),
        };
        Ok(Some((kind, frame.slice(HEADER_LEN..HEADER_LEN + len))))
    }

    /// The frames of this kind that come next and have arrived in full, as they are. Call it right after taking a frame.
    pub(crate) fn take_all_of(&mut self, kind: u16) -> Bytes {
        let mut len = 0;
        while let Some((found, body)) = first_frame(&self.read[len..])
            && found == kind
            && body.len() <= SHORT_LEN_MAX
        {
            len += HEADER_LEN + body.len();
        }
        if len == 0 { Bytes::new() } else { self.read.split_to(len).freeze() }
    }

    /// The kind and length of the next frame, once they are known. It first discards what has arrived of a skipped
    /// frame.
    fn announced(&mut self, max: usize) -> Result<Option<(u16, usize)>, EnvelopeError> {
        let skipped = self.to_skip.min(self.read.len());
        self.read.advance(skipped);
        self.to_skip -= skipped;
        if self.to_skip > 0 {
            return Ok(None);
        }
        match (self.read.first_chunk(), self.read.first()) {
            (Some(head), _) => envelope::parse_header(*head, max).map(Some),
            // What is no envelope by its first byte is not waited for.
            (None, Some(&version)) => envelope::parse_header([version, 0, 0, 0, 0, 0, 0], max).map(|_| None),
            (None, None) => Ok(None),
        }
    }

    /// The kind of the next frame, once it is known.
    pub(crate) fn kind(&mut self) -> Option<u16> {
        self.announced(usize::MAX).ok().flatten().map(|(kind, _)| kind)
    }

    /// The kind and length of the next frame, and at least `front_len` bytes of its body, or all of a shorter one. The
    /// frame is not taken, and no memory is reserved. `None` if the stream ends before.
    ///
    /// # Cancel safety
    /// Safe.
    pub(crate) async fn front<R: AsyncRead + Unpin + ?Sized>(
        &mut self,
        from: &mut R,
        max: usize,
        front_len: usize,
    ) -> Result<Option<(u16, usize, &[u8])>, FrameError> {
        loop {
            if let Some((kind, len)) = self.announced(max)?
                && self.read.len() >= HEADER_LEN + front_len.min(len)
            {
                return Ok(Some((kind, len, &self.read[HEADER_LEN..self.read.len().min(HEADER_LEN + len)])));
            }
            if !std::future::poll_fn(|cx| self.poll_fill(cx, from)).await? {
                return Ok(None);
            }
        }
    }

    /// Skips the next frame as it comes. After `TooLong`, a lane of messages calls this, refuses that one message, and
    /// reads on.
    pub(crate) fn skip(&mut self) {
        if let Ok(Some((_, len))) = self.announced(usize::MAX) {
            self.to_skip = HEADER_LEN + len;
        }
    }

    /// The memory reserved for the last frame. Take it before the next frame is read, which would otherwise use it as
    /// its own, and keep it until the frame is handled.
    pub(crate) const fn take_reservation(&mut self) -> Option<Reservation> {
        self.reservation.take()
    }

    /// Lets go of the buffer pool. The router does so after a stream's first frame, so that a stream that lasts does
    /// not keep the free buffers alive.
    pub(crate) const fn take_buffers(&mut self) -> Option<Arc<BufferPool>> {
        self.buffers.take()
    }

    /// Bytes read beyond the frames taken so far. Whoever goes on to read the stream directly must read these first. A
    /// skip that is under way is not applied to them.
    pub(crate) fn rest(&self) -> Bytes {
        Bytes::copy_from_slice(&self.read)
    }

    /// Reads what is available. Returns `Ok(false)` at the end of the stream.
    pub(crate) fn poll_fill<R: AsyncRead + Unpin + ?Sized>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut R,
    ) -> Poll<io::Result<bool>> {
        // Room for a small frame. A large one makes the buffer grow as it arrives.
        self.read.reserve(if self.read.capacity() == 0 { FIRST_READ } else { FURTHER_READS });
        // A long frame has its room already, and would be copied.
        if self.read.len() <= SHORT_LEN_MAX && self.read.capacity() - self.read.len() < self.room / 2 {
            self.read.reserve(self.room);
        }
        let read = std::task::ready!(pin!(from.read_buf(&mut self.read)).poll(cx))?;
        self.room = if read >= FURTHER_READS { BUSY_READS.min(2 * read) } else { 0 };
        Poll::Ready(Ok(read > 0))
    }

    /// The next frame, or `None` if the stream ends between two frames. With `budget`, a long frame is read as there is
    /// memory for it.
    ///
    /// There is no time limit: a reader cannot tell a silent sender from one that waits for flow control or the path.
    ///
    /// # Errors
    /// The stream failed, or the bytes are not a frame.
    ///
    /// # Cancel safety
    /// Safe.
    pub(crate) async fn next<R: AsyncRead + Unpin + ?Sized>(
        &mut self,
        from: &mut R,
        max: usize,
        budget: Option<SenderBudget<'_>>,
    ) -> Result<Option<(u16, Bytes)>, FrameError> {
        loop {
            if let Some((_, len)) = self.announced(max)?
                && len > SHORT_LEN_MAX
            {
                self.reserve_for(len, budget).await;
            }
            if let Some(frame) = self.take(max)? {
                return Ok(Some(frame));
            }
            if !std::future::poll_fn(|cx| self.poll_fill(cx, from)).await? {
                let torn = !self.read.is_empty() || self.to_skip > 0;
                return if torn { Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()) } else { Ok(None) };
            }
        }
    }

    /// Accounts for what has arrived of a long frame, and allocates for what comes next. `next` calls it again after
    /// each read, and relies on its cancel safety: a dropped `admit` or `cover` has taken nothing, and `cover` is given
    /// the total so far, so repeating it charges nothing twice.
    pub(crate) async fn reserve_for(&mut self, len: usize, budget: Option<SenderBudget<'_>>) {
        // While this count is raised, the frame waits for memory and not for the network. The router then refuses a
        // request whose wait may be a deadlock.
        let _waits = budget.and_then(|budget| budget.waits).map(|waits| waits.raise(1));
        if let (None, Some(budget)) = (&self.reservation, budget) {
            self.reservation = Some(budget.admit(len).await);
        }
        if let Some(reservation) = &mut self.reservation {
            reservation.cover(self.read.len().min(len)).await;
        }
        if let missing @ 1.. = (HEADER_LEN + len).saturating_sub(self.read.len()) {
            let buffers = self.buffers.as_ref().filter(|_| self.read.capacity() < len);
            if let Some(mut reused) = buffers.and_then(|buffers| buffers.take(HEADER_LEN + len + FURTHER_READS)) {
                reused.extend_from_slice(&self.read);
                self.read = reused;
            }
            // A little more, for what a reader asks for beyond the frame.
            self.read.reserve(missing.min(READ_AHEAD) + FURTHER_READS);
        }
    }
}

/// The kind and the body of the frame that these bytes begin with, if it is whole.
#[inline]
pub(crate) fn first_frame(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (header, rest) = bytes.split_first_chunk()?;
    let (kind, len) = envelope::parse_header(*header, rest.len()).ok()?;
    Some((kind, &rest[..len]))
}

/// Memory allocated for a long message beyond what has arrived.
const READ_AHEAD: usize = 1024 * 1024;

/// The envelope and the `head` of a frame, whose remaining `payload_len` bytes are written to the stream separately.
pub(crate) fn head_of(kind: u16, head: &[u8], payload_len: usize) -> Bytes {
    let mut bytes = BytesMut::with_capacity(HEADER_LEN + head.len());
    bytes.extend_from_slice(&envelope::header(kind, head.len() + payload_len));
    bytes.extend_from_slice(head);
    bytes.freeze()
}

/// A complete frame, with a body in parts.
pub(crate) fn frame_of(kind: u16, parts: &[&[u8]]) -> Bytes {
    let len = parts.iter().map(|part| part.len()).sum();
    let mut bytes = BytesMut::with_capacity(HEADER_LEN + len);
    bytes.extend_from_slice(&envelope::header(kind, len));
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes.freeze()
}

/// Encodes the body of a hello or of its refusal, in postcard.
pub(crate) fn encode_body<T: Serialize>(body: &T) -> Vec<u8> {
    postcard::to_vec(body).expect("plain data in memory always encodes")
}

/// Decodes the known fields, and ignores those that a later version adds after them.
pub(crate) fn decode_body<T: DeserializeOwned>(what: &'static str, body: &[u8]) -> Result<T, FrameError> {
    decode_front(what, body).map(|(known, _later)| known)
}

/// Decodes the known fields, and returns the bytes after them.
pub(crate) fn decode_front<'a, T: DeserializeOwned>(
    what: &'static str,
    body: &'a [u8],
) -> Result<(T, &'a [u8]), FrameError> {
    let mut rest = body;
    // No type of a frame is recursive, so it needs no budget of stack.
    let known = take_postcard(&mut rest, usize::MAX);
    Ok((known.map_err(|error| FrameError::Body { what, reason: error.to_string() })?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_survives_the_stream_and_a_torn_one_is_an_error() {
        let mut wire = Vec::new();
        write_frame(&mut wire, 9, b"hello").await.unwrap();
        let frame = read_frame(&mut wire.as_slice(), 5).await.unwrap();
        assert_eq!(frame, Frame { kind: 9, body: b"hello".to_vec() });
        for cut in 0..wire.len() {
            let torn = read_frame(&mut &wire[..cut], 5).await.unwrap_err();
            assert!(matches!(torn, FrameError::Io(_)), "cut at {cut}: {torn}");
        }
    }

    #[tokio::test]
    async fn frames_are_read_however_the_stream_is_cut() {
        let wire = [frame_of(1, &[b"one"]), frame_of(2, &[b"", b"tw", b"o"]), frame_of(3, &[])].concat();
        for piece in [1, 2, 7, 9, wire.len()] {
            let (mut near, mut far) = tokio::io::duplex(1_024);
            let mut buffer = FrameBuffer::default();
            let mut found = Vec::new();
            for part in wire.chunks(piece) {
                near.write_all(part).await.unwrap();
                // Cancelled once everything that has arrived is read.
                while let Some(frame) = {
                    let read = buffer.next(&mut far, 10, None);
                    tokio::select! { biased; frame = read => frame.unwrap(), () = tokio::task::yield_now() => None }
                } {
                    found.push((frame.0, frame.1.to_vec()));
                }
            }
            drop(near);
            while let Some((kind, body)) = buffer.next(&mut far, 10, None).await.unwrap() {
                found.push((kind, body.to_vec()));
            }
            assert_eq!(found, [(1, b"one".to_vec()), (2, b"two".to_vec()), (3, Vec::new())], "in pieces of {piece}");
        }
        let mut torn = FrameBuffer::default();
        assert!(torn.next(&mut &wire[..8], 10, None).await.is_err());
    }

    #[tokio::test]
    async fn a_reader_keeps_nothing_of_a_long_frame() {
        let wire = [frame_of(1, &[&vec![7; 1 << 20]]), frame_of(2, &[b"next"])].concat();
        let (mut buffer, mut from) = (FrameBuffer::default(), &wire[..]);
        let (_, long) = buffer.next(&mut from, 1 << 20, None).await.unwrap().unwrap();
        assert!(long.is_unique());
        assert_eq!(buffer.next(&mut from, 10, None).await.unwrap(), Some((2, "next".into())));
    }

    #[tokio::test]
    async fn a_liars_length_is_refused_before_it_is_read() {
        let header = envelope::header(1, 1 << 30);
        let error = read_frame(&mut header.as_slice(), 1_024).await.unwrap_err();
        assert_eq!(error.to_string(), "message of 1073741824 bytes announced, at most 1024 are accepted here");
    }
}
