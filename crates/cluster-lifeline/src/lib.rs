//! Learns from the remote kernel that a process has ended.
#![doc = include_str!("../README.md")]

mod acceptor;
mod descriptors;
#[cfg_attr(not(target_os = "linux"), path = "visitors/elsewhere.rs")]
mod visitors;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_failure::{LifelineEnd, PortProbe};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use acceptor::Acceptor;
pub use visitors::{Magic, Visitors};
pub use wire::Keys;

use wire::{ANSWER_LEN, Ends};

/// Time limit for setting up a lifeline: connection, question and answer.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the kernel's answer to a new connection. Windows repeats a refused attempt for about two
/// seconds before it reports the refusal.
const PORT_PROBE_TIMEOUT: Duration = Duration::from_millis(if cfg!(windows) { 3_000 } else { 500 });

/// The TCP keep-alive interval. Firewalls and NAT devices forget idle connections, the strictest after two minutes.
const KEEPALIVE: Duration = Duration::from_secs(100);

/// Why there is no lifeline to a process.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HoldError {
    /// The connection failed, or the peer closed it.
    #[error("no lifeline to {addr}: {source}")]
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
        let late = || io::Error::new(io::ErrorKind::TimedOut, "no answer in time");
        let io = |source| HoldError::Io { addr, source };
        let set_up = async {
            let mut stream = TcpStream::connect(addr).await?;
            SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
            let seen_here = Ends { observer: stream.local_addr()?, kept: stream.peer_addr()? };
            stream.write_all(&keys.question()).await?;
            let mut answer = [0; ANSWER_LEN];
            stream.read_exact(&mut answer).await?;
            Ok((stream, keys.read_answer(&answer).map(|seen_there| seen_there == seen_here.canonical())))
        };
        match timeout(SETUP_TIMEOUT, set_up).await.unwrap_or_else(|_elapsed| Err(late())).map_err(io)? {
            (stream, Some(is_direct)) => Ok(Self { stream, is_direct }),
            (_, None) => Err(HoldError::WrongProcess { addr }),
        }
    }

    /// Whether both ends see the same addresses. If not, a device in between terminates the connection, and its failure
    /// would look like the end of the process. [`ended`](Self::ended) then never returns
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
}

/// Connects to an address to find out whether a process listens there. Takes at most 500 ms; on Windows, 3 s.
///
/// # Cancel safety
/// Safe.
pub async fn port_probe(addr: SocketAddr) -> PortProbe {
    match timeout(PORT_PROBE_TIMEOUT, TcpStream::connect(addr)).await {
        Ok(Ok(_taken)) => PortProbe::Taken,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => PortProbe::Refused,
        Ok(Err(_)) | Err(_) => PortProbe::Unanswered,
    }
}
