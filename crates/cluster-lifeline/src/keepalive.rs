//! TCP keep-alive, for both ends of a lifeline. Without it, a silent connection whose other end has vanished never ends.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

/// Firewalls and NAT devices forget idle connections, the strictest after two minutes.
const IDLE: Duration = Duration::from_secs(100);

/// The time between unanswered probes. Linux gives up after nine: about three minutes after the last answer.
#[cfg(any(target_os = "linux", target_os = "macos", windows))]
const AGAIN: Duration = Duration::from_secs(10);

pub(crate) fn set(socket: SockRef<'_>) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(IDLE);
    #[cfg(any(target_os = "linux", target_os = "macos", windows))]
    let keepalive = keepalive.with_interval(AGAIN);
    socket.set_tcp_keepalive(&keepalive)
}
