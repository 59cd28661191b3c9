//! Where the admin interface listens on this machine, and what its callers may do.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

use crate::plain::plain;

/// A place on this machine where an agent answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminAt {
    /// For every user of this machine.
    Loopback(SocketAddr),
    /// For the user who runs the agent.
    Socket(PathBuf),
}

impl FromStr for AdminAt {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            // As the address of the status page is written.
            Some(("http", place)) => loopback(place.trim_end_matches('/')).map(Self::Loopback),
            Some(("unix", path)) => Ok(Self::Socket(path.into())),
            Some(_) => Err(format!(
                "{text:?} has a scheme that an agent does not speak: give IP:PORT, or the path of a socket"
            )),
            None if text.contains('/') => Ok(Self::Socket(text.into())),
            None => loopback(text).map(Self::Loopback),
        }
    }
}

/// An address that this machine alone reaches.
pub fn loopback(text: &str) -> Result<SocketAddr, String> {
    // Any other name could resolve to another machine.
    let place = text.strip_prefix("localhost:").map_or_else(|| text.to_owned(), |port| format!("127.0.0.1:{port}"));
    let addr: SocketAddr = place.parse().map_err(|_unparsable| {
        format!("{text:?} is neither IP:PORT, as in 127.0.0.1:8001, nor the path of a socket, as in /run/cluster/admin")
    })?;
    if addr.ip().is_loopback() {
        return Ok(addr);
    }
    Err(format!(
        "{addr} is not a loopback address, and anyone who can reach it would have access without a certificate: use 127.0.0.0/8, ::1 or a socket here, and --remote from other machines"
    ))
}

impl fmt::Display for AdminAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loopback(addr) => addr.fmt(f),
            Self::Socket(path) => plain(&path.to_string_lossy()).fmt(f),
        }
    }
}

/// What a caller may do. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Role {
    /// Read only
    #[default]
    Read,
    /// Read, write keys and take locks
    Service,
    /// Read and change things: send, join, forget, leave and so on
    Operate,
}

impl Role {
    /// Not derived, because that would make clap's version a part of this crate's API.
    pub(super) fn parser() -> impl TypedValueParser<Value = Self> {
        let roles = [
            (Self::Read, "Read only"),
            (Self::Service, "Read, write keys and take locks"),
            (Self::Operate, "Read and change things: send, join, forget, leave and so on"),
        ];
        let names = PossibleValuesParser::new(roles.map(|(role, help)| PossibleValue::new(role.as_str()).help(help)));
        names.try_map(|name| Self::deserialize(StrDeserializer::<Error>::new(&name)))
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Service => "service",
            Self::Operate => "operate",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_an_address_of_this_machine_or_a_path() {
        let parse = |text: &str| text.parse::<AdminAt>();
        assert_eq!(parse("127.0.0.1:80"), Ok(AdminAt::Loopback("127.0.0.1:80".parse().unwrap())));
        assert_eq!(parse("localhost:80"), parse("127.0.0.1:80"));
        assert_eq!(parse("./admin"), Ok(AdminAt::Socket("./admin".into())));
        assert_eq!(parse("http://127.0.0.1:80/"), parse("127.0.0.1:80"));
        assert_eq!(parse("unix:///run/admin"), parse("/run/admin"));
        assert!(parse("http://10.0.0.1:80/").unwrap_err().contains("is not a loopback address"));
        assert!(parse("https://127.0.0.1:80").unwrap_err().contains("has a scheme"));
        for wrong in ["10.0.0.1:80", "admin", "host:80", "localhost", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
