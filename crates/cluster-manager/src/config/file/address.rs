//! A node's own address in a flag or a settings file. It is read as a seed is: the port may be left out.

use std::net::SocketAddr;
use std::str::FromStr;

use serde::Deserialize;

use crate::joining::join::JoinSeed;

/// An address of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Address {
    addr: SocketAddr,
    pub(super) has_port: bool,
}

impl Address {
    /// The address, with this port unless it has its own.
    #[must_use]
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
