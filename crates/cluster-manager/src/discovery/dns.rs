//! Discovery through DNS: the addresses of one name, with a fixed port, or the services listed in an SRV record.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::internal::sync::Mutex;
use futures_util::future::join_all;
use hickory_resolver::proto::rr::{RData, RecordType};

use super::name_servers::{Miss, NameServers};
use super::{Discovery, DiscoveryError};
use crate::joining::join::JoinSeed;

/// The number of targets of one SRV record that are resolved: a name server may return any number.
const TARGETS_MAX: usize = 256;

/// The timeout for resolving one target of an SRV record.
const TARGET_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Debug, Clone)]
enum Asked {
    /// A and AAAA, with this port.
    Addresses { name: String, port: u16 },
    /// SRV, then A and AAAA of its targets.
    Services { name: String },
}

/// Queries name servers: those of the system, unless another one is set. Answers are cached for their TTL, for at most
/// a minute.
///
/// It asks all of the system's name servers, and uses the first one, in their configured order, that has records.
///
/// A node may notice a change two minutes after the resolver begins to return it. An explicit join acts at once.
///
/// ```no_run
/// use cluster_manager::discovery::DnsDiscovery;
/// use cluster_manager::{Cluster, Credentials, Profile, StartError};
///
/// # async fn start(credentials: Credentials, own: std::net::SocketAddr) -> Result<Cluster, StartError> {
/// // Each address of the name is a member.
/// let members = DnsDiscovery::addresses("db.production.svc.cluster.local", 7946);
/// Cluster::builder(credentials, Profile::Lan).bind(own).discover(members).start().await
/// # }
/// ```
pub struct DnsDiscovery {
    asked: Asked,
    name_server: Option<SocketAddr>,
    /// Created on first use, in the runtime that uses it, and again after every query that failed or found no address:
    /// the system may have other name servers by then.
    resolver: Mutex<Option<Arc<NameServers>>>,
    /// The number of targets skipped and not yet reported.
    left_out: AtomicUsize,
}

impl std::fmt::Debug for DnsDiscovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DnsDiscovery").field(&self.asked).finish()
    }
}

impl DnsDiscovery {
    /// Finds every address of `name` (A and AAAA records), with `port`: for example, a headless service of Kubernetes.
    pub fn addresses(name: impl Into<String>, port: u16) -> Self {
        Self::new(Asked::Addresses { name: name.into(), port })
    }

    /// Finds every service that the SRV record of `name` lists (`_cluster._udp.example.org`), with its port.
    pub fn services(name: impl Into<String>) -> Self {
        Self::new(Asked::Services { name: name.into() })
    }

    fn new(asked: Asked) -> Self {
        Self { asked, name_server: None, resolver: Mutex::default(), left_out: AtomicUsize::new(0) }
    }

    /// Queries this name server instead of the system's.
    #[must_use]
    pub const fn with_name_server(mut self, addr: SocketAddr) -> Self {
        self.name_server = Some(addr);
        self
    }

    /// Truncates the list to the limit, and counts the rest.
    fn some_of(&self, mut services: Vec<(String, u16)>) -> Vec<(String, u16)> {
        self.left_out.fetch_add(services.len().saturating_sub(TARGETS_MAX), Ordering::Relaxed);
        services.truncate(TARGETS_MAX);
        services
    }

    fn failed(&self, reason: impl ToString) -> DiscoveryError {
        DiscoveryError::Unavailable { what: self.describe(), reason: reason.to_string() }
    }

    fn resolver(&self) -> Result<Arc<NameServers>, DiscoveryError> {
        let mut resolver = self.resolver.lock();
        if let Some(resolver) = &*resolver {
            return Ok(Arc::clone(resolver));
        }
        let made = self.name_server.map_or_else(NameServers::of_system, NameServers::at);
        let made = made.map_err(|e| self.failed(format!("cannot determine the system's name servers: {e}")))?;
        Ok(Arc::clone(resolver.insert(Arc::new(made))))
    }

    /// Queries both record types, since a name may have only one of them. An empty result is only returned if both
    /// queries say that the name has no records: a failed query proves nothing, and a name that does not exist is most
    /// likely a typo.
    async fn addresses_of(&self, name: &str, port: u16) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let resolver = self.resolver()?;
        let (v4, v6) = tokio::join!(resolver.lookup(name, RecordType::A), resolver.lookup(name, RecordType::AAAA));
        let (mut found, mut failure) = (Vec::new(), None);
        for answer in [v4, v6] {
            match answer {
                Ok(records) => found.extend(records.iter().filter_map(|record| match record {
                    RData::A(ip) => Some(IpAddr::V4(ip.0)),
                    RData::AAAA(ip) => Some(IpAddr::V6(ip.0)),
                    _ => None,
                })),
                Err(Miss::NoSuchName) => failure = Some(self.failed(format!("there is no name {name}"))),
                Err(Miss::NoRecords) => {}
                Err(Miss::Failed(error)) => failure = Some(self.failed(error)),
            }
        }
        match failure {
            Some(failure) if found.is_empty() => Err(failure),
            _ => Ok(found.into_iter().map(|ip| JoinSeed::Addr(SocketAddr::new(ip, port))).collect()),
        }
    }
}

#[async_trait]
impl Discovery for DnsDiscovery {
    fn describe(&self) -> String {
        match &self.asked {
            Asked::Addresses { name, port } => format!("dns {name}:{port}"),
            Asked::Services { name } => format!("dns srv {name}"),
        }
    }

    async fn find(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let found = self.look().await;
        if !found.as_ref().is_ok_and(|found| !found.is_empty()) {
            *self.resolver.lock() = None;
        }
        found
    }

    fn take_left_out(&self) -> usize {
        self.left_out.swap(0, Ordering::Relaxed)
    }
}

impl DnsDiscovery {
    async fn look(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let name = match &self.asked {
            Asked::Addresses { name, port } => return self.addresses_of(name, *port).await,
            Asked::Services { name } => name,
        };
        let records = match self.resolver()?.lookup(name, RecordType::SRV).await {
            Err(Miss::NoSuchName) => return Err(self.failed("there is no such name")),
            // An empty answer is valid: the service has no members yet.
            Err(Miss::NoRecords) => return Ok(Vec::new()),
            Err(Miss::Failed(error)) => return Err(self.failed(error)),
            Ok(records) => records,
        };
        let services = records.iter().filter_map(|record| match record {
            // The target "." says that there is no such service (RFC 2782).
            RData::SRV(service) if !service.target.is_root() => Some((service.target.to_string(), service.port)),
            _ => None,
        });
        let targets = self.some_of(services.collect()).into_iter().map(|(target, port)| async move {
            let lookup = tokio::time::timeout(TARGET_TIMEOUT, self.addresses_of(&target, port)).await;
            lookup.unwrap_or_else(|_elapsed| Err(self.failed(format!("{target}: no answer within {TARGET_TIMEOUT:?}"))))
        });
        let (mut found, mut last) = (Vec::new(), None);
        // All at the same time, so that targets that do not answer do not delay the others.
        for addresses in join_all(targets).await {
            match addresses {
                Ok(addresses) => found.extend(addresses),
                Err(error) => last = Some(error),
            }
        }
        match last {
            Some(error) if found.is_empty() => Err(error),
            _ => Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_service_targets_are_counted_until_the_count_is_taken() {
        let discovery = DnsDiscovery::services("_cluster._udp.test.");
        let services = |n: usize| vec![("a.test.".to_owned(), 1); n];
        assert_eq!(discovery.some_of(services(TARGETS_MAX)).len(), TARGETS_MAX);
        assert_eq!(discovery.take_left_out(), 0);
        assert_eq!(discovery.some_of(services(TARGETS_MAX + 3)).len(), TARGETS_MAX);
        assert_eq!((discovery.take_left_out(), discovery.take_left_out()), (3, 0));
    }
}
