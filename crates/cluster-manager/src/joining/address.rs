//! A node's own addresses: the one to bind by default, and those that are surely its own.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

pub(crate) use super::address_search::AddressError;
use super::address_search::{AddressSearch, is_host_local, source_towards};
use super::interfaces;
use super::join::JoinSeed;

/// The default port on every interface: of both families, if the system has IPv6.
#[must_use]
pub fn everywhere() -> SocketAddr {
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let ip = if has_ipv6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    SocketAddr::new(ip, JoinSeed::DEFAULT_PORT)
}

/// An address of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineAddress {
    /// The name of its interface.
    pub interface: String,
    /// The address.
    pub ip: IpAddr,
    /// Whether it is on loopback or on a bridge for containers, which other machines do not reach.
    pub is_host_local: bool,
}

/// The machine's addresses in the system's order, without those that are link-local or expire.
///
/// # Errors
/// The system does not list them.
pub fn of_machine() -> io::Result<Vec<MachineAddress>> {
    let lasting = interfaces::list_with_loopback()?.into_iter().filter(|own| !own.is_expiring);
    let addresses = lasting.map(|own| MachineAddress {
        is_host_local: own.ip.is_loopback() || is_host_local(&own.interface),
        ip: own.ip,
        interface: own.interface,
    });
    Ok(addresses.collect())
}

/// The first and second address that `ClusterBuilder::wait_for_network` would find. It needs a runtime of tokio.
///
/// # Errors
/// The machine has several addresses, and no seed can tell which one others reach.
///
/// # Cancel safety
/// Safe.
pub async fn search(bound: IpAddr, seeds: Vec<JoinSeed>) -> Result<(IpAddr, Option<IpAddr>), AddressError> {
    let found = AddressSearch::new(bound, seeds).wait().await?;
    Ok((found.ip, found.also))
}

/// The address that packets to one of the failed seeds come from, and the advertised one, if they differ and binding the
/// latter would help. On a socket that is bound to every address, the kernel chooses the source.
pub(crate) fn other_source(
    bound: SocketAddr,
    advertised: SocketAddr,
    seeds_failed: &[(String, String)],
) -> Option<(IpAddr, IpAddr)> {
    if !bound.ip().is_unspecified() {
        return None;
    }
    let advertised = advertised.ip();
    let mut sources = seeds_failed.iter().filter_map(|(seed, _)| source_towards(seed.parse().ok()?));
    let source = sources.find(|source| *source != advertised && source.is_ipv4() == advertised.is_ipv4())?;
    // The address of a NAT cannot be bound.
    UdpSocket::bind((advertised, 0)).is_ok().then_some((source, advertised))
}

/// The addresses at which no other node can be. An advertised address need not be one: it may have been copied from
/// another node's settings.
#[derive(Debug, Clone)]
pub(crate) struct OwnAddrs {
    bound: SocketAddr,
    advertised: Vec<SocketAddr>,
    /// Those of the advertised addresses that lead to the bound socket without any translation.
    local: Vec<SocketAddr>,
}

impl OwnAddrs {
    /// `has` says whether this machine has an address.
    pub(crate) fn new(bound: SocketAddr, advertised: Vec<SocketAddr>, has: impl Fn(IpAddr) -> bool) -> Self {
        let is_local = |addr: &SocketAddr| bound.ip().is_unspecified() && addr.port() == bound.port() && has(addr.ip());
        Self { bound, local: advertised.iter().copied().filter(is_local).collect(), advertised }
    }

    pub(crate) fn contains(&self, addr: SocketAddr) -> bool {
        let is_looped = self.bound.ip().is_unspecified() && addr.ip().is_loopback() && addr.port() == self.bound.port();
        addr == self.bound || is_looped || self.local.contains(&addr)
    }

    pub(crate) fn is_advertised(&self, addr: SocketAddr) -> bool {
        self.advertised.contains(&addr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advertised_address_is_its_own_only_if_the_machine_has_it() {
        let [any, here, copied, looped] =
            ["[::]:7", "10.0.0.1:7", "10.0.0.2:7", "127.0.1.1:7"].map(|addr| addr.parse::<SocketAddr>().unwrap());
        let own = OwnAddrs::new(any, vec![here, copied], |ip| ip == here.ip());
        assert_eq!([here, copied, looped].map(|addr| own.contains(addr)), [true, false, true]);
        let own = OwnAddrs::new(here, vec![copied], |_| true);
        assert_eq!([here, copied, looped].map(|addr| own.contains(addr)), [true, false, false]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_source_that_is_not_the_advertised_address_is_found() {
        let seeds = [("127.0.0.1:7946".to_owned(), String::new())];
        let source = |bound: &str, advertised: &str| {
            let found = other_source(bound.parse().unwrap(), advertised.parse().unwrap(), &seeds);
            found.map(|(source, advertised)| format!("{source} {advertised}"))
        };
        assert_eq!(source("0.0.0.0:1", "127.0.0.2:1").as_deref(), Some("127.0.0.1 127.0.0.2"));
        assert_eq!(source("0.0.0.0:1", "127.0.0.1:1"), None);
        assert_eq!(source("127.0.0.2:1", "127.0.0.2:1"), None);
    }
}
