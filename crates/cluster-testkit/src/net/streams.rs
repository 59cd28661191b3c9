//! The TCP connections of carriers. Bytes arrive whole and in order, after the path's highest latency, and share its rate
//! with the packets. They wait while the path is cut or clogged, and no other fault of a packet touches them.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, Bytes};
use cluster_pool::transport::internal::{CarrierNetwork, CarrierSocket, QuicInternals};
use cluster_pool::{QuicTransport, Transport};
use cluster_types::internal::sync::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::kernels::SENT_AGAIN_AFTER;
use super::{Bandwidth, Effect, Group, Guard, Net, PathState, SimNet};

/// Bytes that may be written and not read yet.
const WINDOW: usize = 4 << 20;

/// A writer keeps this much time's worth in the queue of a limited path, and at least one segment.
const QUEUE_TIME: Duration = Duration::from_millis(1);
const SEGMENT_LEN: usize = 1_448;

/// The connections of a network.
#[derive(Debug, Default)]
pub(super) struct Streams(Vec<Weak<Mutex<Pipe>>>);

impl Streams {
    /// Resets the connections for whose hosts `is_hit` holds.
    pub(super) fn reset(&self, is_hit: impl Fn(usize, usize) -> bool) {
        for pipe in self.0.iter().filter_map(Weak::upgrade) {
            let pipe = &mut *pipe.lock();
            if is_hit(pipe.from, pipe.to) {
                pipe.is_reset = true;
                pipe.wake();
            }
        }
    }
}

/// One direction of a connection. Locked after the network.
#[derive(Debug, Default)]
struct Pipe {
    from: usize,
    to: usize,
    /// With the times at which they arrive. An empty one is the end.
    segments: VecDeque<(Duration, Bytes)>,
    len: usize,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }
}

impl Net {
    /// The latency of TCP, if it gets through.
    fn tcp_way(&self, from: usize, to: usize) -> Option<Duration> {
        self.way(from, to).filter(|_| !self.rules.stalls_tcp(from, to))
    }
}

impl SimNet {
    /// Gives a transport on this network its TCP port.
    pub(crate) fn with_tcp(&self, transport: QuicTransport) -> Arc<QuicTransport> {
        let transport = Arc::new(transport);
        let addr = transport.local_addr();
        if let Some(port) = self.net.lock().ports.get_mut(&addr) {
            port.listener = Arc::downgrade(&transport);
        }
        transport.dial_carriers_over(Arc::new(Dialler { net: self.clone(), addr }));
        transport.expect_tcp();
        transport
    }

    /// Resets every TCP connection that carries large traffic, as a firewall does that has forgotten them.
    pub fn reset_carriers(&self) {
        self.net.lock().streams.reset(|_, _| true);
    }

    /// Lets no such connection begin or move bytes from `from` to `to`, until the guard is dropped. UDP still passes.
    pub fn stall_carriers(&self, from: Group, to: Group) -> Guard {
        self.rule(from, to, Effect::StallTcp)
    }
}

#[derive(Debug)]
struct Dialler {
    net: SimNet,
    addr: SocketAddr,
}

#[async_trait]
impl CarrierNetwork for Dialler {
    async fn connect(&self, addr: SocketAddr) -> io::Result<Box<dyn CarrierSocket>> {
        let round_trip = {
            let net = self.net.net.lock();
            let hosts = net.hosts.get(&self.addr).zip(net.hosts.get(&addr));
            hosts.and_then(|(here, there)| Some(net.tcp_way(*here, *there)? + net.tcp_way(*there, *here)?))
        };
        let Some(round_trip) = round_trip else { return std::future::pending().await };
        tokio::time::sleep(round_trip).await;
        let mut net = self.net.net.lock();
        let listener = net.ports.get(&addr).and_then(|port| port.listener.upgrade());
        let (Some(listener), Some((from, _)), Some((to, _))) =
            (listener, net.process_at(self.addr), net.process_at(addr))
        else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        let [out, back] =
            [(from, to), (to, from)].map(|(from, to)| Arc::new(Mutex::new(Pipe { from, to, ..Pipe::default() })));
        net.streams.0.retain(|pipe| pipe.strong_count() > 0);
        net.streams.0.extend([&out, &back].map(Arc::downgrade));
        let seen = net.nat.outer(self.addr);
        drop(net);
        let end = |ends, sending: &Arc<_>, receiving: &Arc<_>| {
            let pipes = [sending, receiving].map(Arc::clone);
            Box::new(End { net: self.net.clone(), ends, pipes, timers: [None, None] })
        };
        listener.take_carrier(end((addr, seen), &back, &out));
        Ok(end((self.addr, addr), &out, &back))
    }
}

const SENDING: usize = 0;
const RECEIVING: usize = 1;

/// One end of a connection.
struct End {
    net: SimNet,
    ends: (SocketAddr, SocketAddr),
    pipes: [Arc<Mutex<Pipe>>; 2],
    timers: [Option<Pin<Box<Sleep>>>; 2],
}

fn wake_after<T>(timer: &mut Option<Pin<Box<Sleep>>>, cx: &mut Context<'_>, span: Duration) -> Poll<T> {
    if timer.insert(Box::pin(tokio::time::sleep(span))).as_mut().poll(cx).is_ready() {
        cx.waker().wake_by_ref();
    }
    Poll::Pending
}

impl CarrierSocket for End {
    fn ends(&self) -> io::Result<(SocketAddr, SocketAddr)> {
        Ok(self.ends)
    }
}

impl AsyncRead for End {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { net, pipes, timers, .. } = self.get_mut();
        let net = net.net.lock();
        let pipe = &mut *pipes[RECEIVING].lock();
        if pipe.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        pipe.reader = Some(cx.waker().clone());
        let gets_through = net.tcp_way(pipe.from, pipe.to).is_some();
        let Some((arrival, segment)) = pipe.segments.front_mut() else { return Poll::Pending };
        let wait = if gets_through { arrival.saturating_sub(net.origin.elapsed()) } else { SENT_AGAIN_AFTER };
        if !wait.is_zero() {
            return wake_after(&mut timers[RECEIVING], cx, wait);
        }
        let len = segment.len().min(buf.remaining());
        buf.put_slice(&segment[..len]);
        segment.advance(len);
        if len > 0 && segment.is_empty() {
            pipe.segments.pop_front();
        }
        pipe.len -= len;
        if let Some(writer) = pipe.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Self { net, pipes, timers, .. } = self.get_mut();
        let net = &mut *net.net.lock();
        let pipe = &mut *pipes[SENDING].lock();
        if pipe.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if pipe.len >= WINDOW {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let (from, to) = (pipe.from, pipe.to);
        let now = net.origin.elapsed();
        let model = net.rules.model(from, to).unwrap_or(&net.model);
        let path = net.paths.entry((from, to)).or_insert_with(|| PathState::new(net.seed, from, to));
        if let Some(wait) = path.free_at().checked_sub(now + QUEUE_TIME).filter(|wait| !wait.is_zero()) {
            return wake_after(&mut timers[SENDING], cx, wait);
        }
        let len_max = model.bandwidth.map_or(WINDOW, |it| (it.bytes_per_s as f64 * QUEUE_TIME.as_secs_f64()) as usize);
        let len = bytes.len().min(len_max.max(SEGMENT_LEN));
        let unbounded = model.bandwidth.map(|bandwidth| Bandwidth { queue_bytes: u64::MAX, ..bandwidth });
        let arrival = path.depart(unbounded, now, len).unwrap_or(now) + model.latency.highest();
        net.trace.note_packet(now, from, to, len, Some(arrival));
        net.stats.carried_bytes += len as u64;
        pipe.segments.extend((len > 0).then(|| (arrival, Bytes::copy_from_slice(&bytes[..len]))));
        pipe.len += len;
        pipe.wake();
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// A carrier ends its connection by dropping it.
    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        let pipe = &mut *self.pipes[SENDING].lock();
        pipe.segments.push_back((Duration::ZERO, Bytes::new()));
        pipe.wake();
    }
}
