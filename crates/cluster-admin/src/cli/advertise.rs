//! The value of `--advertise`. Identical processes cannot each be given an address, but they can share the name of an
//! interface or a network.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use cluster_manager::internal::address::MachineAddress;
use serde::Deserialize;

use super::Address;

/// Linux's limit. It also keeps a misplaced token out of the errors that quote the name.
const INTERFACE_LEN_MAX: usize = 15;

const FORMS: &str = "give an IP address with or without a port, an interface or a network, such as 10.0.0.1, \
                     [fd00::1]:7946, eth0 or 10.0.0.0/16";

/// What other members should dial.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Advertise {
    /// This address, which the machine need not have.
    Address(Address),
    /// One of the machine's addresses.
    Own(AddressFilter),
}

/// Selects among the machine's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressFilter {
    /// Those of this interface.
    Interface(String),
    /// Those that share this many leading bits with the address.
    Network(IpAddr, u32),
    /// An address such as `fd00::1:7946`, whose end may have been meant as a port.
    Unbracketed(Ipv6Addr),
}

impl AddressFilter {
    pub(crate) fn matches(&self, own: &MachineAddress) -> bool {
        match self {
            Self::Interface(name) => own.interface == *name,
            Self::Network(network, prefix_len) => {
                // A laptop's bridge for containers does not put it on a network that has the same numbers.
                let is_bridge = own.is_host_local && !own.ip.is_loopback();
                !is_bridge && common_bits(own.ip, *network).is_some_and(|bits| bits >= *prefix_len)
            }
            Self::Unbracketed(ip) => own.ip == *ip,
        }
    }
}

/// `None` for addresses of different families.
const fn common_bits(one: IpAddr, other: IpAddr) -> Option<u32> {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        (IpAddr::V6(one), IpAddr::V6(other)) => Some((one.to_bits() ^ other.to_bits()).leading_zeros()),
        _ => None,
    }
}

/// Follows the words "no address".
impl fmt::Display for AddressFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interface(name) => write!(f, "of an interface named {name}"),
            Self::Network(ip, prefix_len) => write!(f, "in the network {ip}/{prefix_len}"),
            Self::Unbracketed(ip) => write!(f, "{ip} (before a port, or behind a NAT, write the address in brackets)"),
        }
    }
}

impl FromStr for Advertise {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(ip) = text.parse::<Ipv6Addr>() {
            if may_end_with_port(text) {
                return Ok(Self::Own(AddressFilter::Unbracketed(ip)));
            }
            return format!("[{ip}]").parse().map(Self::Address);
        }
        if let Ok(address) = text.parse() {
            return Ok(Self::Address(address));
        }
        network(text).or_else(|| interface(text)).map(Self::Own).ok_or(FORMS)
    }
}

impl TryFrom<String> for Advertise {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

fn may_end_with_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(ip, port)| ip.parse::<Ipv6Addr>().is_ok() && port.parse::<u16>().is_ok())
}

fn network(text: &str) -> Option<AddressFilter> {
    let (ip, prefix_len) = text.split_once('/')?;
    let ip: IpAddr = ip.parse().ok()?;
    let prefix_len = prefix_len.parse().ok()?;
    let bits = if ip.is_ipv4() { 32 } else { 128 };
    (prefix_len <= bits).then_some(AddressFilter::Network(ip, prefix_len))
}

fn interface(text: &str) -> Option<AddressFilter> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    // Only digits and dots are a mistyped address.
    let has_letter = text.chars().any(|c| c.is_ascii_alphabetic());
    let is_name = text.len() <= INTERFACE_LEN_MAX && text.chars().all(is_allowed) && has_letter;
    is_name.then(|| AddressFilter::Interface(text.to_owned()))
}
