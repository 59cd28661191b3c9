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

use crate::report::health::SERVER_SILENT;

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
        // Other C libraries read neither variable.
        let variable = |name| std::env::var(name).ok().filter(|_| cfg!(all(unix, target_env = "gnu")));
        Ok(Self::new(config, options)?.overridden(variable("LOCALDOMAIN"), variable("RES_OPTIONS")))
    }

    /// Applies the variables that take precedence over resolv.conf.
    fn overridden(mut self, domains: Option<String>, options: Option<String>) -> Self {
        if let Some(domains) = domains {
            self.search = domains.split_whitespace().filter_map(|domain| Name::from_str_relaxed(domain).ok()).collect();
        }
        let options = options.unwrap_or_default();
        let ndots = options.split_whitespace().rev().find_map(|option| option.strip_prefix("ndots:")?.parse().ok());
        Self { ndots: ndots.unwrap_or(self.ndots), ..self }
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
        // hickory's `search` is the last of the lines `search` and `domain`, and its `domain` may be the host's.
        let search = if config.search.is_empty() { Vec::from_iter(config.domain) } else { config.search };
        Ok(Self { servers, search, ndots: options.ndots })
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
            Err(error) => return Err(Miss::Failed(format!("{SERVER_SILENT}: {error}"))),
        });
    }
    Err(reason)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use hickory_resolver::system_conf::parse_resolv_conf;

    use super::*;

    /// What `db` stands for on a host in the domain `prod.test`, with these lines in its resolv.conf.
    fn asked_with(lines: &str) -> String {
        let (mut config, options) = parse_resolv_conf(format!("nameserver 127.0.0.1\n{lines}")).unwrap();
        if !lines.contains("domain") {
            config.domain = Some("prod.test".parse().unwrap());
        }
        let names = NameServers::new(config, options).unwrap().whole_names("db".parse().unwrap());
        Vec::from_iter(names.iter().map(Name::to_string)).join(" ")
    }

    #[tokio::test]
    async fn a_short_name_is_completed_as_by_the_resolver_of_the_system() {
        for (lines, asked) in [
            ("search staging.test", "db.staging.test. db."),
            ("search staging.test prod.test", "db.staging.test. db.prod.test. db."),
            ("domain prod.test\nsearch staging.test", "db.staging.test. db."),
            ("search staging.test\ndomain other.test", "db.other.test. db."),
            ("search staging.test\noptions ndots:0", "db. db.staging.test."),
            ("", "db.prod.test. db."),
        ] {
            assert_eq!(asked_with(lines), asked, "{lines}");
        }
    }

    #[tokio::test]
    async fn the_variables_of_the_resolver_override_its_file() {
        let (config, options) = parse_resolv_conf("nameserver 127.0.0.1\nsearch prod.test").unwrap();
        let (domains, more_options) = (Some("a.test b.test".into()), Some("rotate ndots:0".into()));
        let servers = NameServers::new(config, options).unwrap().overridden(domains, more_options);
        let names = Vec::from_iter(servers.whole_names("db".parse().unwrap()).iter().map(Name::to_string));
        assert_eq!(names, ["db.", "db.a.test.", "db.b.test."]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_name_server_is_reported_as_that() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let servers = NameServers::at(silent.local_addr().unwrap()).unwrap();
        let miss = servers.lookup("db.test.", RecordType::SRV).await.unwrap_err();
        assert!(matches!(&miss, Miss::Failed(why) if why.starts_with("the name server does not answer")), "{miss:?}");
    }
}
