//! Interprets the settings of a connection string: which servers to dial, as whom, and how.
//!
//! A string that 0.5.0 took keeps its meaning, with a warning where libpq's differs. `uselibpqcompat=true` selects
//! libpq's meaning. Each of libpq's settings is used, listed as harmless, or refused.
//!
//! To add a setting, `take` it from the [`Fields`] in [`Target::parse`]. That removes it, and `finish` refuses any that
//! is left.

use std::path::Path;
use std::time::Duration;

use cluster_manager::pool::identity::internal::display_chain;
use tokio_postgres::Config;

use super::fields::{Fields, LIKE_LIBPQ, Variables};
use super::password::Password;
use super::schema::Schema;
use super::server::Server;
use super::tls::{Locality, Tls};

/// The variable of the environment for each setting. The first seven decide which tables are reached.
const VARIABLES: [(&str, &str); 25] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("options", "PGOPTIONS"),
    ("service", "PGSERVICE"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("requiressl", "PGREQUIRESSL"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslkey", "PGSSLKEY"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslsni", "PGSSLSNI"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
];

/// The settings that the driver reads itself.
const OF_THE_DRIVER: [&str; 13] = [
    "user",
    "dbname",
    "options",
    "application_name",
    "channel_binding",
    "connect_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "load_balance_hosts",
    "sslnegotiation",
    "tcp_user_timeout",
];

/// These settings change nothing that matters here. The last four are those of Prisma and Supabase.
const IGNORED: [&str; 15] = [
    "client_encoding",
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "max_protocol_version",
    "min_protocol_version",
    "sslcompression",
    "sslkeylogfile",
    "sslpassword",
    "target_session_attrs",
    "connection_limit",
    "pgbouncer",
    "pool_timeout",
    "supa",
];

/// Each of these settings asks for something that cannot be done, unless it has one of these values. To ignore it could
/// weaken a check.
const UNSUPPORTED: [(&str, &[&str], &str); 8] = [
    ("gssencmode", &["disable", "prefer"], "use TLS instead"),
    ("replication", &["0", "false", "no", "off"], "remove it"),
    ("require_auth", &[], "remove it, and use channel_binding=require to insist on SCRAM"),
    ("requirepeer", &[], "remove it"),
    ("service", &[], "copy the service's settings into the string"),
    ("sslcertmode", &["allow"], "remove it"),
    ("sslcrl", &[], "remove it"),
    ("sslcrldir", &[], "remove it"),
];

pub(super) struct Target {
    /// The servers to dial, of which there is at least one.
    pub(super) servers: Vec<Server>,
    /// Whether the URL names hosts twice. libpq takes the last then, and otherwise the first that it can use.
    pub(super) prefers_last: bool,
    /// The settings that all servers share, without the password.
    pub(super) common: Config,
    pub(super) tls: Tls,
    pub(super) password: Password,
    pub(super) schema: Option<Schema>,
    pub(super) warnings: Vec<String>,
    /// Whether one of the warnings means that `psql` may reach other tables.
    #[cfg_attr(not(feature = "tool"), expect(dead_code, reason = "a node only warns"))]
    pub(super) is_ambiguous: bool,
}

impl Target {
    pub(super) fn parse(text: &str, variables: Variables<'_>) -> Result<Self, String> {
        let variables = &|name: &str| variables(name).filter(|value| !value.is_empty());
        let mut fields = Fields::parse(text)?;
        let is_like_libpq = match fields.take("uselibpqcompat").as_deref() {
            Some("true") => true,
            None | Some("false") => false,
            Some(_) => return Err("its uselibpqcompat must be true or false".into()),
        };
        let mut warnings = Vec::new();
        if fields.has_late_at {
            warnings.push(
                "an @ after a / is taken as the end of the password: write the / as %2F, or that @ as %40".into(),
            );
        }
        let mut prefers_last = false;
        if is_like_libpq {
            fill_from(variables, &mut fields);
        } else {
            warnings.extend(unread(variables, &fields)?);
            let joined = join_repeated_hosts(&mut fields);
            prefers_last = joined.is_some();
            warnings.extend(joined);
        }
        let is_ambiguous = fields.has_late_at || prefers_last || leads_elsewhere(variables, &fields);
        refuse_unsupported(&mut fields)?;
        let servers = servers(&mut fields)?;
        let locality = match &servers {
            all if all.iter().all(Server::is_socket) => Locality::Socket,
            all if all.iter().all(Server::is_local) => Locality::Local,
            _ => Locality::Remote,
        };
        let tls = Tls::take(&mut fields, is_like_libpq, locality, variables)?;
        let password = Password::take(&mut fields, variables);
        let schema = fields.take("schema").map(Schema::new).transpose()?;
        let common = common(&mut fields)?;
        fields.finish()?;
        Ok(Self { servers, prefers_last, common, tls, password, schema, warnings, is_ambiguous })
    }

    /// The hosts, for errors.
    pub(super) fn hosts(&self) -> String {
        let name = |it: &Server| if it.is_socket() { it.host.clone() } else { format!("{}:{}", it.host, it.port) };
        Vec::from_iter(self.servers.iter().map(name)).join(", ")
    }
}

fn fill_from(variables: Variables<'_>, fields: &mut Fields) {
    for (key, variable) in VARIABLES {
        if let Some(value) = variables(variable).filter(|_| !fields.has(key)) {
            fields.set(key, &value);
        }
    }
}

/// Whether a variable that is not read would decide which tables libpq reaches.
fn leads_elsewhere(variables: Variables<'_>, fields: &Fields) -> bool {
    VARIABLES[..7].iter().any(|(key, variable)| !fields.has(key) && variables(variable).is_some())
}

/// Warns of the variables that libpq would read.
fn unread(variables: Variables<'_>, fields: &Fields) -> Result<Option<String>, String> {
    let is_unread = |(key, variable): &(&str, &str)| !fields.has(key) && variables(variable).is_some();
    let names = Vec::from_iter(VARIABLES.into_iter().filter(is_unread).map(|(_, variable)| variable)).join(", ");
    let warning = (!names.is_empty()).then(|| format!("variables are not read without {LIKE_LIBPQ}: {names}"));
    // 0.5.0 refused such a string, so nothing speaks for another server than libpq's.
    let is_new_form = !fields.is_url || !(fields.has("host") || fields.has("hostaddr"));
    match warning {
        Some(warning) if is_new_form && leads_elsewhere(variables, fields) => Err(warning),
        warning => Ok(warning),
    }
}

/// For libpq, a later `host` or `port` replaces an earlier one. 0.5.0 added it, if the numbers then fitted.
fn join_repeated_hosts(fields: &mut Fields) -> Option<String> {
    let keys = ["host", "port", "hostaddr"];
    let mut values = keys.map(|key| fields.each(key));
    values[0].retain(|host| !host.is_empty());
    let [hosts, ports, addresses] =
        values.each_ref().map(|each| each.iter().flat_map(|value| value.split(',')).count());
    let is_repeated = values.iter().any(|each| each.len() > 1);
    let fits = [0, 1, hosts].contains(&ports) && [0, hosts].contains(&addresses);
    if !(fields.is_url && is_repeated && fits) {
        return None;
    }
    for (key, each) in keys.into_iter().zip(values) {
        fields.set(key, &each.join(","));
    }
    Some(format!("all the hosts that it names are dialled, not only the last: name one, or add {LIKE_LIBPQ}"))
}

fn refuse_unsupported(fields: &mut Fields) -> Result<(), String> {
    for (key, harmless, advice) in UNSUPPORTED {
        if fields.take(key).is_some_and(|value| !harmless.contains(&&*value)) {
            return Err(format!("its `{key}` is not supported: {advice}"));
        }
    }
    for key in IGNORED {
        fields.take(key);
    }
    Ok(())
}

/// Splits a value at its commas, unless all of it names a directory.
fn list(value: Option<String>) -> Vec<String> {
    match value {
        Some(directory) if directory.starts_with('/') && Path::new(&directory).is_dir() => vec![directory],
        Some(value) => value.split(',').map(str::to_owned).collect(),
        None => Vec::new(),
    }
}

/// Where Debian and Red Hat have the socket, or else where PostgreSQL's own builds have it.
fn default_host() -> &'static str {
    ["/var/run/postgresql", "/tmp"].into_iter().find(|dir| cfg!(unix) && Path::new(dir).is_dir()).unwrap_or("localhost")
}

fn servers(fields: &mut Fields) -> Result<Vec<Server>, String> {
    let [hosts, ports, addresses] = ["host", "port", "hostaddr"].map(|key| list(fields.take(key)));
    let count = hosts.len().max(addresses.len()).max(1);
    if ![0, count].contains(&hosts.len())
        || ![0, 1, count].contains(&ports.len())
        || ![0, count].contains(&addresses.len())
    {
        return Err("write each host as HOST:PORT, and give a hostaddr for each or for none".into());
    }
    let given = |values: &[String], index: usize| values.get(index).filter(|value| !value.is_empty()).cloned();
    let server = |index| {
        let port = given(&ports, if ports.len() == 1 { 0 } else { index }).map_or(Ok(5432), |port| port.trim().parse());
        let port =
            port.map_err(|_text| "a port is no number up to 65535; if it is part of a password, add the @HOST")?;
        let address = given(&addresses, index);
        let host = given(&hosts, index).or_else(|| address.clone()).unwrap_or_else(|| default_host().into());
        let address =
            address.map(|address| address.parse()).transpose().map_err(|_text| "a hostaddr is no IP address")?;
        Ok::<_, String>(Server { host, port, address })
    };
    (0..count).map(server).collect()
}

fn common(fields: &mut Fields) -> Result<Config, String> {
    if let Some(count) = fields.take("keepalives_count") {
        fields.set("keepalives_retries", &count);
    }
    // A NAT would forget the connections that only a burst needs.
    for (key, value) in [("application_name", "cluster-durable"), ("keepalives_idle", "30")] {
        if !fields.has(key) {
            fields.set(key, value);
        }
    }
    let quoted = |key| Some(format!("{key}='{}' ", fields.take(key)?.replace('\\', "\\\\").replace('\'', "\\'")));
    let mut config: Config = String::from_iter(OF_THE_DRIVER.into_iter().filter_map(quoted))
        .parse()
        .map_err(|error| display_chain(&error))?;
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(Duration::from_secs(2));
    }
    if config.get_user().is_none() {
        config.user(whoami::username().map_err(|error| format!("it names no user, and the system does not: {error}"))?);
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use tokio_postgres::config::SslMode;

    use super::*;

    fn parse(text: &str) -> Result<Target, String> {
        Target::parse(text, &|_| None)
    }

    #[test]
    fn only_this_machine_is_reached_without_tls_unless_the_url_says_so() {
        for (rest, mode) in [
            ("localhost/d", SslMode::Disable),
            ("[::1]:5433/d", SslMode::Disable),
            ("%2Frun%2Fpostgresql/d", SslMode::Disable),
            ("db.example/d?sslmode=disable", SslMode::Disable),
            ("db.example/d", SslMode::Require),
            ("localhost,db.example/d", SslMode::Require),
            ("%2Frun%2Fpostgresql,db.example/d", SslMode::Require),
            ("localhost/d?hostaddr=192.0.2.1", SslMode::Require),
            ("localhost/d?sslrootcert=ca.pem", SslMode::Require),
            ("localhost/d?sslmode=verify-full&connect_timeout=3", SslMode::Require),
        ] {
            let target = parse(&format!("postgres://u:p@{rest}")).unwrap();
            assert_eq!(target.tls.attempts(&target.servers[0]), [mode], "{rest}");
        }
    }

    #[test]
    fn a_url_of_0_5_0_keeps_its_hosts_and_warns_where_libpq_has_others() {
        for (rest, hosts, libpqs) in [
            ("u:p@a,b:6432/d?", "a:5432, b:6432", None),
            ("u@:7/d?host=/x", "/x", None),
            ("a/d?port=7", "a:7", None),
            ("/d?host=a&host=b&port=7", "a:7, b:7", Some("b:7")),
            ("localhost/d?host=/cloudsql/p:r:i", "localhost:5432, /cloudsql/p:r:i", Some("/cloudsql/p:r:i")),
            ("a:1/d?host=b&port=2", "a:1, b:2", Some("b:2")),
            ("/d?host=/opt/postgresql%4014", "/opt/postgresql@14", None),
        ] {
            let target = parse(&format!("postgres://{rest}")).unwrap();
            assert_eq!((&*target.hosts(), target.warnings.len()), (hosts, libpqs.iter().count()), "{rest}");
            let target = parse(&format!("postgres://{rest}&{LIKE_LIBPQ}")).unwrap();
            assert_eq!((&*target.hosts(), target.warnings.len()), (libpqs.unwrap_or(hosts), 0), "{rest}");
        }
    }

    #[test]
    fn a_slash_in_a_password_is_still_taken_with_a_warning() {
        let target = parse("postgres://u:1/2@a/d").unwrap();
        assert_eq!((&*target.hosts(), target.warnings.len()), ("a:5432", 1));
    }

    #[test]
    fn variables_count_only_with_the_option() {
        let variables = |name: &str| (name == "PGPORT").then(|| "7".to_owned());
        let target = Target::parse("postgres://a/d", &variables).unwrap();
        assert_eq!(target.hosts(), "a:5432");
        assert!(target.warnings[0].contains("PGPORT") && target.warnings[0].contains(LIKE_LIBPQ));
        assert_eq!(Target::parse("postgres://a/d?uselibpqcompat=true", &variables).unwrap().hosts(), "a:7");
        assert!(Target::parse("postgres://a:8/d", &variables).unwrap().warnings.is_empty());
    }

    #[test]
    fn no_error_shows_a_part_of_the_password() {
        for text in [
            "postgres://u:a@secret@db/d",
            "postgres://u:a@b/secret@db/d",
            "postgres://u:1/b?secret=1@db/d",
            "postgres://u:a@b?secret@db/d",
            "postgres://u:secret/d",
            "postgres://u@db/d&password=secret",
            "postgres://db/app;Password=secret",
            "postgres://db/app?user=u;PWD=secret",
            "postgres://db;password=secret",
            "postgres:u:secret@db/d?x=1",
            "postgres://u:secret@db/d?sslmode=prefer",
            "postgres://db/d?password=a&secret=1",
            "postgres://db/d?password=a&secret",
            "postgres://db/d?sslmode=require;password=secret",
            "postgres://db/d?connect_timeout=1;password=secret",
            "postgres://db/d?sslrootcert=a,password=secret",
            "postgres://db:5432?user=app&password=p@secret",
            "postgres://app:4711/secret@db/app?uselibpqcompat=true",
            "postgres://db/d?options=-cjit%3Doff;Password=secret",
            "host=db options= password=secret",
            "postgres://u:secret@db/d?sslnegotiation=direct&uselibpqcompat=true",
            "host=db password=a secret",
            "host=db password=a secret=1",
            "host=db password='secret",
            "host=db;password=secret",
            "host=u:secret@db",
            "dbname=postgres://u:secret@db/d",
        ] {
            let error = parse(text).err().unwrap_or_else(|| panic!("{text} was accepted"));
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
