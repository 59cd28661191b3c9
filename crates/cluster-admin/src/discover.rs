//! The values of `--join` and `--discover`: where to look for other members.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::discovery::{Discovery, DiscoveryError, FileDiscovery};
use cluster_manager::internal::Lookups;
use cluster_manager::membership::SeedError;
use cluster_manager::pool::resolver::SystemResolver;
use cluster_manager::{ClusterBuilder, JoinSeed};
use serde::Deserialize;

/// A seed, with or without its port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedArg(pub(crate) JoinSeed);

impl FromStr for SeedArg {
    type Err = SeedError;

    fn from_str(text: &str) -> Result<Self, SeedError> {
        JoinSeed::with_default_port(text).map(Self)
    }
}

/// A discovery source, as the user writes it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Discover {
    /// `dns:NAME:PORT`
    Addresses(String, u16),
    /// `srv:NAME`
    #[cfg(feature = "srv")]
    Services(String),
    /// `file:PATH`
    File(PathBuf),
}

/// A text that is not a discovery source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownDiscovery(String);

impl fmt::Display for UnknownDiscovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !cfg!(feature = "srv") && self.0.starts_with("srv:") {
            return write!(f, "this agent cannot look up {:?}: build it with `--features srv`", self.0);
        }
        write!(
            f,
            "{:?} is not a discovery source: use dns:NAME:PORT (addresses of a name), srv:NAME (services of a name) or file:PATH (a list that \
             something else writes)",
            self.0
        )
    }
}

impl std::error::Error for UnknownDiscovery {}

impl FromStr for Discover {
    type Err = UnknownDiscovery;

    fn from_str(text: &str) -> Result<Self, UnknownDiscovery> {
        let wrong = || UnknownDiscovery(text.to_owned());
        let (kind, rest) = text.split_once(':').ok_or_else(wrong)?;
        match kind {
            "dns" => {
                let (name, port) = match rest.rsplit_once(':') {
                    Some((name, port)) => (name, port.parse().ok().filter(|port| *port > 0).ok_or_else(wrong)?),
                    None => (rest, JoinSeed::with_default_port(rest).map(|_| JoinSeed::DEFAULT_PORT).or(Err(wrong()))?),
                };
                if name.is_empty() { Err(wrong()) } else { Ok(Self::Addresses(name.to_owned(), port)) }
            }
            #[cfg(feature = "srv")]
            "srv" if !rest.is_empty() => Ok(Self::Services(rest.to_owned())),
            "file" if !rest.is_empty() => Ok(Self::File(rest.into())),
            _ => Err(wrong()),
        }
    }
}

impl Discover {
    /// A place whose route tells this machine's address.
    pub(crate) fn towards(&self) -> Option<JoinSeed> {
        let Self::Addresses(name, port) = self else { return None };
        Some(JoinSeed::Name(format!("{name}:{port}")))
    }
}

impl TryFrom<String> for Discover {
    type Error = UnknownDiscovery;

    fn try_from(text: String) -> Result<Self, UnknownDiscovery> {
        text.parse()
    }
}

impl Discover {
    /// Adds this source to the node.
    pub(crate) fn add_to(&self, builder: ClusterBuilder) -> ClusterBuilder {
        match self {
            Self::Addresses(name, port) => builder.discover(SystemDns::new(name, *port)),
            #[cfg(feature = "srv")]
            Self::Services(name) => builder.discover(cluster_manager::discovery::DnsDiscovery::services(name)),
            Self::File(path) => builder.discover(FileDiscovery::new(path)),
        }
    }
}

/// How glibc and musl say that a name exists but has no address, which is a valid answer. The standard library passes on
/// only the text of `EAI_NODATA`.
const NO_ADDRESS: [&str; 2] = ["No address associated with hostname", "Name has no usable address"];

/// The addresses of a name, from the resolver of the operating system, as for `--join`.
#[derive(Debug)]
struct SystemDns {
    /// With its port.
    name: String,
    lookups: Lookups,
}

impl SystemDns {
    /// Less than the 10 s after which a discovery is cancelled, so that the lookup is kept for the next query.
    const TIMEOUT: Duration = Duration::from_secs(9);

    fn new(name: &str, port: u16) -> Self {
        Self { name: format!("{name}:{port}"), lookups: Lookups::new(Arc::new(SystemResolver)) }
    }
}

#[async_trait]
impl Discovery for SystemDns {
    fn describe(&self) -> String {
        format!("dns {}", self.name)
    }

    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        match self.lookups.resolve(&self.name, Self::TIMEOUT).await {
            Ok(found) => Ok(found.into_iter().map(JoinSeed::from).collect()),
            Err(error) if NO_ADDRESS.iter().any(|text| error.ends_with(text)) => Ok(Vec::new()),
            Err(error) => Err(DiscoveryError::Unavailable { what: self.describe(), reason: error }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_understood_and_the_rest_is_refused_with_what_there_is() {
        assert_eq!("dns:db.internal:7946".parse(), Ok(Discover::Addresses("db.internal".into(), 7946)));
        assert_eq!("dns:db".parse(), Ok(Discover::Addresses("db".into(), 7946)));
        assert_eq!("file:/etc/seeds".parse(), Ok(Discover::File("/etc/seeds".into())));
        for wrong in
            ["", "dns", "dns:", "dns:7946", "dns::7", "dns:db:0", "dns:db:70000", "file:", "consul:x", "db:7946"]
        {
            let error = wrong.parse::<Discover>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("{wrong:?} is not a discovery source: use dns:NAME:PORT")), "{error}");
        }
    }

    #[test]
    fn services_need_their_feature() {
        let parsed = "srv:_cluster._udp.db".parse::<Discover>();
        #[cfg(feature = "srv")]
        assert_eq!(parsed, Ok(Discover::Services("_cluster._udp.db".into())));
        #[cfg(not(feature = "srv"))]
        assert!(parsed.unwrap_err().to_string().ends_with("build it with `--features srv`"));
        assert!("srv:".parse::<Discover>().is_err());
    }

    #[tokio::test]
    async fn the_addresses_of_a_name_get_the_port() {
        let dns = SystemDns::new("localhost", 9);
        assert_eq!(dns.describe(), "dns localhost:9");
        let found = dns.find().await.unwrap();
        assert!(found.iter().any(|seed| seed.to_string() == "127.0.0.1:9"), "{found:?}");
    }
}
