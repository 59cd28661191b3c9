//! Further sockets on a node's port, which only send.
//!
//! Linux charges a packet to its socket until the interface has sent it. That takes long behind a transfer, and 3 s if
//! the packet waits for a dead neighbour's answer to ARP. A *sibling* has a send buffer of its own, so what waits there
//! holds up nothing else. Peers see no difference, and the first socket still receives everything.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_types::sync::Mutex;
use socket2::SockRef;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Each takes a file descriptor. Further busy connections share the first socket.
const OWNED_MAX: usize = 64;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A sibling for one connection. It is empty once the port has been released.
pub(super) type Owned = Mutex<Option<tokio::net::UdpSocket>>;

/// The siblings of one socket.
#[derive(Debug)]
pub(super) struct Siblings {
    addr: SocketAddr,
    /// `None` if the system cannot share the port in this way, or the port has been released.
    open: Mutex<Option<Open>>,
}

#[derive(Debug)]
struct Open {
    /// A runtime that is known to have I/O, which that of a connection need not have.
    runtime: Handle,
    owned: Vec<Weak<Owned>>,
    /// Takes the packets for which the first socket has no room.
    spare: Option<UdpSocket>,
    /// When a sibling last could not be opened, as without a free descriptor.
    failed_at: Option<Instant>,
}

impl Open {
    fn join_port(&mut self, addr: SocketAddr) -> Option<UdpSocket> {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return None;
        }
        system::join_port(addr).inspect_err(|_| self.failed_at = Some(Instant::now())).ok()
    }
}

impl Siblings {
    /// Must be called within a tokio runtime, and before any peer knows the socket's address.
    pub(super) fn of(first: &UdpSocket) -> io::Result<Self> {
        let addr = first.local_addr()?;
        let open = match system::share_port(first, addr) {
            Ok(()) => Some(Open { runtime: Handle::current(), owned: Vec::new(), spare: None, failed_at: None }),
            Err(error) => {
                tracing::debug!(%error, "all connections share one send buffer");
                None
            }
        };
        Ok(Self { addr, open: Mutex::new(open) })
    }

    /// From now on, the current runtime reports when a new sibling has room.
    pub(super) fn watch_here(&self) {
        self.open.lock().iter_mut().for_each(|open| open.runtime = Handle::current());
    }

    /// `None` if there can be no further one now.
    pub(super) fn open_owned(&self) -> Option<Arc<Owned>> {
        let mut open = self.open.lock();
        let open = open.as_mut()?;
        open.owned.retain(|sibling| sibling.strong_count() > 0);
        if open.owned.len() >= OWNED_MAX {
            return None;
        }
        let socket = open.join_port(self.addr)?;
        let _entered = open.runtime.enter();
        let sibling = Arc::new(Mutex::new(Some(tokio::net::UdpSocket::from_std(socket).ok()?)));
        open.owned.push(Arc::downgrade(&sibling));
        Some(sibling)
    }

    /// Sends what the first socket has no room for. A full spare is replaced: its packets still leave after it has been
    /// closed, and the system bounds how many wait for each neighbour and each interface.
    pub(super) fn send_on_spare(&self, mut send: impl FnMut(SockRef<'_>) -> io::Result<()>) -> io::Result<()> {
        let is_full = |sent: &io::Result<()>| sent.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock);
        let mut open = self.open.lock();
        let open = open.as_mut().ok_or(io::ErrorKind::WouldBlock)?;
        if let Some(sent) = open.spare.as_ref().map(|spare| send(spare.into())).filter(|sent| !is_full(sent)) {
            return sent;
        }
        let new = open.join_port(self.addr).ok_or(io::ErrorKind::WouldBlock)?;
        send((&*open.spare.insert(new)).into())
    }

    /// Closes all, because each holds the port.
    pub(super) fn release(&self) {
        let open = self.open.lock().take();
        let owned = open.iter().flat_map(|open| &open.owned).filter_map(Weak::upgrade);
        owned.for_each(|sibling| *sibling.lock() = None);
    }
}

#[cfg(target_os = "linux")]
mod system {
    use nix::libc::{BPF_K, BPF_RET, sock_filter, sock_fprog};
    use nix::sys::socket::{setsockopt, sockopt};
    use quinn::udp::UdpSocketState;

    use super::*;
    use crate::quic::binding;

    /// The first socket was bound without `SO_REUSEPORT`, as another node's would be, so a port in use is still refused.
    pub(super) fn share_port(first: &UdpSocket, addr: SocketAddr) -> io::Result<()> {
        setsockopt(first, sockopt::ReusePort, &true)?;
        // The program belongs to the group of sockets, which begins with the second one, and outlives that.
        let second = join_port(addr)?;
        let mut choose_first = [sock_filter { code: (BPF_RET | BPF_K) as u16, jt: 0, jf: 0, k: 0 }];
        let mut attach = |len| {
            setsockopt(&second, sockopt::AttachReusePortCbpf, &sock_fprog { len, filter: choose_first.as_mut_ptr() })
        };
        // A sandbox may accept options that it ignores. Siblings would then take packets that nobody reads.
        if attach(0).is_ok() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(attach(1)?)
    }

    pub(super) fn join_port(addr: SocketAddr) -> io::Result<UdpSocket> {
        let socket = binding::unbound_udp(addr)?;
        // If the port is free, this thread is in another network namespace than the first socket.
        if socket.bind(&addr.into()).is_ok() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        setsockopt(&socket, sockopt::ReusePort, &true)?;
        // The same options as the first socket: Linux may ask any of the group whether to join received packets.
        UdpSocketState::new((&socket).into())?;
        socket.bind(&addr.into())?;
        Ok(socket.into())
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::*;

    pub(super) fn share_port(_first: &UdpSocket, _addr: SocketAddr) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn join_port(_addr: SocketAddr) -> io::Result<UdpSocket> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
