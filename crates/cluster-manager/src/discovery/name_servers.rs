//! Asks several name servers, and prefers them in their order.
//!
//! hickory alone believes the fastest server, which with split DNS is often the one that does not know the zone, and
//! reports only the outcome for the last search domain. So each server has a resolver of its own, for whole names.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData, RecordType};

/// How long a silent server delays the answer of the next one.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct NameServers {
    servers: Vec<TokioResolver>,
    search: Vec<Name>,
    ndots: usize,
}

/// Why there are no records. Among the search domains, the greatest reason counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Miss {
    NoSuchName,
    /// The name exists.
    NoRecords,
    Failed(String),
}

impl NameServers {
    pub(super) fn of_system() -> Result<Self, String> {
        let (config, options) = hickory_resolver::system_conf::read_system_conf().map_err(|e| e.to_string())?;
        Self::new(config, options)
    }

    pub(super) fn at(addr: SocketAddr) -> Result<Self, String> {
        let mut server = NameServerConfig::udp_and_tcp(addr.ip());
        server.connections.iter_mut().for_each(|connection| connection.port = addr.port());
        Self::new(ResolverConfig::from_name_servers(vec![server]), ResolverOpts::default())
    }

    fn new(config: ResolverConfig, mut options: ResolverOpts) -> Result<Self, String> {
        options.timeout = QUERY_TIMEOUT;
        // A lost packet is sent again within the timeout, and a discovery repeats its queries.
        options.attempts = 0;
        // Periodic queries need fresh answers.
        options.positive_max_ttl = Some(Duration::from_secs(60));
        options.negative_max_ttl = Some(Duration::from_secs(5));
        let resolver = |server| {
            let config = ResolverConfig::from_name_servers(vec![server]);
            let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            builder.with_options(options.clone()).build().map_err(|e| e.to_string())
        };
        let servers = config.name_servers.into_iter().map(resolver).collect::<Result<_, _>>()?;
        let domain = config.domain.filter(|domain| !config.search.contains(domain));
        Ok(Self { servers, search: domain.into_iter().chain(config.search).collect(), ndots: options.ndots })
    }

    /// The records from the first server that has any. All are asked at once, so that silent ones cost one timeout.
    pub(super) async fn lookup(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, Miss> {
        let names = self.whole_names(Name::from_str_relaxed(name).map_err(|e| Miss::Failed(e.to_string()))?);
        let mut answers: FuturesOrdered<_> = self.servers.iter().map(|server| ask(server, &names, kind)).collect();
        let mut reason = None;
        while let Some(answer) = answers.next().await {
            match (answer, &reason) {
                (Ok(records), _) => return Ok(records),
                // "No such name" does not replace a failure: the server that failed may be the one that knows the zone.
                (Err(miss), None) | (Err(miss @ Miss::NoRecords), Some(Miss::Failed(_))) => reason = Some(miss),
                (Err(_), Some(_)) => {}
            }
        }
        Err(reason.unwrap_or_else(|| Miss::Failed("the system has no name server".into())))
    }

    /// What a name may stand for, in the order of resolv.conf(5).
    fn whole_names(&self, mut name: Name) -> Vec<Name> {
        let domains = self.search.iter().filter(|_| !name.is_fqdn());
        let mut names: Vec<Name> = domains.filter_map(|domain| name.clone().append_domain(domain).ok()).collect();
        let at = if usize::from(name.num_labels()) > self.ndots || name.is_localhost() { 0 } else { names.len() };
        name.set_fqdn(true);
        names.insert(at, name);
        names
    }
}

async fn ask(server: &TokioResolver, names: &[Name], kind: RecordType) -> Result<Vec<RData>, Miss> {
    let mut reason = Miss::NoSuchName;
    for name in names {
        reason = reason.max(match server.lookup(name.clone(), kind).await {
            Ok(found) => return Ok(found.answers().iter().map(|record| record.data.clone()).collect()),
            Err(error) if error.is_nx_domain() => Miss::NoSuchName,
            Err(error) if error.is_no_records_found() => Miss::NoRecords,
            Err(error @ NetError::Dns(_)) => Miss::Failed(format!("{name}: {error}")),
            // It would not answer for the other names either.
            Err(error) => return Err(Miss::Failed(error.to_string())),
        });
    }
    Err(reason)
}
