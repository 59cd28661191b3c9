//! Addresses of members in flags and settings. They are read as seeds are: the port may be left out.

use std::net::SocketAddr;
use std::str::FromStr;

use cluster_manager::JoinSeed;
use serde::Deserialize;

/// An address of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Address {
    addr: SocketAddr,
    has_port: bool,
}

impl Address {
    /// The address, with this port unless it has its own.
    pub const fn or_port(self, port: u16) -> SocketAddr {
        if self.has_port { self.addr } else { SocketAddr::new(self.addr.ip(), port) }
    }
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, has_port: true }
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match JoinSeed::with_default_port(text) {
            Ok(JoinSeed::Addr(addr)) => Ok(Self { addr, has_port: text.parse::<SocketAddr>().is_ok() }),
            _ => Err("give an IP address with or without a port, such as 10.0.0.1, 10.0.0.1:7946 or [fd00::1]"),
        }
    }
}

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// A member's address or name with its port. The system's resolver judges what is not a seed, such as `fd00::1:7000`.
pub fn with_port(host: &str) -> String {
    JoinSeed::with_default_port(host).map_or_else(|_| host.to_owned(), String::from)
}
