//! The agent's settings: flags override the environment, which overrides the file; the result is checked once.

mod check;
mod file;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cluster_manager::config::Readiness;
use cluster_manager::config::file::{LinkSettings, MembershipSettings, PeerSettings, PoolSettings, Tuning};
use cluster_manager::internal::address;
use cluster_manager::internal::file::settings_in_meta;
use cluster_manager::{ClusterConfig, JoinSeed, NodeId, Profile, Roster};
use serde::Deserialize;

use crate::cli::{Address, AddressFilter, AdminAt, Advertise, AgentArgs, EventFormat, Program, Role};
use crate::discover::{Discover, SeedArg};
use crate::failure::Failure;
use crate::keys::{KeyArgs, Keys, refuse_key};
use crate::list::{self, List};
use crate::origin::{config_file, given_as, origin};
pub use check::check;
use file::read;

/// All settings of an agent, checked.
#[derive(Debug)]
pub struct Settings {
    /// If absent, the name is that in the certificate, or with a token the host's.
    pub(crate) name: Option<NodeId>,
    /// The flag, variable or key that gave the name, if one did.
    pub(crate) name_origin: Option<String>,
    /// The same for the bound address.
    pub(crate) bind_origin: Option<String>,
    pub(crate) join: Vec<JoinSeed>,
    pub(crate) discover: Vec<Discover>,
    /// Only a replica has these: the remote hosts of its database, whose routes tell its address.
    pub(crate) database_hosts: Option<Vec<JoinSeed>>,
    /// Which of the machine's addresses to advertise.
    pub(crate) address_filter: Option<AddressFilter>,
    pub(crate) keys: Keys,
    pub(crate) admin: Vec<AdminAt>,
    pub(crate) admin_role: Role,
    /// Whether the default socket is bound if there is a token, and no other place for commands.
    pub(crate) has_default_socket: bool,
    pub(crate) service_socket: Option<PathBuf>,
    /// Clients that may change things.
    pub(crate) operators: Vec<NodeId>,
    /// The address that serves metrics and health to anyone.
    pub(crate) metrics: Option<SocketAddr>,
    /// The settings of the node itself.
    pub(crate) config: ClusterConfig,
    pub(crate) state: Option<PathBuf>,
    pub(crate) events: EventFormat,
    pub(crate) program: Program,
    /// What the file may not mean as it is written.
    pub(crate) warnings: Vec<String>,
}

/// The settings file as written. Every key is the name of a flag.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: Option<String>,
    bind: Option<Address>,
    advertise: Option<Advertise>,
    #[serde(rename = "advertise-also", alias = "advertise_also")]
    advertise_also: Option<Address>,
    expect: Option<usize>,
    readiness: Option<Readiness>,
    roster: Option<List<NodeId>>,
    #[serde(rename = "trust-kernel", alias = "trust_kernel")]
    trust_kernel: Option<bool>,
    drained: Option<bool>,
    #[serde(default)]
    join: List<SeedArg>,
    #[serde(default)]
    discover: List<Discover>,
    #[serde(rename = "token-file", alias = "token_file")]
    token_file: Option<PathBuf>,
    pki: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    #[serde(default)]
    crl: List<PathBuf>,
    revoked: Option<PathBuf>,
    cluster: Option<String>,
    #[serde(default)]
    identity: List<String>,
    #[serde(default, alias = "client-identity")]
    client_identity: List<String>,
    #[serde(default)]
    admin: List<String>,
    #[serde(rename = "admin-role", alias = "admin_role")]
    admin_role: Option<Role>,
    #[serde(rename = "service-socket", alias = "service_socket")]
    service_socket: Option<PathBuf>,
    #[serde(default)]
    operator: List<String>,
    metrics: Option<SocketAddr>,
    profile: Option<String>,
    zone: Option<String>,
    #[serde(default)]
    meta: std::collections::BTreeMap<String, String>,
    state: Option<PathBuf>,
    events: Option<String>,
    #[serde(default)]
    membership: MembershipSettings,
    #[serde(default)]
    links: LinkSettings,
    #[serde(default)]
    pool: PoolSettings,
    #[serde(default)]
    peers: PeerSettings,
}

/// Which settings the user has given, in any place.
#[derive(Debug)]
pub(crate) struct Given {
    pub(crate) credentials: bool,
    pub(crate) name: bool,
    pub(crate) bind: bool,
    /// An interface or a network does not count, since it goes with any port.
    pub(crate) advertise: bool,
}

impl Given {
    pub(crate) fn of(args: &AgentArgs) -> Result<Self, Failure> {
        let file = args.config.as_deref().map(read).transpose()?.unwrap_or_default();
        let has_filed_keys = [&file.token_file, &file.pki, &file.cert, &file.key].iter().any(|path| path.is_some());
        Ok(Self {
            credentials: has_filed_keys || args.keys.has_certificate() || args.keys.token()?.is_some(),
            name: args.name.is_some() || file.name.is_some(),
            bind: args.bind.is_some() || file.bind.is_some(),
            advertise: matches!(args.advertise.as_ref().or(file.advertise.as_ref()), Some(Advertise::Address(_))),
        })
    }
}

impl Settings {
    /// Merges the file into the command line and environment, which clap has merged already.
    pub fn load(args: AgentArgs) -> Result<Self, Failure> {
        let file = match &args.config {
            Some(path) => read(path)?,
            None => File::default(),
        };
        Self::merge(args, file)
    }

    fn merge(args: AgentArgs, file: File) -> Result<Self, Failure> {
        let File { token_file, pki, cert, key, ca, crl, revoked, cluster, identity, client_identity, .. } = file;
        let (crl, identity, client_identity) = (vec![crl], vec![identity], vec![client_identity]);
        let filed = KeyArgs {
            token: Default::default(),
            token_file,
            pki,
            cert,
            key,
            ca,
            crl,
            revoked,
            cluster,
            identity,
            client_identity,
        };
        let tuning = Tuning { membership: file.membership, links: file.links, pool: file.pool, peers: file.peers };
        let parsed = |what: &str, text: Option<String>| match text {
            Some(text) => {
                text.parse().map(Some).map_err(|e: cluster_manager::types::IdError| Failure::in_file(what, &e))
            }
            None => Ok(None),
        };
        let file_name: Option<NodeId> = parsed("name", file.name)?;
        let file_profile: Option<Profile> =
            file.profile.map(|text| text.parse().map_err(|e| Failure::in_file("profile", &e))).transpose()?;
        let file_events = file.events.map(|text| event_format(&text)).transpose()?;
        let places: Result<Vec<AdminAt>, String> = file.admin.0.iter().map(|place| place.parse()).collect();
        let places = places.map_err(|e| Failure::in_file("admin", &e))?;
        let operators: Result<Vec<NodeId>, _> = file.operator.0.iter().map(|name| name.parse()).collect();
        let operators = operators.map_err(|e| Failure::in_file("operator", &e))?;
        let warnings = settings_in_meta(&file.meta);
        let has_filed_metadata = !file.meta.is_empty() || file.zone.is_some();
        let mut metadata: Vec<(String, String)> = file.meta.into_iter().collect();
        metadata.extend(args.meta.into_iter().flat_map(|pairs| pairs.0));
        metadata.extend(args.zone.or(file.zone).map(|zone| ("zone".to_owned(), zone)));
        let state = args.state.or(file.state);
        state.iter().try_for_each(|path| refuse_key("state", path).and_then(|()| refuse_database(path)))?;
        // With a persistent secret, peers recognise a restart at once. It is stored next to the state file, because a
        // directory with another authority's keys may be read-only.
        let secret = state.as_ref().map(|state| state.with_extension("secret"));
        let keys = args.keys.over(filed);
        let origin_of = |key, is_in_file: bool| given_as(key).or_else(|| is_in_file.then(|| origin(key)));
        let (name_origin, bind_origin) =
            (origin_of("name", file_name.is_some()), origin_of("bind", file.bind.is_some()));
        let name = args.name.or(file_name);
        let has_token = keys.token()?.is_some();
        if name.is_none() && keys.cert.is_none() && (keys.pki.is_some() || !has_token) {
            // Without any keys, those are what is missing first.
            return Err(keys.keys(None).err().unwrap_or_else(|| Failure::missing("name")));
        }
        let mut config = ClusterConfig::new(args.profile.or(file_profile).unwrap_or_default());
        config.bind = args
            .bind
            .or(file.bind)
            .map(|addr| addr.or_port(JoinSeed::DEFAULT_PORT))
            .or_else(|| has_token.then(address::everywhere))
            .ok_or_else(|| Failure::missing("bind"))?;
        let mut address_filter = None;
        match args.advertise.or(file.advertise) {
            Some(Advertise::Address(addr)) => config.advertise = Some(addr.or_port(config.bind.port())),
            Some(Advertise::Own(filter)) => address_filter = Some(filter),
            None => {}
        }
        config.advertise_also =
            args.advertise_also.or(file.advertise_also).map(|addr| addr.or_port(config.bind.port()));
        config.expect = args.expect.or(file.expect);
        config.readiness = args.readiness.or(file.readiness).unwrap_or_default();
        let voters = if args.roster.is_empty() { file.roster.map(|list| list.0) } else { Some(list::all(args.roster)) };
        let roster = voters.map(|voters| Roster::new(voters.iter().map(NodeId::as_str)));
        config.roster = roster.transpose().map_err(|e| Failure::usage(format!("{}: {e}", origin("roster"))))?;
        config.trust_kernel = args.trust_kernel.or(file.trust_kernel).unwrap_or_default();
        config.drained = args.drained.or(file.drained).unwrap_or_default();
        config.set_metadata(metadata).map_err(|e| invalid_metadata(&e, has_filed_metadata))?;
        let invalid = |e| Failure::usage(format!("{}: {e}", config_file()));
        tuning.apply(&mut config).map_err(invalid)?;
        config.check().map_err(invalid)?;
        let join = if args.join.is_empty() { file.join.0 } else { list::all(args.join) };
        Ok(Self {
            name,
            name_origin,
            bind_origin,
            config,
            join: join.into_iter().map(|seed| seed.0).collect(),
            discover: if args.discover.is_empty() { file.discover.0 } else { list::all(args.discover) },
            database_hosts: None,
            address_filter,
            keys: keys.keys(secret)?,
            has_default_socket: args.program == Program::Agent,
            admin: if args.admin.is_empty() { places } else { list::all(args.admin) },
            admin_role: args.admin_role.or(file.admin_role).unwrap_or_default(),
            service_socket: args.service_socket.or(file.service_socket),
            operators: if args.operator.is_empty() { operators } else { list::all(args.operator) },
            metrics: args.metrics.or(file.metrics),
            state,
            events: args.events.or(file_events).unwrap_or(match args.program {
                Program::Agent => EventFormat::Text,
                Program::Application => EventFormat::None,
            }),
            program: args.program,
            warnings,
        })
    }
}

/// The state file is easily taken for the place of durable state, and its path is logged.
fn refuse_database(state: &Path) -> Result<(), Failure> {
    let text = state.to_string_lossy().to_lowercase();
    let has_scheme = ["postgres:", "postgresql:", "sqlite:"].iter().any(|scheme| text.trim_start().starts_with(scheme));
    if !has_scheme && !text.contains("://") && !text.contains("password=") {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{} is a URL, which is not shown: give the path of a small file for members and votes, such as state.json",
        origin("state")
    )))
}

/// Metadata is merged from several places, and its size is that of all.
fn invalid_metadata(error: &cluster_manager::types::MetadataError, is_in_file: bool) -> Failure {
    let origins = [given_as("meta"), given_as("zone"), is_in_file.then(config_file)];
    Failure::usage(format!("the metadata ({}): {error}", Vec::from_iter(origins.into_iter().flatten()).join(", ")))
}

fn event_format(text: &str) -> Result<EventFormat, Failure> {
    match text {
        "json" => Ok(EventFormat::Json),
        "text" => Ok(EventFormat::Text),
        "none" => Ok(EventFormat::None),
        other => Err(Failure::in_file("events", &format!("{other:?} is not a format: use json, text or none"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(args: AgentArgs, file: &str) -> Result<Settings, String> {
        Settings::merge(args, toml::from_str(file).unwrap()).map_err(|e| e.to_string())
    }

    const COMPLETE: &str = r#"
        name = "from-file"
        bind = "127.0.0.1:1"
        join = ["127.0.0.1:2"]
        pki = "keys"
        profile = "wan"
        zone = "a"
        meta = { role = "db" }
        events = "json"
        [peers]
        queue_len_max = 7
    "#;

    #[test]
    fn a_file_is_enough_and_flags_win_over_it() {
        let settings = merge(AgentArgs::default(), COMPLETE).unwrap();
        assert_eq!(settings.name, Some("from-file".parse().unwrap()));
        assert_eq!(settings.config.swim.budget, ClusterConfig::new(Profile::Wan).swim.budget);
        assert_eq!(settings.config.metadata.iter().collect::<Vec<_>>(), [("role", "db"), ("zone", "a")]);
        assert_eq!(settings.config.peers.queue_len_max, 7);
        let flags = AgentArgs {
            name: Some("from-flag".parse().unwrap()),
            join: vec!["127.0.0.1:3".parse().unwrap()],
            events: Some(EventFormat::None),
            ..AgentArgs::default()
        };
        let settings = merge(flags, COMPLETE).unwrap();
        assert_eq!(settings.name, Some("from-flag".parse().unwrap()));
        assert_eq!(settings.join, ["127.0.0.1:3".parse().unwrap()]);
        assert_eq!(settings.events, EventFormat::None);
        assert_eq!(settings.config.bind, "127.0.0.1:1".parse().unwrap());
    }

    #[test]
    fn a_port_that_is_left_out_is_the_default_or_the_bound_one() {
        for (lines, bind, advertise) in [
            ("bind = '0.0.0.0'\nadvertise = '10.0.0.1'", "0.0.0.0:7946", "10.0.0.1:7946"),
            ("bind = '[::]:7000'\nadvertise = '[fd00::1]'", "[::]:7000", "[fd00::1]:7000"),
            ("bind = '[::]:7000'\nadvertise = '10.0.0.1:7946'", "[::]:7000", "10.0.0.1:7946"),
        ] {
            let config = merge(AgentArgs::default(), &format!("name = 'a'\npki = 'x'\n{lines}")).unwrap().config;
            assert_eq!((config.bind, config.advertise), (bind.parse().unwrap(), advertise.parse().ok()));
        }
    }

    #[test]
    fn the_library_reads_the_keys_of_a_node_as_the_agent_does() {
        for lines in [
            "bind = '0.0.0.0'\nadvertise = '10.0.0.1'\nadvertise-also = '[fd00::1]'",
            "bind = '[::]:7000'\nadvertise = '10.0.0.1'\nadvertise_also = '[fd00::1]:9'",
            "bind = '127.0.0.1'\nroster = 'a, b,c,'\ntrust-kernel = true\ndrained = true",
            "bind = '127.0.0.1'\nroster = ['a', 'b']\ntrust_kernel = true\nexpect = 2\nreadiness = 'majority'",
            "bind = '127.0.0.1'\nprofile = 'wan'\nzone = 'rack-1'\n[meta]\nzone = 'other'\nrole = 'db'\n[pool]\ndials_max = 3",
        ] {
            let of_agent = merge(AgentArgs::default(), &format!("name = 'a'\npki = 'x'\n{lines}")).unwrap().config;
            for saved in [lines.to_owned(), format!("\u{feff}{}", lines.replace('\n', "\r"))] {
                assert_eq!(format!("{:?}", ClusterConfig::from_toml(&saved).unwrap()), format!("{of_agent:?}"));
            }
        }
    }

    #[test]
    fn each_key_of_the_agent_is_known_to_the_library_and_is_reported_as_metadata() {
        let error = toml::from_str::<File>("unknown = 1").unwrap_err();
        let keys = Vec::from_iter(error.message().split('`').skip(3).step_by(2));
        assert!(keys.contains(&"name") && keys.contains(&"peers"), "{keys:?}");
        for key in keys {
            // No key takes such a value.
            let error = ClusterConfig::from_toml(&format!("{key} = 0.5")).unwrap_err().to_string();
            assert!(error.contains("at line 1") != error.contains("Node::from_env"), "{key}: {error}");
            assert!(!error.contains("unknown field"), "{key}: {error}");
            let file = format!("name = 'a'\npki = 'x'\nbind = '127.0.0.1'\n[meta]\nrole = 'db'\n{key} = 'x'");
            let is_setting = !["zone", "meta", "membership", "links", "pool", "peers"].contains(&key);
            assert_eq!(merge(AgentArgs::default(), &file).unwrap().warnings.len(), usize::from(is_setting), "{key}");
        }
    }

    #[test]
    fn a_node_starts_drained_if_its_file_says_so_unless_a_flag_overrides_that() {
        for (flag, line, expected) in [
            (None, "", false),
            (None, include_str!("../../../dev/stored/0.10.0/agent-drained.toml"), true),
            (Some(true), "", true),
            (Some(false), "drained = true", false),
        ] {
            let args = AgentArgs { drained: flag, ..AgentArgs::default() };
            assert_eq!(merge(args, &format!("{line}{COMPLETE}")).unwrap().config.drained, expected, "{flag:?} {line}");
        }
    }

    #[test]
    fn the_length_of_packets_may_have_a_unit() {
        let settings = merge(AgentArgs::default(), &format!("{COMPLETE}[links]\nmtu_max = '1400 B'")).unwrap();
        assert_eq!(settings.config.quic.mtu_max, 1_400);
    }

    #[test]
    fn errors_name_the_missing_or_invalid_setting() {
        let error = |file: &str| merge(AgentArgs::default(), file).unwrap_err();
        assert!(error("").starts_with("the node's credentials are not configured: set CLUSTER_TOKEN"));
        assert!(error("pki = 'x'").starts_with("--name is missing"));
        assert!(error("name = \"a\"").starts_with("--bind is missing"));
        assert!(error("name = \"a b\"").contains("the --config file's name: ' ' at byte 1"));
        assert!(error("profile = \"x\"").contains("use lan, wan or local"));
        assert!(error("events = \"x\"").contains("use json, text or none"));
        assert!(error("admin = \"10.0.0.1:1\"").contains("is not a loopback address"));
        let nodes = "name = 'a'\nbind = '127.0.0.1:1'\npki = 'x'\n";
        assert!(
            error(&format!("{nodes}[membership]\nobservers = 0")).contains("[membership] observers = 0: it must be")
        );
        let typo = toml::from_str::<File>("nmae = \"a\"").unwrap_err().to_string();
        assert!(typo.contains("unknown field `nmae`"), "{typo}");
    }
}
