//! The machine's addresses, and which of them will last. The system's choice of a source need not: a floating address moves
//! to another machine, and a temporary IPv6 address expires.

use std::io;
use std::net::{IpAddr, Ipv6Addr};

use if_addrs::IfAddr;

/// Linux's `IFA_F_TEMPORARY` and `IFA_F_DEPRECATED`.
const EXPIRING: u32 = 0x01 | 0x20;

/// Where kube-proxy and kube-router put the address of every service, on every machine, for IPVS.
const SERVICE_INTERFACES: [&str; 2] = ["kube-ipvs0", "kube-dummy-if"];

#[derive(Debug)]
pub(super) struct Address {
    pub(super) interface: String,
    pub(super) ip: IpAddr,
    prefix_len: u8,
    pub(super) is_expiring: bool,
}

/// All but loopback and link-local ones, in the system's order, which has an interface's primary IPv4 address first.
pub(super) fn list() -> io::Result<Vec<Address>> {
    Ok(list_with_loopback()?.into_iter().filter(|own| !own.ip.is_loopback()).collect())
}

pub(super) fn list_with_loopback() -> io::Result<Vec<Address>> {
    // Only Linux has this table. A sandbox may hide `/proc/net`, but leaves the process its own directory.
    let table = std::fs::read_to_string("/proc/self/net/if_inet6").unwrap_or_default();
    let expiring = Vec::from_iter(table.lines().filter_map(expiring_in));
    let usable = if_addrs::get_if_addrs()?.into_iter().filter(|at| !at.is_link_local());
    let addresses = usable.map(|at| Address {
        ip: at.ip(),
        prefix_len: match &at.addr {
            IfAddr::V4(addr) => addr.prefixlen,
            IfAddr::V6(addr) => addr.prefixlen,
        },
        is_expiring: expiring.contains(&at.ip()),
        interface: at.name,
    });
    Ok(addresses.collect())
}

/// A line has an address, its interface's index, its prefix length, its scope and its flags, in hexadecimal.
fn expiring_in(line: &str) -> Option<IpAddr> {
    let mut fields = line.split_whitespace();
    let bits = u128::from_str_radix(fields.next()?, 16).ok()?;
    let flags = u32::from_str_radix(fields.nth(3)?, 16).ok()?;
    (flags & EXPIRING != 0).then(|| Ipv6Addr::from_bits(bits).into())
}

/// The address to advertise in place of `source`, from which the system would reach `seed`. A seed's address may be
/// floating, so the machine that has it prefers its primary address on that network.
pub(super) fn lasting(addresses: &[Address], source: IpAddr, seed: IpAddr) -> IpAddr {
    // IPv6 has no primary address, so only the lack of a network marks a floating one.
    let may_float = |own: &Address| source == seed && (source.is_ipv4() || own.is_single());
    let doubtful = addresses.iter().find(|own| own.ip == source && (own.is_expiring || may_float(own)));
    let Some(doubtful) = doubtful else { return source };
    let mut stable = addresses.iter().filter(|own| !own.is_expiring && own.ip.is_ipv4() == source.is_ipv4());
    let is_beside = |own: &&Address| own.device() == doubtful.device();
    let on_network = stable.clone().find(|own| own.has_on_network(source) && (is_beside(own) || doubtful.is_single()));
    // Some clouds give even the primary address no network. On loopback, the first may be anycast.
    let is_alike =
        |own: &&Address| source.is_ipv4() && own.device() != "lo" && is_private(own.ip) == is_private(source);
    let beside = stable.find(|own| is_beside(own) && (doubtful.is_expiring || is_alike(own)));
    on_network.or(beside).map_or(source, |own| own.ip)
}

/// Whether the machine has `ip` only as the address of a service, which may lead to any machine.
pub(super) fn is_service(addresses: &[Address], ip: IpAddr) -> bool {
    let mut holders = addresses.iter().filter(|own| own.ip == ip).peekable();
    holders.peek().is_some() && holders.all(|own| SERVICE_INTERFACES.contains(&own.device()))
}

pub(super) const fn is_private(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_private())
}

impl Address {
    /// `eth0` for the alias `eth0:1`.
    fn device(&self) -> &str {
        self.interface.split_once(':').map_or(&self.interface, |(device, _)| device)
    }

    /// Whether it comes without a network.
    const fn is_single(&self) -> bool {
        self.prefix_len == if self.ip.is_ipv4() { 32 } else { 128 }
    }

    fn has_on_network(&self, other: IpAddr) -> bool {
        let common_bits = match (self.ip, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        !self.is_single() && common_bits >= u32::from(self.prefix_len)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// `INTERFACE=IP/LENGTH`, with a `~` if it expires.
    pub(in crate::joining) fn address(text: &str) -> Address {
        let (interface, network) = text.trim_end_matches('~').split_once('=').unwrap();
        let (ip, len) = network.split_once('/').unwrap();
        Address {
            interface: interface.into(),
            ip: ip.parse().unwrap(),
            prefix_len: len.parse().unwrap(),
            is_expiring: text.ends_with('~'),
        }
    }

    #[test]
    fn floating_and_temporary_addresses_give_way_to_those_that_last() {
        for (has, source, seed, meant) in [
            ("eth0=10.0.0.1/24 eth0=10.0.0.9/32", "10.0.0.9", "10.0.0.9", "10.0.0.1"),
            ("eth0=10.0.0.1/24 eth0:1=10.0.0.9/24", "10.0.0.9", "10.0.0.9", "10.0.0.1"),
            ("lo=10.0.0.9/32 eth0=10.0.0.1/24", "10.0.0.9", "10.0.0.9", "10.0.0.1"),
            ("eth0=10.0.0.1/32 eth0=10.7.0.9/32", "10.7.0.9", "10.7.0.9", "10.0.0.1"),
            ("eth0=192.0.2.1/24 eth0=10.0.0.9/24", "10.0.0.9", "10.0.0.9", "10.0.0.9"),
            ("eth0=192.0.2.1/24 wg0=10.0.0.9/32", "10.0.0.9", "10.0.0.9", "10.0.0.9"),
            ("eth0=10.0.0.1/24 eth0=10.0.0.9/32", "10.0.0.9", "10.0.0.2", "10.0.0.9"),
            ("lo=10.255.0.1/32 lo=10.0.0.9/32", "10.0.0.9", "10.0.0.9", "10.0.0.9"),
            ("eth0=192.0.2.1/24 eth0=10.0.0.9/32", "10.0.0.9", "10.0.0.9", "10.0.0.9"),
            ("eth0=fd00::9/64 eth0=fd00::1/64", "fd00::1", "fd00::1", "fd00::1"),
            ("eth0=fd00::9/128 eth0=fd00::1/64", "fd00::9", "fd00::9", "fd00::1"),
            ("eth0=fd00::9/64~ eth0=fd01::1/64 eth0=fd00::1/64", "fd00::9", "fd00::2", "fd00::1"),
            ("eth0=10.0.0.1/24 eth0=fd00::9/64~", "fd00::9", "fd00::2", "fd00::9"),
        ] {
            let addresses = Vec::from_iter(has.split(' ').map(address));
            assert_eq!(lasting(&addresses, source.parse().unwrap(), seed.parse().unwrap()).to_string(), meant, "{has}");
        }
    }
}
