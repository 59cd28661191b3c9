//! The kernel's buffers of a socket: their size, and how many packets were dropped because they were full.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Once;
use std::time::Duration;

use socket2::SockRef;
use tokio::time::Instant;

/// What it has cost that the system granted smaller buffers than were asked for. Each count is a total, and is 0
/// once it has not been seen to grow for a minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[doc(hidden)]
pub struct BufferShortage {
    /// Received packets that were dropped.
    pub dropped: u64,
    /// Sends that had to wait.
    pub delayed: u64,
}

const SHOWN_FOR: Duration = Duration::from_secs(60);

/// A count that matters while it grows.
#[derive(Debug, Default)]
pub(super) struct Growing(Option<(u64, Instant)>);

impl Growing {
    pub(super) fn shown(&mut self, total: u64, now: Instant) -> u64 {
        self.0.take_if(|(seen, _)| *seen != total);
        let (_, since) = *self.0.get_or_insert((total, now));
        if now < since + SHOWN_FOR { total } else { 0 }
    }
}

/// Which of a socket's buffers are smaller than was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Small {
    pub(super) receive: bool,
    pub(super) send: bool,
}

/// Asks for buffers of this size in both directions. If the system allows less for receiving, a warning is logged once.
pub(super) fn ask_for(socket: &UdpSocket, bytes: usize) -> Small {
    let socket = SockRef::from(socket);
    let _ = socket.set_send_buffer_size(bytes);
    let _ = socket.set_recv_buffer_size(bytes);
    force(&socket, bytes);
    let (receive, send) = (granted(socket.recv_buffer_size()), granted(socket.send_buffer_size()));
    if receive < bytes {
        static SAID: Once = Once::new();
        SAID.call_once(|| {
            tracing::warn!(
                granted = receive,
                wanted = bytes,
                "the system allows a receive buffer that is too small for a burst of packets: raise net.core.rmem_max"
            );
        });
    }
    Small { receive: receive < bytes, send: send < bytes }
}

/// Linux grants and reports twice the requested size, because it also charges its own bookkeeping.
const DOUBLED: usize = if cfg!(target_os = "linux") { 2 } else { 1 };

fn granted(shown: io::Result<usize>) -> usize {
    shown.unwrap_or(0) / DOUBLED
}

/// Lets the socket refuse packets once so many bytes are charged to it. Returns what the system has granted.
pub(super) fn limit_queue(socket: &SockRef<'_>, bytes: usize) -> usize {
    socket.set_send_buffer_size(bytes / DOUBLED).and_then(|()| socket.send_buffer_size()).unwrap_or(bytes)
}

/// A process that may administrate the network can exceed the limits.
#[cfg(target_os = "linux")]
fn force(socket: &socket2::Socket, bytes: usize) {
    // Both fail for all other processes.
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(socket, bytes);
    let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(socket, bytes);
}

#[cfg(not(target_os = "linux"))]
fn force(_socket: &socket2::Socket, _bytes: usize) {}

/// Packets that were dropped because the buffer of the socket at this address was full.
#[cfg(target_os = "linux")]
pub(super) fn dropped(addr: SocketAddr) -> u64 {
    let table = if addr.is_ipv4() { "/proc/self/net/udp" } else { "/proc/self/net/udp6" };
    std::fs::read_to_string(table).map_or(0, |table| in_table(&table, addr.port()))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn dropped(_addr: SocketAddr) -> u64 {
    0
}

/// The sum over all sockets with this port. There is more than one only if two addresses share the port.
#[cfg(target_os = "linux")]
fn in_table(table: &str, port: u16) -> u64 {
    let of_port = format!(":{port:04X}");
    let dropped = |line: &str| {
        let is_of_port = line.split_whitespace().nth(1)?.ends_with(&of_port);
        if is_of_port { line.split_whitespace().last()?.parse::<u64>().ok() } else { None }
    };
    table.lines().skip(1).filter_map(dropped).sum()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Sends packets that are never read, until the buffer is full.
    #[test]
    fn packets_dropped_by_the_kernel_are_counted() {
        let socket = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        SockRef::from(&socket).set_recv_buffer_size(4_096).unwrap();
        let addr = socket.local_addr().unwrap();
        assert_eq!(dropped(addr), 0);
        let from = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        for _ in 0..100 {
            from.send_to(&[0; 1_000], addr).unwrap();
        }
        let dropped = dropped(addr);
        assert!((50..100).contains(&dropped), "{dropped}");
    }

    #[test]
    fn a_count_is_shown_until_it_has_stood_still_for_a_minute() {
        let (mut count, start) = (Growing::default(), Instant::now());
        let looks = [(0, 0), (10, 5), (69, 5), (70, 5), (500, 5), (501, 6)];
        assert_eq!(looks.map(|(s, total)| count.shown(total, start + Duration::from_secs(s))), [0, 5, 5, 0, 0, 6]);
    }

    #[test]
    fn a_buffer_has_the_size_asked_for_and_exceeds_the_limit_only_with_the_privilege() {
        let [socket, trial] = [(); 2].map(|()| UdpSocket::bind(("127.0.0.1", 0)).unwrap());
        let granted = |socket: &UdpSocket| granted(SockRef::from(socket).recv_buffer_size());
        assert_eq!(ask_for(&socket, 50_000), Small { receive: false, send: false });
        assert_eq!(granted(&socket), 50_000);
        let huge = 1 << 29;
        let is_privileged = rustix::net::sockopt::set_socket_recv_buffer_size_force(&trial, huge).is_ok();
        SockRef::from(&trial).set_recv_buffer_size(huge).unwrap();
        assert_eq!(ask_for(&socket, huge), Small { receive: !is_privileged, send: !is_privileged });
        assert_eq!(granted(&socket), if is_privileged { huge } else { granted(&trial) });
    }
}
