//! Reads a URL of PostgreSQL. No error repeats a part of it that could belong to the password.

use std::net::IpAddr;
use std::time::Duration;

use deadpool_postgres::tokio_postgres::Config;
use deadpool_postgres::tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use percent_encoding::percent_decode_str;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

pub(super) struct Url {
    /// One for each host, and at least one.
    pub(super) servers: Vec<Config>,
    /// A file with the authorities to trust instead of the system's.
    authorities: Option<String>,
}

impl Url {
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let (address, query) = url.split_once('?').unwrap_or((url, ""));
        if !address.contains("://")
            || address.contains("password=")
            || address.matches('@').count() > 1
            || query.contains('@')
        {
            return Err(
                "write it as postgres://USER:PASSWORD@HOST/DATABASE, with any other @ as %40 and ? as %3F".into()
            );
        }
        let mut mode = None;
        let mut authorities = None;
        let mut others = Vec::new();
        for option in query.split('&') {
            match option.split_once('=') {
                Some(("sslmode", "disable")) => mode = Some(SslMode::Disable),
                Some(("sslmode", "require" | "verify-ca" | "verify-full")) => mode = Some(SslMode::Require),
                Some(("sslmode", _)) => return Err("its sslmode must be verify-full or disable".into()),
                Some(("sslrootcert", path)) => {
                    authorities = Some(percent_decode_str(path).decode_utf8_lossy().into_owned())
                }
                _ => others.push(option),
            }
        }
        let parse = |address: &str, options: &[&str]| {
            format!("{address}?{}", options.join("&")).parse::<Config>().map_err(|error| {
                if query.contains("password=") {
                    "an option is unknown or invalid; write an & in the password as %26".into()
                } else {
                    cluster_manager::pool::in_words(&error)
                }
            })
        };
        let whole = parse(address, &others)?;
        others.retain(|option| !matches!(option.split_once('='), Some(("host" | "hostaddr" | "port", _))));
        let mut config = parse(&without_hosts(address), &others)?;
        let is_local = whole.get_hosts().iter().all(is_local) && whole.get_hostaddrs().iter().all(IpAddr::is_loopback);
        let usual = if is_local && authorities.is_none() { SslMode::Disable } else { SslMode::Require };
        config.ssl_mode(mode.unwrap_or(usual));
        // A standby's answers may be stale.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(Duration::from_secs(2));
        }
        // A NAT would forget the connections that only a burst needs.
        if !query.contains("keepalives_idle=") {
            config.keepalives_idle(Duration::from_secs(30));
        }
        if config.get_application_name().is_none() {
            config.application_name("cluster-durable");
        }
        Ok(Self { servers: by_host(&whole, &config)?, authorities: authorities.filter(|path| path != "system") })
    }

    /// The hosts, for errors.
    pub(super) fn hosts(&self) -> String {
        let name = |server: &Config| match &server.get_hosts()[0] {
            Host::Tcp(name) => format!("{name}:{}", server.get_ports()[0]),
            #[cfg(unix)]
            Host::Unix(dir) => dir.display().to_string(),
        };
        Vec::from_iter(self.servers.iter().map(name)).join(", ")
    }

    pub(super) fn tls(&self) -> Result<ClientConfig, String> {
        let mut roots = RootCertStore::empty();
        if let Some(path) = &self.authorities {
            let unreadable = |error| format!("cannot read the sslrootcert {path:?}: {error}");
            let text = std::fs::read(path).map_err(unreadable)?;
            let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(text).flatten());
            if roots.is_empty() {
                return Err(format!("the sslrootcert {path:?} holds no certificate in PEM"));
            }
        } else if self.servers[0].get_ssl_mode() != SslMode::Disable {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let builder = ClientConfig::builder_with_provider(cluster_manager::pool::identity::default_provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let mut tls = builder.with_root_certificates(roots).with_no_client_auth();
        // `sslnegotiation=direct` requires it.
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(tls)
    }
}

/// The driver's settings cannot forget a host.
fn without_hosts(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let (user, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
    format!("postgres://{user}/{}", rest.split_once('/').map_or("", |(_, database)| database))
}

/// Adds each host of `whole` to a copy of the common settings.
fn by_host(whole: &Config, common: &Config) -> Result<Vec<Config>, String> {
    let hosts = whole.get_hosts();
    let ports = whole.get_ports();
    let addresses = whole.get_hostaddrs();
    if hosts.is_empty() {
        return Err("it names no host; for a socket, add ?host=DIRECTORY".into());
    }
    if ![0, 1, hosts.len()].contains(&ports.len()) || ![0, hosts.len()].contains(&addresses.len()) {
        return Err("write each host as HOST:PORT, and give a hostaddr for each or for none".into());
    }
    let mut servers = vec![common.clone(); hosts.len()];
    for (index, server) in servers.iter_mut().enumerate() {
        match &hosts[index] {
            Host::Tcp(name) => server.host(name),
            #[cfg(unix)]
            Host::Unix(dir) => server.host_path(dir),
        };
        server.port(*ports.get(index).or(ports.first()).unwrap_or(&5432));
        if let Some(address) = addresses.get(index) {
            server.hostaddr(*address);
        }
    }
    Ok(servers)
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()),
        #[cfg(unix)]
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_reached_without_tls_unless_the_url_says_so() {
        for (rest, mode) in [
            ("localhost/d", SslMode::Disable),
            ("[::1]:5433/d", SslMode::Disable),
            ("%2Frun%2Fpostgresql/d", SslMode::Disable),
            ("db.example/d?sslmode=disable", SslMode::Disable),
            ("db.example/d", SslMode::Require),
            ("localhost,db.example/d", SslMode::Require),
            ("localhost/d?hostaddr=192.0.2.1", SslMode::Require),
            ("localhost/d?sslrootcert=ca.pem", SslMode::Require),
            ("localhost/d?sslmode=verify-full&connect_timeout=3", SslMode::Require),
        ] {
            assert_eq!(
                Url::parse(&format!("postgres://u:p@{rest}")).unwrap().servers[0].get_ssl_mode(),
                mode,
                "{rest}"
            );
        }
    }

    #[test]
    fn errors_name_every_host() {
        assert_eq!(Url::parse("postgres://u:p@a,b:6432/d").unwrap().hosts(), "a:5432, b:6432");
        assert_eq!(Url::parse("postgres:///d?host=a&host=b&port=7").unwrap().hosts(), "a:7, b:7");
        assert!(Url::parse("postgres://u@/d").is_err_and(|error| error.contains("names no host")));
    }

    #[test]
    fn no_error_shows_a_part_of_the_password() {
        for url in [
            "postgres://u:a@secret@db/d",
            "postgres://u:a?secret=1@db/d",
            "postgres://u:secret/d",
            "postgres://u@db/d&password=secret",
            "postgres:u:secret@db/d?x=1",
            "postgres://u:secret@db/d?sslmode=prefer",
            "postgres://db/d?password=a&secret=1",
        ] {
            let error = Url::parse(url).err().unwrap_or_else(|| panic!("{url} was accepted"));
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
