//! How long the packets of a connection may become. Most of a packet's cost does not depend on its length, so where the
//! system's route to a peer carries more than Ethernet does, path MTU discovery tries that.

use std::net::SocketAddr;
use std::time::Duration;

use quinn::MtuDiscoveryConfig;

/// The UDP payload that fits an Ethernet frame with IPv6.
pub(super) const ETHERNET: u16 = 1_452;

/// The default limit. Four such packets fit into one call to the system; longer ones save little more.
pub(super) const DEFAULT_MAX: u16 = 16_000;

/// The headers of IPv6 and UDP.
const HEADERS: u32 = 48;

/// A search beyond Ethernet is repeated only this often: where the path carries less than its first hop, each costs
/// about 60 kB.
const SEARCH_AGAIN: Duration = Duration::from_secs(6 * 3_600);

/// The limit if nothing is known about routes: the default one would be tried in vain on nearly every path.
pub(super) const fn without_routes(len_max: u16) -> u16 {
    if len_max == DEFAULT_MAX { ETHERNET } else { len_max }
}

/// The search for packets of up to `len_max` bytes on a route with this MTU.
pub(super) fn search(len_max: u16, route_mtu: Option<u32>) -> MtuDiscoveryConfig {
    let (mut search, longest) = (MtuDiscoveryConfig::default(), longest(len_max, route_mtu));
    search.upper_bound(longest);
    if longest > ETHERNET {
        search.interval(SEARCH_AGAIN);
    }
    search
}

fn longest(len_max: u16, route_mtu: Option<u32>) -> u16 {
    let payload = |mtu: u32| u16::try_from(mtu.saturating_sub(HEADERS)).unwrap_or(u16::MAX);
    // Never less than Ethernet: the system may have learnt a smaller MTU that lasts for minutes, and a link for months.
    route_mtu.map_or(without_routes(len_max), |mtu| payload(mtu).max(ETHERNET).min(len_max))
}

/// The MTU of the system's route from one address to another. Nothing is sent.
#[cfg(target_os = "linux")]
pub(super) fn route_mtu(own: SocketAddr, peer: SocketAddr) -> Option<u32> {
    let socket = super::binding::udp(SocketAddr::new(own.ip(), 0)).ok()?;
    socket.connect(peer).ok()?;
    if own.is_ipv4() { rustix::net::sockopt::ip_mtu(&socket) } else { rustix::net::sockopt::ipv6_mtu(&socket) }.ok()
}

#[cfg(not(target_os = "linux"))]
pub(super) const fn route_mtu(_own: SocketAddr, _peer: SocketAddr) -> Option<u32> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_as_long_as_the_route_and_the_setting_allow() {
        let routes = [None, Some(1_280), Some(1_500), Some(9_000), Some(65_536)];
        assert_eq!(routes.map(|mtu| longest(DEFAULT_MAX, mtu)), [1_452, 1_452, 1_452, 8_952, 16_000]);
        assert_eq!(routes.map(|mtu| longest(8_952, mtu)), [8_952, 1_452, 1_452, 8_952, 8_952]);
        assert_eq!(routes.map(|mtu| longest(1_300, mtu)), [1_300; 5]);
    }
}
