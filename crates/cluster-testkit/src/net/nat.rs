//! Network address translation: other hosts see a host at a public address that differs from the one it is bound to and
//! changes while links are open.
//!
//! Packets to the bound address always arrive, as through a forwarded port. The host's own packets come from an outer
//! address, which the NAT picks and may forget; packets to a peer that has reached the host come from the address that
//! the peer used. So links that the host has dialled move to the new address with its next packet, and packets to the
//! old one are lost.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A host's address as seen from outside.
#[derive(Debug)]
struct Outer {
    /// How often the address was changed.
    times: u16,
    addr: SocketAddr,
    /// For each other host (by its bound address), the address at which it last reached this host.
    reached_at: HashMap<SocketAddr, SocketAddr>,
}

/// The hosts whose public address was changed, by bound address.
#[derive(Debug, Default)]
pub(super) struct Translations {
    outer: HashMap<SocketAddr, Outer>,
    /// The bound address for each outer address.
    inner: HashMap<SocketAddr, SocketAddr>,
    /// Outer addresses that were forgotten.
    former: HashMap<SocketAddr, SocketAddr>,
    /// Hosts whose answers come from another port, and the peers that have begun a new flow to each since.
    misrouted: HashMap<SocketAddr, HashSet<SocketAddr>>,
}

impl Translations {
    /// Changes the public address of a host. Packets to the old outer address are lost.
    pub(super) fn rebind(&mut self, bound: SocketAddr) {
        let former = self.outer.remove(&bound);
        let times = former.as_ref().map_or(1, |outer| outer.times + 1);
        if let Some(former) = former {
            self.inner.remove(&former.addr);
            self.former.insert(former.addr, bound);
        }
        let addr = outer_addr(bound, times);
        self.inner.insert(addr, bound);
        self.outer.insert(bound, Outer { times, addr, reached_at: HashMap::new() });
    }

    /// Forgets that peers have dialled a host. Its answers to each come from another port until that peer dials again.
    pub(super) fn forget_flows(&mut self, bound: SocketAddr) {
        self.misrouted.insert(bound, HashSet::new());
    }

    /// Records that a packet of a handshake, or a path question, has reached a host.
    pub(super) fn note_new_flow(&mut self, from: SocketAddr, bound: SocketAddr) {
        self.misrouted.get_mut(&bound).into_iter().for_each(|dialled| _ = dialled.insert(from));
    }

    /// The bound address that packets to `to` reach: `to` itself if it is not translated, or `None` if the NAT has
    /// forgotten it.
    pub(super) fn inner(&self, to: SocketAddr) -> Option<SocketAddr> {
        match self.inner.get(&to) {
            Some(bound) => Some(*bound),
            None if self.former.contains_key(&to) => None,
            None => Some(to),
        }
    }

    /// The address from which a host's new connections come.
    pub(super) fn outer(&self, bound: SocketAddr) -> SocketAddr {
        self.outer.get(&bound).map_or(bound, |outer| outer.addr)
    }

    /// The apparent source address of a packet from one bound address to another.
    pub(super) fn source(&self, from: SocketAddr, to: SocketAddr) -> SocketAddr {
        if self.misrouted.get(&from).is_some_and(|dialled| !dialled.contains(&to)) {
            return outer_addr(from, 1);
        }
        self.outer.get(&from).map_or(from, |outer| *outer.reached_at.get(&to).unwrap_or(&outer.addr))
    }

    /// Records that a packet from `from` reached a bound address at `to`, so that replies come from `to`.
    pub(super) fn note_arrival(&mut self, from: SocketAddr, to: SocketAddr, bound: SocketAddr) {
        let from = self.inner(from);
        if let (Some(outer), Some(from)) = (self.outer.get_mut(&bound), from) {
            outer.reached_at.insert(from, to);
        }
    }
}

/// A new port and, every other time, a new IP address as well: QUIC treats the former as the same path and probes the
/// latter anew.
fn outer_addr(bound: SocketAddr, times: u16) -> SocketAddr {
    let ip = match bound.ip() {
        IpAddr::V4(ip) if times.is_multiple_of(2) => {
            let [_, b, c, d] = ip.octets();
            IpAddr::V4(Ipv4Addr::new(100, b, c, d))
        }
        ip => ip,
    };
    SocketAddr::new(ip, bound.port().wrapping_add(times))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 7_000))
    }

    /// Host 1 is behind the NAT, host 2 is not.
    #[test]
    fn the_former_address_leads_nowhere_and_the_bound_one_is_reached_all_the_time() {
        let mut translations = Translations::default();
        let [one, two] = [addr(1), addr(2)];
        assert_eq!((translations.source(one, two), translations.inner(one)), (one, Some(one)), "nothing is translated");
        translations.rebind(one);
        let first = translations.source(one, two);
        assert_eq!(first, SocketAddr::from(([10, 0, 0, 1], 7_001)));
        assert_eq!(translations.inner(first), Some(one));
        translations.rebind(one);
        let second = translations.source(one, two);
        assert_eq!(second, SocketAddr::from(([100, 0, 0, 1], 7_002)));
        assert_eq!([first, second, one].map(|to| translations.inner(to)), [None, Some(one), Some(one)]);
        assert_eq!(translations.source(two, one), two);
    }

    #[test]
    fn a_host_replies_from_the_address_at_which_it_was_reached() {
        let mut translations = Translations::default();
        let [one, two] = [addr(1), addr(2)];
        translations.rebind(one);
        let outer = translations.source(one, two);
        // Host 2 dials host 1 at its bound address.
        translations.note_arrival(two, one, one);
        assert_eq!((translations.source(one, two), translations.source(one, addr(3))), (one, outer));
        translations.note_arrival(two, outer, one);
        assert_eq!(translations.source(one, two), outer);
        translations.rebind(one);
        assert_ne!(translations.source(one, two), outer, "what was is forgotten");
        // The other side has an outer address, too, but is identified by its bound address.
        translations.rebind(two);
        translations.note_arrival(translations.source(two, one), one, one);
        assert_eq!(translations.source(one, two), one);
    }
}
