//! A socket that was passed in, such as a simulated one. It answers path questions as a bound socket does, and can ask
//! them. Everything else passes through unchanged.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use super::replies::{Replies, Reply};
use crate::quic::question;

#[derive(Debug)]
pub(in super::super) struct GivenSocket {
    inner: Arc<dyn AsyncUdpSocket>,
    replies: Replies,
}

impl GivenSocket {
    pub(in super::super) fn new(inner: Arc<dyn AsyncUdpSocket>) -> Self {
        Self { inner, replies: Replies::default() }
    }

    /// Starts to watch whether any packet comes from an address.
    pub(in super::super) fn expect(&self, addr: SocketAddr) -> Reply {
        self.replies.expect(addr)
    }

    /// Sends the shortest path question. [`expect`](Self::expect) tells of the answer.
    pub(in super::super) fn ask(&self, addr: SocketAddr) {
        let Ok(own) = self.inner.local_addr() else { return };
        question::send(super::tunnels::as_known_by(own, addr), |transmit| self.inner.try_send(transmit));
    }
}

impl AsyncUdpSocket for GivenSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.inner).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.inner.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.inner.poll_recv(cx, bufs, meta))?;
        for (buf, meta) in bufs.iter().zip(meta).take(count) {
            self.replies.note(meta.addr, &buf[..meta.len]);
            question::intercept(buf, meta, |transmit| self.inner.try_send(transmit));
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.inner.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.inner.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.inner.max_receive_segments()
    }
}
