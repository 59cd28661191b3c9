//! Further sockets on a node's port, which only send.
//!
//! Linux charges a packet to its socket until the interface has sent it. That takes long behind a transfer, and 3 s if
//! the packet waits for a dead neighbour's answer to ARP. A *sibling* has a send buffer of its own, so what waits there
//! holds up nothing else. Peers see no difference, and the first socket still receives everything.
//!
//! The first socket has `SO_REUSEPORT` only while a sibling binds. Otherwise any program of the same user could bind the
//! port with another family or a more exact address, and take the node's packets.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use socket2::SockRef;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::buffers;
use crate::quic::descriptors;

/// Each takes a file descriptor. Further busy connections share the first socket.
const OWNED_MAX: usize = 64;

/// What a connection may queue in this host: three of the longest calls, which is about what Linux allows a TCP flow.
/// A limit that followed the connection's own rate would shrink without end beside such a flow.
const QUEUE_LEN: usize = 192 * 1024;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A sibling for one connection. It is empty once the port has been released.
pub(super) type Owned = Mutex<Option<tokio::net::UdpSocket>>;

/// The siblings of one socket.
#[derive(Debug)]
pub(super) struct Siblings {
    addr: SocketAddr,
    owned_max: usize,
    /// `None` if the system cannot share the port in this way, or the port has been released.
    open: Mutex<Option<Open>>,
}

#[derive(Debug)]
struct Open {
    owned: Vec<Weak<Owned>>,
    /// Takes the packets for which the first socket has no room.
    spare: Option<UdpSocket>,
    /// When a sibling last could not be opened, as without a free descriptor.
    failed_at: Option<Instant>,
}

impl Open {
    fn join_port(&mut self, first: &SockRef<'_>, addr: SocketAddr) -> Option<UdpSocket> {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER) {
            return None;
        }
        system::join_port(first, addr).inspect_err(|_| self.failed_at = Some(Instant::now())).ok()
    }
}

impl Siblings {
    /// Must be called before any peer knows the socket's address.
    pub(super) fn of(first: &UdpSocket) -> io::Result<Self> {
        let addr = first.local_addr()?;
        let open = match system::share_port(&first.into(), addr) {
            Ok(()) => Some(Open { owned: Vec::new(), spare: None, failed_at: None }),
            Err(error) => {
                tracing::debug!(%error, "all connections share one send buffer");
                None
            }
        };
        Ok(Self { addr, owned_max: descriptors::allowance(OWNED_MAX), open: Mutex::new(open) })
    }

    /// `None` if there can be no further one now. The runtime reports when it has room.
    pub(super) fn open_owned(&self, first: &SockRef<'_>, runtime: &Handle) -> Option<Arc<Owned>> {
        let mut open = self.open.lock();
        let open = open.as_mut()?;
        open.owned.retain(|sibling| sibling.strong_count() > 0);
        if open.owned.len() >= self.owned_max {
            return None;
        }
        let socket = open.join_port(first, self.addr)?;
        buffers::limit_queue(&socket, QUEUE_LEN).ok()?;
        let _entered = runtime.enter();
        let sibling = Arc::new(Mutex::new(Some(tokio::net::UdpSocket::from_std(socket).ok()?)));
        open.owned.push(Arc::downgrade(&sibling));
        Some(sibling)
    }

    /// Sends what the first socket has no room for. A full spare is replaced: its packets still leave after it has been
    /// closed, and the system bounds how many wait for each neighbour and each interface.
    pub(super) fn send_on_spare(
        &self,
        first: &SockRef<'_>,
        mut send: impl FnMut(SockRef<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_full = |sent: &io::Result<()>| sent.as_ref().is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock);
        let mut open = self.open.lock();
        let open = open.as_mut().ok_or(io::ErrorKind::WouldBlock)?;
        if let Some(sent) = open.spare.as_ref().map(|spare| send(spare.into())).filter(|sent| !is_full(sent)) {
            return sent;
        }
        let new = open.join_port(first, self.addr).ok_or(io::ErrorKind::WouldBlock)?;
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
    pub(super) fn share_port(first: &SockRef<'_>, addr: SocketAddr) -> io::Result<()> {
        // The program belongs to the group of sockets, which begins with the second one, and outlives that.
        let second = join_port(first, addr)?;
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

    pub(super) fn join_port(first: &SockRef<'_>, addr: SocketAddr) -> io::Result<UdpSocket> {
        let socket = binding::unbound_udp(addr)?;
        // If the port is free, this thread is in another network namespace than the first socket.
        if socket.bind(&addr.into()).is_ok() {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        socket.set_reuse_port(true)?;
        // The same options as the first socket: Linux may ask any of the group whether to join received packets.
        UdpSocketState::new((&socket).into())?;
        first.set_reuse_port(true)?;
        let bound = socket.bind(&addr.into());
        first.set_reuse_port(false)?;
        bound.map(|()| socket.into())
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::*;

    pub(super) fn share_port(_first: &SockRef<'_>, _addr: SocketAddr) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn join_port(_first: &SockRef<'_>, _addr: SocketAddr) -> io::Result<UdpSocket> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
