//! Diagnosis of an address from which no answer comes.

use std::fmt;

/// Why a dial was not answered, as far as further checks could tell.
///
/// ```
/// use cluster_transport::Silence;
///
/// // The word is for programs; the sentence says what to do.
/// let narrow = Silence::Narrow { carries: 1_172 };
/// assert_eq!(narrow.as_str(), "path_too_narrow");
/// assert!(narrow.to_string().ends_with("raise the MTU of its narrowest part"));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Silence {
    /// Nothing comes back, not even from the kernel: the machine is down, the address is wrong, or a firewall drops
    /// everything.
    Complete,
    /// The machine answers, but no process listens on that port.
    NobodyListens,
    /// The port answers over TCP but not over UDP: a firewall drops UDP, or the process hangs.
    TcpOnly,
    /// Only short packets pass in both directions. QUIC needs 1,200 bytes.
    Narrow {
        /// The longest packet that passed, in bytes of UDP payload.
        carries: u16,
    },
    /// Packets of every required length pass in both directions, but the handshake did not end in time: the peer is too
    /// busy.
    Busy,
}

impl Silence {
    /// The word used in events and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Complete => "silent",
            Self::NobodyListens => "nobody_listens",
            Self::TcpOnly => "udp_blocked",
            Self::Narrow { .. } => "path_too_narrow",
            Self::Busy => "busy",
        }
    }
}

/// Length of the IPv4 and UDP headers.
const HEADERS: u16 = 28;

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Complete => {
                "nothing at all comes back: the machine is down, the address is wrong, or a firewall drops everything"
            }
            Self::NobodyListens => "the machine is reachable, but nothing is listening on that port",
            Self::TcpOnly => "the port answers over TCP and not over UDP: a firewall drops UDP, or the process hangs",
            Self::Busy => "packets get there and back, but the handshake does not complete: the peer is too busy",
            Self::Narrow { carries } => {
                let mtu = carries.saturating_add(HEADERS);
                return write!(
                    f,
                    "the path carries IP packets of {mtu} bytes at most, and 1,228 are needed: raise the MTU of its narrowest part"
                );
            }
        })
    }
}
