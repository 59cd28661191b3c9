//! Striping: one large transfer is spread over many streams of its connection, in chunks of 64 KiB, round robin.
//!
//! The flow-control window of one stream is small, so that an unread stream holds little memory. Also, quinn closes a
//! connection if one stream has more than 1,024 gaps, which happens when a long path drops packets at full speed. With
//! 32 streams a transfer has 32 times the window, and each stream has a 32nd of the gaps. Both sides count bytes and
//! know which stream is next, so the streams carry nothing but the data.
//!
//! The side that opens a transfer and the router that accepts it each call [`join`], and the application sees one
//! ordinary stream. Each direction has its own cursor. [`STRIPES`] and [`CHUNK_LEN`] are not negotiated, so they are
//! part of the wire format: with other values, a peer would put the chunks in the wrong order.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use cluster_transport::internal::Acknowledgement;
use cluster_transport::{CloseCode, RecvHalf, SendHalf, StreamPriority};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::LinkStream;

/// Streams of one transfer.
pub(crate) const STRIPES: usize = cluster_transport::internal::streams::STRIPES as usize;

/// The bytes that go to one stream before the next is used. Both sides must agree on this and on [`STRIPES`].
const CHUNK_LEN: usize = 64 * 1024;

/// The current stream, and the bytes left in its chunk.
#[derive(Debug, Clone, Copy)]
struct Cursor {
    stripe: usize,
    left: usize,
}

impl Cursor {
    const FIRST: Self = Self { stripe: 0, left: CHUNK_LEN };

    /// Moves past `bytes`, which must not exceed `left`. `stripes` is the number of streams.
    const fn advance(&mut self, bytes: usize, stripes: usize) {
        self.left -= bytes;
        if self.left == 0 {
            *self = Self { stripe: (self.stripe + 1) % stripes, left: CHUNK_LEN };
        }
    }
}

/// Joins many streams into one. Both sides must pass the same streams in the same order, at least one, and positioned
/// after the frame that begins each.
pub(crate) fn join(stripes: Vec<LinkStream>) -> LinkStream {
    let (sends, recvs) = stripes.into_iter().map(|stripe| (stripe.send, stripe.recv)).unzip();
    LinkStream { send: Box::new(StripedSend::new(sends)), recv: Box::new(StripedRecv::new(recvs)) }
}

struct StripedSend {
    stripes: Vec<Box<dyn SendHalf>>,
    cursor: Cursor,
    /// Stripes that the peer has received in full.
    done: Vec<bool>,
}

impl StripedSend {
    fn new(stripes: Vec<Box<dyn SendHalf>>) -> Self {
        let done = vec![false; stripes.len()];
        Self { stripes, cursor: Cursor::FIRST, done }
    }
}

impl AsyncWrite for StripedSend {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Cursor { stripe, left } = self.cursor;
        let part = &bytes[..bytes.len().min(left)];
        let written = ready!(Pin::new(&mut *self.stripes[stripe]).poll_write(cx, part))?;
        let stripes = self.stripes.len();
        self.cursor.advance(written, stripes);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        for stripe in &mut self.stripes {
            ready!(Pin::new(&mut **stripe).poll_flush(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

// `poll_write_shared` keeps its default, which copies through `poll_write` and so moves the cursor.
impl SendHalf for StripedSend {
    fn finish(&mut self) {
        self.stripes.iter_mut().for_each(|stripe| stripe.finish());
    }

    fn reset(&mut self, code: CloseCode) {
        self.stripes.iter_mut().for_each(|stripe| stripe.reset(code));
    }

    /// Ready with the peer's code as soon as it stops any stripe, or with `None` once each has been received in full or
    /// has ended with the connection.
    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Option<CloseCode>> {
        for (stripe, done) in self.stripes.iter_mut().zip(&mut self.done).filter(|(_, done)| !**done) {
            match stripe.poll_stopped(cx) {
                Poll::Ready(None) => *done = true,
                Poll::Ready(stopped) => return Poll::Ready(stopped),
                Poll::Pending => {}
            }
        }
        if self.done.iter().all(|done| *done) { Poll::Ready(None) } else { Poll::Pending }
    }

    /// Resolves to `true` once the peer has acknowledged or stopped every stripe, and to `false` if the connection ends
    /// first. It is `None` if the transport cannot tell.
    fn acknowledgement(&self) -> Option<Acknowledgement> {
        let each: Vec<_> = self.stripes.iter().map(|stripe| stripe.acknowledgement()).collect::<Option<_>>()?;
        Some(Box::pin(async {
            for stripe in each {
                if !stripe.await {
                    return false;
                }
            }
            true
        }))
    }

    fn set_priority(&mut self, priority: StreamPriority) {
        self.stripes.iter_mut().for_each(|stripe| stripe.set_priority(priority));
    }
}

struct StripedRecv {
    stripes: Vec<Box<dyn RecvHalf>>,
    cursor: Cursor,
    /// Set once a stripe has ended: how many have ended so far, counted from the cursor's stripe.
    ended: Option<usize>,
}

impl StripedRecv {
    const fn new(stripes: Vec<Box<dyn RecvHalf>>) -> Self {
        Self { stripes, cursor: Cursor::FIRST, ended: None }
    }

    /// Reads the end of every stripe. Dropping one earlier would tell the peer that it was not read.
    fn poll_ends(&mut self, mut ended: usize, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stripes = self.stripes.len();
        while ended < stripes {
            let mut nothing = [0; 1];
            let mut rest = ReadBuf::new(&mut nothing);
            let next = (self.cursor.stripe + ended) % stripes;
            ready!(Pin::new(&mut *self.stripes[next]).poll_read(cx, &mut rest))?;
            if !rest.filled().is_empty() {
                let words = "a large transfer ended on one of its streams but continues on another";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, words)));
            }
            ended += 1;
            self.ended = Some(ended);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for StripedRecv {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buf.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        if let Some(ended) = self.ended {
            return self.poll_ends(ended, cx);
        }
        let Cursor { stripe, left } = self.cursor;
        let len = left.min(buf.remaining());
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(len));
        ready!(Pin::new(&mut *self.stripes[stripe]).poll_read(cx, &mut part))?;
        let read = part.filled().len();
        if read == 0 {
            self.ended = Some(1);
            return self.poll_ends(1, cx);
        }
        buf.advance(read);
        let stripes = self.stripes.len();
        self.cursor.advance(read, stripes);
        Poll::Ready(Ok(()))
    }
}

impl RecvHalf for StripedRecv {
    fn stop(&mut self, code: CloseCode) {
        self.stripes.iter_mut().for_each(|stripe| stripe.stop(code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_striped_as_in_0_9_0() {
        assert_eq!((STRIPES, CHUNK_LEN), (32, 65_536));
    }
}
