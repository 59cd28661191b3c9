//! The byte stream under a carrier: the system's TCP, or that of a simulated network.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::quic::binding;
use crate::quic::socket::NodeSocket;

/// One connection.
pub trait CarrierSocket: AsyncRead + AsyncWrite + Send + Unpin {
    /// This side's address and the peer's, as this side sees them.
    fn ends(&self) -> io::Result<(SocketAddr, SocketAddr)>;
    /// Lets a reader that waits sleep until so many bytes have arrived.
    fn wake_after(&self, _len: usize) -> io::Result<()> {
        Ok(())
    }
    /// Makes a writer wait while so many bytes are not sent yet.
    fn limit_unsent(&self, _len: usize) -> io::Result<()> {
        Ok(())
    }
}

/// Makes connections.
#[async_trait]
pub trait CarrierNetwork: Send + Sync + fmt::Debug {
    /// It need not give up by itself.
    async fn connect(&self, addr: SocketAddr) -> io::Result<Box<dyn CarrierSocket>>;
}

/// The system's TCP. The runtime that receives this socket's packets also reports on the connections, because it is
/// known to have I/O.
#[derive(Debug)]
pub(in crate::quic) struct Tcp(pub(in crate::quic) Arc<NodeSocket>);

impl Tcp {
    /// The stream must not block.
    pub(in crate::quic) fn adopt(&self, stream: std::net::TcpStream) -> io::Result<Box<dyn CarrierSocket>> {
        let runtime = self.0.runtime();
        let _entered = runtime.enter();
        tuned(TcpStream::from_std(stream)?)
    }
}

#[async_trait]
impl CarrierNetwork for Tcp {
    async fn connect(&self, addr: SocketAddr) -> io::Result<Box<dyn CarrierSocket>> {
        let runtime = self.0.runtime();
        let mut connecting = pin!(binding::tcp(self.0.addr().ip(), addr));
        let connected = std::future::poll_fn(|cx| {
            let _entered = runtime.enter();
            connecting.as_mut().poll(cx)
        });
        tuned(connected.await?)
    }
}

fn tuned(stream: TcpStream) -> io::Result<Box<dyn CarrierSocket>> {
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

impl CarrierSocket for TcpStream {
    fn ends(&self) -> io::Result<(SocketAddr, SocketAddr)> {
        Ok((self.local_addr()?, self.peer_addr()?))
    }

    #[cfg(target_os = "linux")]
    fn wake_after(&self, len: usize) -> io::Result<()> {
        Ok(nix::sys::socket::setsockopt(self, linux::ReceiveLowWater, &len)?)
    }

    #[cfg(target_os = "linux")]
    fn limit_unsent(&self, len: usize) -> io::Result<()> {
        socket2::SockRef::from(self).set_tcp_notsent_lowat(u32::try_from(len).unwrap_or(u32::MAX))
    }
}

/// The option that no library names.
#[cfg(target_os = "linux")]
mod linux {
    use nix::sys::socket::sockopt::SetUsize;
    use nix::{libc, setsockopt_impl};

    #[derive(Debug, Clone, Copy)]
    pub(super) struct ReceiveLowWater;

    setsockopt_impl!(ReceiveLowWater, libc::SOL_SOCKET, libc::SO_RCVLOWAT, usize, SetUsize);
}
