//! A node's own addresses: the one to advertise if it is bound to every interface, and those that are surely its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use cluster_pool::Resolver;
use futures_util::future::join_all;

use crate::join::Seed;

/// How long the start waits for a seed's name, which may not exist before the first node runs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of seeds whose routes are tried.
const SEEDS_MAX: usize = 16;

/// The default port on every interface: of both families, if the system has IPv6.
#[must_use]
#[doc(hidden)]
pub fn everywhere() -> SocketAddr {
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    let ip = if has_ipv6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    SocketAddr::new(ip, Seed::DEFAULT_PORT)
}

/// No route to a seed tells which address to advertise, and the machine does not have exactly one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the address at which others reach this node is not known: no route to a seed tells it, and {}", listed(.candidates))]
#[non_exhaustive]
pub struct AddressError {
    /// The machine's addresses, each with the name of its interface.
    pub candidates: Vec<(String, IpAddr)>,
}

fn listed(candidates: &[(String, IpAddr)]) -> String {
    let each: Vec<String> = candidates.iter().map(|(interface, ip)| format!("{ip} ({interface})")).collect();
    match each.is_empty() {
        true => "this machine has no address but loopback; bind to that, or connect the machine".to_owned(),
        false => format!("this machine has {}; advertise one of them", each.join(", ")),
    }
}

/// Finds the address to advertise for a node that is bound to every interface of the family of `bound`. Sends nothing
/// but the lookups of the seeds' names.
pub(crate) async fn find(bound: IpAddr, seeds: &[Seed], resolver: &dyn Resolver) -> Result<IpAddr, AddressError> {
    let is_served = |ip: &IpAddr| bound.is_ipv6() || ip.is_ipv4();
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let usable = interfaces.filter(|at| !at.is_loopback() && !at.is_link_local() && is_served(&at.ip()));
    let candidates: Vec<(String, IpAddr)> = usable.map(|at| (at.name.clone(), at.ip())).collect();
    if let [(_, only)] = candidates[..] {
        return Ok(only);
    }
    let places = seeds.iter().take(SEEDS_MAX).map(|seed| async move {
        match seed {
            Seed::Addr(addr) => vec![*addr],
            Seed::Name(name) => {
                let found = tokio::time::timeout(LOOKUP_TIMEOUT, resolver.resolve(name)).await;
                found.ok().and_then(Result::ok).unwrap_or_default()
            }
        }
    });
    let routed = join_all(places).await.into_iter().flatten().filter_map(source_towards);
    choose(&routed.filter(is_served).collect::<Vec<_>>(), candidates)
}

/// Connecting a UDP socket only looks up the route.
fn source_towards(there: SocketAddr) -> Option<IpAddr> {
    let any = if there.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(there).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

/// Loopback comes last: many systems resolve their own name to it, and the first node is its own seed.
fn choose(routed: &[IpAddr], candidates: Vec<(String, IpAddr)>) -> Result<IpAddr, AddressError> {
    let is_link_local = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
    if let Some(ip) = routed.iter().find(|ip| !ip.is_loopback() && !is_link_local(ip)) {
        return Ok(*ip);
    }
    let (four, six): (Vec<IpAddr>, Vec<IpAddr>) = candidates.iter().map(|(_, ip)| *ip).partition(IpAddr::is_ipv4);
    match (&four[..], &six[..], routed.iter().find(|ip| ip.is_loopback())) {
        ([only], _, _) | ([], [only], _) | ([], [], Some(only)) => Ok(*only),
        _ => Err(AddressError { candidates }),
    }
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
    fn the_route_decides_then_the_only_address_and_loopback_last() {
        let ips = |text: &str| text.split_whitespace().map(|ip| ip.parse().unwrap()).collect::<Vec<IpAddr>>();
        let chosen = |routed, has| choose(&ips(routed), ips(has).into_iter().map(|ip| ("eth0".into(), ip)).collect());
        for (routed, has, meant) in [
            ("127.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.2", "10.0.0.2"),
            ("fd00::1", "10.0.0.1 fd00::1", "fd00::1"),
            ("127.0.0.1", "203.0.113.5 fd00::1 fd00::2", "203.0.113.5"),
            ("fe80::1", "fd00::1", "fd00::1"),
            ("127.0.0.1", "", "127.0.0.1"),
        ] {
            assert_eq!(chosen(routed, has), Ok(meant.parse().unwrap()), "{routed} | {has}");
        }
        let several = chosen("127.0.0.1", "10.0.0.1 172.17.0.1").unwrap_err().to_string();
        assert!(several.contains("has 10.0.0.1 (eth0), 172.17.0.1 (eth0); advertise one"), "{several}");
        assert!(chosen("", "").unwrap_err().to_string().contains("no address but loopback"));
    }

    #[test]
    fn an_advertised_address_is_its_own_only_if_the_machine_has_it() {
        let [any, here, copied, looped] =
            ["[::]:7", "10.0.0.1:7", "10.0.0.2:7", "127.0.1.1:7"].map(|addr| addr.parse::<SocketAddr>().unwrap());
        let own = OwnAddrs::new(any, vec![here, copied], |ip| ip == here.ip());
        assert_eq!([here, copied, looped].map(|addr| own.contains(addr)), [true, false, true]);
        let own = OwnAddrs::new(here, vec![copied], |_| true);
        assert_eq!([here, copied, looped].map(|addr| own.contains(addr)), [true, false, false]);
    }
}
