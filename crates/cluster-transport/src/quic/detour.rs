//! Dials from another port. Packets are often dropped for one pair of ports only, for example by an outdated NAT entry
//! that every new attempt keeps alive, or by one dead path of several. A dial that gets no answer is therefore repeated
//! from an unused port.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use quinn::{Endpoint, EndpointConfig, Runtime, VarInt};

use super::receiver::Receiver;
use super::socket::NodeSocket;
use super::tasks::Mover;
use crate::transport::CloseCode;

/// How long a dial from the usual port has before others are tried. By then, the first packet has been sent three
/// times, and a peer that paused briefly is back.
pub(super) const HEAD_START: Duration = Duration::from_millis(1_500);

/// TCP is tried this much later than another port. A late answer to the usual port also has this long to complete the
/// dial.
pub(super) const LATE: Duration = Duration::from_millis(500);

/// How many addresses are remembered as unreachable from the usual port.
const KNOWN_MAX: usize = 256;

/// An endpoint with its own port, for one connection.
#[derive(Debug)]
pub(super) struct Detour {
    pub(super) endpoint: Endpoint,
    /// Receives its packets.
    pub(super) receiver: Receiver,
}

/// The detours of one transport.
#[derive(Debug, Default)]
pub(super) struct Detours {
    open: Mutex<Vec<Weak<Detour>>>,
    /// Addresses that answered another port but not the usual one.
    known: Mutex<BTreeSet<SocketAddr>>,
}

impl Detours {
    /// Opens an endpoint on a new port, at the address of `usual`.
    pub(super) fn open(
        &self,
        usual: SocketAddr,
        (config, packet_len_max): (EndpointConfig, u16),
        runtime: Arc<dyn Runtime>,
    ) -> io::Result<Arc<Detour>> {
        let socket = Arc::new(NodeSocket::bind(SocketAddr::new(usual.ip(), 0))?.with_packets_of(packet_len_max));
        let over = Arc::clone(&socket) as _;
        let (endpoint, task) = Mover::of(|| Endpoint::new_with_abstract_socket(config, None, over, runtime));
        let detour = Arc::new(Detour { endpoint: endpoint?, receiver: Receiver { socket, task } });
        let mut open = self.open.lock();
        open.retain(|detour| detour.strong_count() > 0);
        open.push(Arc::downgrade(&detour));
        Ok(detour)
    }

    fn all(&self) -> Vec<Arc<Detour>> {
        self.open.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn close(&self, code: CloseCode) {
        self.all().iter().for_each(|detour| detour.endpoint.close(VarInt::from_u32(code.0), b""));
    }

    pub(super) async fn wait_idle(&self) {
        for detour in self.all() {
            detour.endpoint.wait_idle().await;
        }
    }

    /// Releases the ports.
    pub(super) fn release(&self) {
        self.all().iter().for_each(|detour| detour.receiver.socket.release());
    }

    pub(super) fn is_known(&self, addr: SocketAddr) -> bool {
        self.known.lock().contains(&addr)
    }

    /// Notes that an address answers only another port. Returns whether that is new.
    pub(super) fn note(&self, addr: SocketAddr) -> bool {
        let mut known = self.known.lock();
        known.len() < KNOWN_MAX && known.insert(addr)
    }

    /// Notes that the usual port works for an address.
    pub(super) fn forget(&self, addr: SocketAddr) {
        self.known.lock().remove(&addr);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_number_of_addresses_is_known_until_forgotten() {
        let (detours, addr) = (Detours::default(), |n| SocketAddr::from(([127, 0, 0, 1], n as u16)));
        assert_eq!([detours.note(addr(0)), detours.note(addr(0))], [true, false]);
        assert_eq!((1..2 * KNOWN_MAX).filter(|n| detours.note(addr(*n))).count(), KNOWN_MAX - 1);
        detours.forget(addr(0));
        assert_eq!([0, 1, KNOWN_MAX].map(|n| detours.is_known(addr(n))), [false, true, false]);
    }
}
