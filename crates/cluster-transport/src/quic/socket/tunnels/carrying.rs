//! One TCP connection and the packets on it. The connecting side sends a [`MAGIC`] and gets it back. Then each packet is
//! preceded by its length, in two bytes.
#![deny(clippy::cast_possible_truncation)]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Tunnels, canonical};

/// The first bytes, in both directions, of a connection that carries packets.
pub const MAGIC: [u8; 8] = *b"over-tcp";

/// No QUIC packet is shorter (RFC 9000, 10.3).
const PACKET_LEN_MIN: u16 = 21;

/// A link on which nothing was received for this long has ended, so the tunnel is no longer needed.
const IDLE: Duration = Duration::from_secs(45);

/// TCP doubles its wait after each missing answer, and would notice late that a path works again. If nothing is
/// received for `SILENT` while packets are still being sent, another connection is tried every `ANEW`. After a
/// connection has ended, a new one is tried `TRIES` times.
const SILENT: Duration = Duration::from_secs(1);
const ANEW: Duration = Duration::from_millis(500);
const TRIES: usize = 10;

/// How long connecting may take, including the exchange of the [`MAGIC`].
const TIMEOUT: Duration = Duration::from_secs(3);

/// Bytes that are read or written at once, at most.
const CHUNK: usize = 64 * 1024;

/// Tracks packets that were sent and not answered.
#[derive(Debug)]
struct Liveness {
    began: Instant,
    /// The first packet sent since one was last received, and the latest one sent; 0 for none.
    first_ms: AtomicU64,
    last_ms: AtomicU64,
}

impl Liveness {
    fn note_sent(&self) {
        let now = u64::try_from(self.began.elapsed().as_millis() + 1).unwrap_or(u64::MAX);
        self.last_ms.store(now, Ordering::Relaxed);
        // If a packet is received at this very moment, this may be wrong until the next one.
        let _ = self.first_ms.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn note_heard(&self) {
        self.first_ms.store(0, Ordering::Relaxed);
    }

    /// Whether nothing comes back. A single last packet without an answer is not silence: packets that need an answer
    /// are repeated.
    fn is_silent(&self) -> bool {
        let (first, last) = (self.first_ms.load(Ordering::Relaxed), self.last_ms.load(Ordering::Relaxed));
        first > 0 && Duration::from_millis(last.saturating_sub(first)) >= SILENT
    }
}

/// Carries the packets for one address over TCP, until dropped.
#[derive(Debug)]
pub(in super::super::super) struct Tunnel {
    all: Tunnels,
    /// In the socket's form.
    addr: SocketAddr,
    packets: mpsc::Receiver<Vec<u8>>,
    liveness: Arc<Liveness>,
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Tunnel {
    pub(super) fn new(all: Tunnels, addr: SocketAddr, packets: mpsc::Receiver<Vec<u8>>) -> Self {
        let liveness = Liveness { began: Instant::now(), first_ms: AtomicU64::new(0), last_ms: AtomicU64::new(0) };
        Self { all, addr, packets, liveness: Arc::new(liveness) }
    }

    /// The address that QUIC has for the peer.
    pub(in super::super::super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sends packets over UDP from now on. Done only while the address belongs to this tunnel, because another one may
    /// have it afterwards.
    fn leave(&mut self) {
        if !self.packets.is_closed() {
            self.packets.close();
            self.all.leave(self.addr);
        }
    }

    /// Like [`run`](Self::run), for the side that connected: it connects again when nothing comes back. Packets are
    /// sent over UDP once `passes` has completed.
    pub(in super::super::super) async fn run_until(
        &mut self,
        own: IpAddr,
        stream: TcpStream,
        passes: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut streams = Some(stream);
        let mut passes = std::pin::pin!(passes);
        while let Some(stream) = streams.take() {
            let (liveness, addr) = (Arc::clone(&self.liveness), canonical(self.addr));
            let anew = async {
                loop {
                    tokio::time::sleep(ANEW).await;
                    if liveness.is_silent()
                        && let Ok(Ok(stream)) = tokio::time::timeout(ANEW, connect(own, addr)).await
                    {
                        return stream;
                    }
                }
            };
            let (read, write) = split(stream)?;
            let mut read = std::pin::pin!(receive(&self.all, self.addr, read, &self.liveness));
            tokio::select! {
                biased;
                another = anew => {
                    streams = Some(another);
                    continue;
                }
                () = &mut passes => {
                    tracing::info!(%addr, "UDP gets through again");
                    self.packets.close();
                    self.all.leave(self.addr);
                    // The other side may still send packets here.
                    return read.await;
                }
                ended = send(&mut self.packets, write, &self.liveness) => tracing::debug!(%addr, ?ended, "a connection that carried packets has ended"),
                ended = &mut read => tracing::debug!(%addr, ?ended, "a connection that carried packets has ended"),
            }
            streams = reconnected(own, addr).await;
        }
        Err(io::ErrorKind::ConnectionReset.into())
    }

    /// Carries packets until the other side closes the connection or has been silent for too long.
    pub(in super::super::super) async fn run(&mut self, stream: TcpStream) -> io::Result<()> {
        let (read, write) = split(stream)?;
        tokio::select! {
            biased;
            // Sending stops by itself without acknowledgements, but receiving could keep them from being sent.
            ended = send(&mut self.packets, write, &self.liveness) => ended,
            ended = receive(&self.all, self.addr, read, &self.liveness) => ended,
        }
    }
}

fn split(stream: TcpStream) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    stream.set_nodelay(true)?;
    Ok(stream.into_split())
}

/// Replaces a connection that has ended: a firewall that restarts forgets them all.
async fn reconnected(own: IpAddr, addr: SocketAddr) -> Option<TcpStream> {
    for _ in 0..TRIES {
        if let Ok(Ok(stream)) = tokio::time::timeout(ANEW, connect(own, addr)).await {
            return Some(stream);
        }
        tokio::time::sleep(ANEW).await;
    }
    None
}

async fn receive(all: &Tunnels, from: SocketAddr, stream: OwnedReadHalf, liveness: &Liveness) -> io::Result<()> {
    let mut stream = BufReader::with_capacity(CHUNK, stream);
    loop {
        let packet = tokio::time::timeout(IDLE, read_packet(&mut stream)).await??;
        liveness.note_heard();
        all.note_arrived(from, packet);
        // Yields now and then, so that a busy peer does not keep this thread from other tasks.
        tokio::task::coop::consume_budget().await;
    }
}

async fn read_packet(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = stream.read_u16().await?;
    if len < PACKET_LEN_MIN {
        return Err(io::Error::other("not a QUIC packet"));
    }
    let mut packet = vec![0; len.into()];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

fn write_packet(out: &mut Vec<u8>, packet: &[u8]) {
    let len = u16::try_from(packet.len()).expect("a UDP packet states its length in 16 bits too");
    out.extend_from_slice(&len.to_be_bytes());
    out.extend_from_slice(packet);
}

/// The check of the fuzzer and of its test. Returns whether the bytes are whole packets of a tunnel.
#[must_use]
pub fn check_tunnel(bytes: &[u8]) -> bool {
    let (mut rest, mut written) = (bytes, Vec::new());
    while let Some(Ok(packet)) = futures_util::FutureExt::now_or_never(read_packet(&mut rest)) {
        write_packet(&mut written, &packet);
    }
    assert!(bytes.starts_with(&written));
    bytes == written
}

async fn send(
    packets: &mut mpsc::Receiver<Vec<u8>>,
    mut stream: OwnedWriteHalf,
    liveness: &Liveness,
) -> io::Result<()> {
    let mut written = Vec::with_capacity(CHUNK);
    loop {
        let Some(first) = packets.recv().await else {
            // The tunnel sends nothing more, but still receives.
            return std::future::pending().await;
        };
        liveness.note_sent();
        let mut next = Some(first);
        while let Some(packet) = next {
            write_packet(&mut written, &packet);
            next = if written.len() < CHUNK { packets.try_recv().ok() } else { None };
        }
        stream.write_all(&written).await?;
        written.clear();
    }
}

/// Connects to a peer that carries packets over TCP.
pub(in super::super::super) async fn connect(own: IpAddr, addr: SocketAddr) -> io::Result<TcpStream> {
    let connected = async {
        let mut stream = crate::quic::binding::tcp(own, addr).await?;
        stream.write_all(&MAGIC).await?;
        read_magic(&mut stream).await?;
        Ok(stream)
    };
    tokio::time::timeout(TIMEOUT, connected).await?
}

/// Exchanges the word with a peer that has connected.
pub(in super::super::super) async fn greet(stream: std::net::TcpStream) -> io::Result<(TcpStream, SocketAddr)> {
    stream.set_nonblocking(true)?;
    let mut stream = TcpStream::from_std(stream)?;
    let addr = stream.peer_addr()?;
    tokio::time::timeout(TIMEOUT, read_magic(&mut stream)).await??;
    stream.write_all(&MAGIC).await?;
    Ok((stream, addr))
}

async fn read_magic(stream: &mut TcpStream) -> io::Result<()> {
    let mut word = [0; MAGIC.len()];
    stream.read_exact(&mut word).await?;
    if word == MAGIC { Ok(()) } else { Err(io::Error::other("the peer does not tunnel packets over TCP")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_last_message_is_no_silence_and_one_that_is_repeated_is() {
        let liveness = Liveness { began: Instant::now(), first_ms: AtomicU64::new(0), last_ms: AtomicU64::new(0) };
        let later = |ms| tokio::time::advance(Duration::from_millis(ms));
        assert!(!liveness.is_silent());
        liveness.note_sent();
        later(5_000).await;
        assert!(!liveness.is_silent(), "it may have been an acknowledgement");
        liveness.note_sent();
        assert!(liveness.is_silent());
        liveness.note_heard();
        assert!(!liveness.is_silent());
        liveness.note_sent();
        later(900).await;
        liveness.note_sent();
        assert!(!liveness.is_silent(), "not yet");
    }

    #[tokio::test]
    async fn a_tunnel_has_the_bytes_of_0_9_0() {
        let recorded = b"over-tcp\0\x15a packet of 21 bytes.";
        let mut written = MAGIC.to_vec();
        write_packet(&mut written, &recorded[10..]);
        assert_eq!(written, recorded);
        assert_eq!(read_packet(&mut &recorded[8..]).await.unwrap(), b"a packet of 21 bytes.");
    }

    #[test]
    fn damaged_packets_are_read_or_refused() {
        outside_tools::check_parser("tunnels", check_tunnel);
    }
}
