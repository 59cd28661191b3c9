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

/// Lets the socket refuse packets once so many bytes are charged to it.
pub(super) fn limit_queue(socket: &UdpSocket, bytes: usize) -> io::Result<()> {
    SockRef::from(socket).set_send_buffer_size(bytes / DOUBLED)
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

/// Packets that were dropped because the buffer of this socket, which is bound to `addr`, was full.
#[cfg(target_os = "linux")]
pub(super) fn dropped(socket: &socket2::Socket, addr: SocketAddr) -> u64 {
    let Ok(status) = rustix::fs::fstat(socket) else { return 0 };
    let table = if addr.is_ipv4() { "/proc/self/net/udp" } else { "/proc/self/net/udp6" };
    in_table(|| std::fs::read_to_string(table), status.st_ino).unwrap_or(0)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn dropped(_socket: &socket2::Socket, _addr: SocketAddr) -> u64 {
    0
}

/// Linux gives the table out in pieces. If other sockets open or close in between, a row can be repeated or left out.
#[cfg(target_os = "linux")]
fn in_table(read: impl FnMut() -> io::Result<String>, inode: u64) -> Option<u64> {
    const READS_MAX: usize = 8;
    const INODE_COLUMN: usize = 9;
    let dropped = |row: &str| {
        let mut columns = row.split_whitespace();
        if columns.nth(INODE_COLUMN)?.parse() == Ok(inode) { columns.next_back()?.parse().ok() } else { None }
    };
    let mut tables = std::iter::repeat_with(read).take(READS_MAX).map_while(Result::ok);
    tables.find_map(|table| table.lines().find_map(dropped))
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
        assert_eq!(dropped(&SockRef::from(&socket), addr), 0);
        let from = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        for _ in 0..100 {
            from.send_to(&[0; 1_000], addr).unwrap();
        }
        let dropped = dropped(&SockRef::from(&socket), addr);
        assert!((50..100).contains(&dropped), "{dropped}");
    }

    #[test]
    fn a_row_that_is_repeated_counts_once_and_one_that_is_left_out_is_read_again() {
        let row = |inode, drops| {
            format!(
                " 7: 0100007F:1F0A 00000000:0000 07 00000000:00000000 00:00000000 00000000 0 0 {inode} 2 0 {drops}\n"
            )
        };
        let mut tables = [row(5, 1), row(5, 1) + &row(6, 97) + &row(6, 97)].into_iter();
        assert_eq!(in_table(|| Ok(tables.next().unwrap()), 6), Some(97));
        assert_eq!(in_table(|| Ok(row(5, 1)), 6), None);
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
