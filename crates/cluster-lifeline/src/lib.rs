//! Learns from the remote kernel that a process has ended.
//!
#![doc = include_str!("../README.md")]
//!
//! ## Entry points
//!
//! - The watched process listens with an [`Acceptor`], and admits the [`Keys`] of each observer.
//! - An observer connects with [`Lifeline::hold`], and waits in [`Lifeline::ended`].
//! - [`port_probe`] then checks that nothing listens at the address any more. [`Lifeline::wait_for_exit`] does both.

mod acceptor;
mod descriptors;
#[doc(hidden)]
pub mod internal;
mod keepalive;
#[cfg_attr(not(target_os = "linux"), path = "visitors/elsewhere.rs")]
mod visitors;
mod wire;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

pub use acceptor::Acceptor;
pub use visitors::{Magic, Visitors};
pub use wire::Keys;

use wire::ANSWER_LEN;

/// Time limit for setting up a lifeline: connection, question and answer.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the kernel's answer to a new connection. Windows repeats a refused attempt for about two
/// seconds before it reports the refusal.
const PORT_PROBE_TIMEOUT: Duration = Duration::from_millis(if cfg!(windows) { 3_000 } else { 500 });

/// How long a kernel may go on accepting connections for a process whose lifelines it has closed.
const EXIT_TIME_MAX: Duration = Duration::from_secs(1);

/// Lets the system choose the address that a connection leaves from.
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Why there is no lifeline to a process.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HoldError {
    /// The connection failed, or the peer closed it.
    #[error("no lifeline to {addr}")]
    Io {
        /// The address that was tried.
        addr: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A process answered, but not the intended one.
    #[error("no lifeline to {addr}: another process answers there")]
    WrongProcess {
        /// The address that was tried.
        addr: SocketAddr,
    },
}

/// A lifeline to a remote process.
#[derive(Debug)]
pub struct Lifeline {
    stream: TcpStream,
    is_direct: bool,
    /// The addresses that it was set up from and to.
    own: IpAddr,
    addr: SocketAddr,
}

impl Lifeline {
    /// Connects to the [`Acceptor`] of a process.
    ///
    /// # Errors
    /// If there is no answer within three seconds, or the process that answers does not have the same keys.
    ///
    /// # Cancel safety
    /// Safe: if the future is dropped, the connection is closed.
    pub async fn hold(addr: SocketAddr, keys: &Keys) -> Result<Self, HoldError> {
        Self::hold_from(ANY, addr, keys).await
    }

    /// Like [`hold`](Self::hold), from the address `own`, unless that is unspecified or of the other family.
    ///
    /// # Errors
    /// As for [`hold`](Self::hold).
    ///
    /// # Cancel safety
    /// As for [`hold`](Self::hold).
    pub async fn hold_from(own: IpAddr, addr: SocketAddr, keys: &Keys) -> Result<Self, HoldError> {
        let late = || io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
        let io = |source| HoldError::Io { addr, source };
        let set_up = async {
            let mut stream = connect(own, addr).await?;
            keepalive::set((&stream).into())?;
            let port = stream.local_addr()?.port();
            stream.write_all(&keys.question()).await?;
            let mut answer = [0; ANSWER_LEN];
            stream.read_exact(&mut answer).await?;
            Ok((stream, keys.read_answer(&answer).map(|seen_there| seen_there.observer.port() == port)))
        };
        match timeout(SETUP_TIMEOUT, set_up).await.unwrap_or_else(|_elapsed| Err(late())).map_err(io)? {
            (stream, Some(is_direct)) => Ok(Self { stream, is_direct, own, addr }),
            (_, None) => Err(HoldError::WrongProcess { addr }),
        }
    }

    /// Whether the connection goes from kernel to kernel. Both ends then see the same source port, also through a NAT
    /// that only changes addresses or the destination port. A proxy opens a connection of its own, from another port,
    /// and its failure would look like the end of the process: [`ended`](Self::ended) then never returns
    /// [`Closed`](LifelineEnd::Closed).
    #[must_use]
    pub const fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Waits until the lifeline ends.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn ended(&mut self) -> LifelineEnd {
        match self.stream.read(&mut [0]).await {
            Ok(0) if self.is_direct => LifelineEnd::Closed,
            // No data is ever sent on a lifeline, so any data comes from something else.
            Ok(_) | Err(_) => LifelineEnd::Broken,
        }
    }

    /// Waits until the lifeline ends, and returns whether its process has exited: the lifeline was
    /// [closed](LifelineEnd::Closed) in order, and its port then refuses a new connection. A firewall can cause both
    /// for a live process, so take the result as a hint.
    ///
    /// # Cancel safety
    /// Safe: if the future is dropped, the connection is closed.
    pub async fn wait_for_exit(mut self) -> bool {
        if self.ended().await != LifelineEnd::Closed {
            return false;
        }
        let refused = async {
            // A kernel closes one socket after the other, so the port may still be open at first.
            let mut pause = Duration::from_millis(1);
            while port_probe_from(self.own, self.addr).await != PortProbe::Refused {
                tokio::time::sleep(pause).await;
                pause *= 2;
            }
        };
        timeout(EXIT_TIME_MAX + PORT_PROBE_TIMEOUT, refused).await.is_ok()
    }
}

/// Connects to an address to find out whether a process listens there. Takes at most 500 ms; on Windows, 3 s.
///
/// # Cancel safety
/// Safe.
pub async fn port_probe(addr: SocketAddr) -> PortProbe {
    port_probe_from(ANY, addr).await
}

/// Like [`port_probe`], from the address `own`, unless that is unspecified or of the other family.
///
/// ```
/// use cluster_failure::PortProbe;
/// use cluster_lifeline::{Acceptor, port_probe_from};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::io::Result<()> {
/// let acceptor = Acceptor::listen(([127, 0, 0, 1], 0).into())?;
/// assert_eq!(port_probe_from([127, 0, 0, 1].into(), acceptor.addr()).await, PortProbe::Taken);
/// # Ok(())
/// # }
/// ```
///
/// # Cancel safety
/// Safe.
pub async fn port_probe_from(own: IpAddr, addr: SocketAddr) -> PortProbe {
    match timeout(PORT_PROBE_TIMEOUT, connect(own, addr)).await {
        Ok(Ok(_taken)) => PortProbe::Taken,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => PortProbe::Refused,
        Ok(Err(_)) | Err(_) => PortProbe::Unanswered,
    }
}

async fn connect(own: IpAddr, addr: SocketAddr) -> io::Result<TcpStream> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if !own.is_unspecified() && own.is_ipv4() == addr.is_ipv4() {
        socket.bind((own, 0).into())?;
    }
    socket.connect(addr).await
}
