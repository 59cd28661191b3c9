//! Seeds: an address to join through, or a name that may resolve to other addresses later.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use cluster_pool::identity::internal::input::{excerpt, may_hold_key};
use serde::{Deserialize, Serialize};

/// A seed as the user writes it.
///
/// ```
/// use cluster_manager::membership::SeedError;
/// use cluster_manager::JoinSeed;
///
/// fn read(list: &str) -> Result<Vec<JoinSeed>, SeedError> {
///     list.split(',').map(str::parse).collect()
/// }
///
/// assert_eq!(read("10.0.0.1:7946,db.internal:7946")?.len(), 2);
/// let no_port = read("10.0.0.1").unwrap_err();
/// println!("{no_port}"); // says what a seed looks like
/// # Ok::<(), SeedError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[doc(alias = "bootstrap address")]
pub enum JoinSeed {
    /// An address.
    Addr(SocketAddr),
    /// A name with a port. It is resolved again in each round, so that a seed that has moved is found.
    Name(String),
}

impl JoinSeed {
    /// The port of nodes that are started from a token, and of seeds that are written without one.
    pub const DEFAULT_PORT: u16 = 7946;

    /// Like [`str::parse`], but an address or name without a port has the [default](Self::DEFAULT_PORT).
    ///
    /// # Errors
    /// The text is neither an address nor a name.
    pub fn with_default_port(text: &str) -> Result<Self, SeedError> {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        // Without brackets, the end of an IPv6 address may have been meant as a port.
        let is_clear = |ip: &IpAddr| ip.is_ipv6() == bare.is_some();
        match bare.unwrap_or(text).parse::<IpAddr>().ok().filter(is_clear) {
            Some(ip) => Ok(Self::Addr(SocketAddr::new(ip, Self::DEFAULT_PORT))),
            // A key or a token is no name: it would be sent to the name servers.
            None if may_hold_key(text) => text.parse(),
            None => text.parse().or_else(|error| format!("{text}:{}", Self::DEFAULT_PORT).parse().or(Err(error))),
        }
    }
}

/// A text that is neither an address nor a name with a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid seed: {remedy}", remedy = remedy(.0))]
pub struct SeedError(String);

fn remedy(text: &str) -> &'static str {
    let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    match text.rsplit_once(':') {
        _ if text.contains("://") => "leave the scheme out, and give only HOST:PORT",
        Some((host, _)) if is_ipv6(host) || is_ipv6(text) => {
            "write an IPv6 address in brackets, then its port: [fd00::1]:7000"
        }
        Some((host, _)) if host.contains(':') && host.contains([' ', '\t', ',', ';']) => {
            "these are several: in a flag or variable put commas between them, and in a file of seeds one on each line"
        }
        _ => "give an address with its port (10.0.0.1:7000) or a name with one (db.internal:7000)",
    }
}

impl FromStr for JoinSeed {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        if let Ok(addr) = text.parse() {
            return Ok(Self::Addr(addr));
        }
        let wrong = || SeedError(excerpt(text, may_hold_key(text)));
        let (name, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let is_label = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        // A name of only digits and dots is a mistyped address.
        let is_name = name.len() <= 253 && name.chars().all(is_label) && name.chars().any(|c| c.is_ascii_alphabetic());
        if is_name && port.parse::<u16>().is_ok_and(|port| port > 0) {
            return Ok(Self::Name(text.to_owned()));
        }
        Err(wrong())
    }
}

impl TryFrom<String> for JoinSeed {
    type Error = SeedError;

    fn try_from(text: String) -> Result<Self, SeedError> {
        text.parse()
    }
}

impl From<JoinSeed> for String {
    fn from(seed: JoinSeed) -> Self {
        seed.to_string()
    }
}

/// For `join(["db.internal:7000"])`. A text that is not a valid seed fails in the join, which says why.
impl From<&str> for JoinSeed {
    fn from(text: &str) -> Self {
        text.parse().unwrap_or_else(|_invalid| Self::Name(text.to_owned()))
    }
}

impl From<SocketAddr> for JoinSeed {
    fn from(addr: SocketAddr) -> Self {
        Self::Addr(addr)
    }
}

impl fmt::Display for JoinSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Addr(addr) => addr.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_cause() {
        for (wrong, cause) in [
            ("udp://db:7000", "leave the scheme out"),
            ("fd00::1:7000", "in brackets"),
            ("1:2:3:4:5:6:7:8:7000", "in brackets"),
            ("a:1 b:2", "these are several"),
            (&"x".repeat(100_000), "x…\" is not a valid seed"),
        ] {
            let error = wrong.parse::<JoinSeed>().unwrap_err().to_string();
            assert!(error.contains(cause) && error.len() < 300, "{error}");
        }
    }

    #[test]
    fn a_seed_without_a_port_has_the_default_one() {
        for (short, whole) in
            [("db", "db:7946"), ("10.0.0.1", "10.0.0.1:7946"), ("[::1]", "[::1]:7946"), ("db:1", "db:1")]
        {
            assert_eq!(JoinSeed::with_default_port(short), whole.parse());
        }
        for wrong in ["", "db:", "db:0", "fd00::1:7000", "10.0.0.256", "7000", &format!("clt1_{}", "a".repeat(72))] {
            assert_eq!(JoinSeed::with_default_port(wrong), Err(wrong.parse::<JoinSeed>().unwrap_err()));
        }
    }

    #[test]
    fn addresses_and_names_are_told_apart_and_the_rest_is_refused() {
        for addr in ["10.0.0.1:7000", "[::1]:7000"] {
            assert_eq!(addr.parse(), Ok(JoinSeed::Addr(addr.parse().unwrap())));
        }
        for name in ["localhost:1", "db-0.db.prod.svc.cluster.local:65535", "n_1:7"] {
            assert_eq!(name.parse(), Ok(JoinSeed::Name(name.to_owned())));
            assert_eq!(name.parse::<JoinSeed>().unwrap().to_string(), name);
        }
        for wrong in
            ["", "db", "db:", ":7000", "db:0", "db:65536", "10.0.0.256:7000", "a b:1", "::1:7000", "http://db:1"]
        {
            let error = wrong.parse::<JoinSeed>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{wrong:?} is not a valid seed")), "{error}");
        }
    }
}
