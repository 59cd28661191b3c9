//! One of any number of identical processes, which have no seed and no name of their own.

use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use cluster_manager::internal::{BuilderInternals, address};
use cluster_manager::{ClusterBuilder, JoinSeed, NodeId, Token, TokenSource};

use super::{Node, environment};
use crate::cli::AgentArgs;
use crate::error::Error;
use crate::failure::Failure;
use crate::keys::Keys;
use crate::own_address;
use crate::settings::{Given, Settings};

/// Leaves room for a suffix within the length of a name.
const HOST_LEN_MAX: usize = 52;

/// The environment's settings, before defaults complete them.
#[derive(Debug)]
pub struct Replica {
    args: AgentArgs,
    given: Given,
}

/// The name that a replica takes from its host, with what is needed to tell whether another process has it.
#[derive(Debug)]
pub struct DefaultName {
    /// The name.
    pub name: NodeId,
    /// The name of the cluster.
    pub cluster: String,
    /// The fingerprints of the tokens.
    pub tokens: Vec<String>,
    /// The address that the node will try to bind.
    pub bind: SocketAddr,
    /// The longest pause of a process that the cluster tolerates.
    pub pause_budget: Duration,
}

impl DefaultName {
    /// The name with a number after it.
    pub fn with_suffix(&self, number: u32) -> Option<NodeId> {
        NodeId::new(&format!("{:.HOST_LEN_MAX$}-{number:08x}", self.name.as_str())).ok()
    }
}

impl Replica {
    /// Reads the variables and the settings file.
    pub fn from_env() -> Result<Self, Error> {
        let args = environment::args().map_err(environment::error)?;
        let given = Given::of(&args).map_err(environment::error)?;
        Ok(Self { args, given })
    }

    /// An error for which a restart does not help.
    pub fn invalid(words: &str) -> Error {
        Error(Failure::usage(words))
    }

    /// Any other error.
    pub fn failed(words: &str) -> Error {
        Error(Failure::new(words))
    }

    /// Whether a token or a certificate is given.
    pub const fn has_credentials(&self) -> bool {
        self.given.credentials
    }

    /// Starts a node for one machine: on loopback, with the default socket, and with the token in this file, which is
    /// created if it is missing.
    pub async fn start_locally(
        mut self,
        token_file: &Path,
        change: impl FnOnce(ClusterBuilder) -> ClusterBuilder,
    ) -> Result<Node, Error> {
        create_token(token_file)
            .map_err(|error| Self::failed(&format!("{token_file:?} cannot be created: {error}")))?;
        self.args.keys.token_file = Some(token_file.to_owned());
        self.take_free_place(Ipv4Addr::LOCALHOST.into(), "local");
        let mut settings = Settings::load(self.args).map_err(environment::error)?;
        settings.has_default_socket = true;
        Node::start(settings, |builder| change(builder.for_trials())).await.map_err(environment::error)
    }

    /// `None` if the name must stay, or if a setting is invalid, which the start then reports.
    pub async fn default_name(&self) -> Option<DefaultName> {
        let settings = Settings::load(self.args.clone()).ok()?;
        // A certificate, a roster and a state file all depend on the name.
        let has_only_token = matches!(settings.keys, Keys::Token(_, None));
        if self.given.name || !has_only_token || settings.config.roster.is_some() || settings.state.is_some() {
            return None;
        }
        let bind = settings.config.bind;
        if let Some(filter) = &settings.address_filter {
            // A machine outside the network should write nothing to the database.
            own_address::matching(filter, bind.ip()).ok()?;
        }
        let source = settings.keys.source(settings.name.as_ref()).ok()?;
        let credentials = source.credentials(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()).await.ok()?;
        Some(DefaultName {
            name: credentials.name().clone(),
            cluster: credentials.cluster().to_string(),
            tokens: credentials.tokens(),
            bind,
            pause_budget: settings.config.swim.budget.total(),
        })
    }

    /// Starts a node, under `other_name` if there is one. Returns `None`, at most once, if another process on this machine
    /// has the default port. The next call then takes a free port, and the [default name](Self::default_name) has changed.
    pub async fn start(
        &mut self,
        database_hosts: Vec<JoinSeed>,
        other_name: impl Future<Output = Option<NodeId>>,
        change: impl FnOnce(ClusterBuilder) -> ClusterBuilder,
    ) -> Result<Option<Node>, Error> {
        let settings = Settings::load(self.args.clone()).map_err(environment::error)?;
        let settings = Settings { database_hosts: Some(database_hosts), ..settings };
        match Node::start_renamed(settings, other_name, change).await {
            Err(failure) if failure.is_port_taken && !self.given.bind && !self.given.advertise => {
                tracing::warn!(target: "cluster::node", "another process has the default port, so this one takes a free one");
                self.take_free_place(address::everywhere().ip(), &host_name());
                Ok(None)
            }
            started => started.map(Some).map_err(environment::error),
        }
    }

    fn take_free_place(&mut self, ip: IpAddr, stem: &str) {
        if !self.given.bind {
            self.args.bind = Some(SocketAddr::new(ip, 0).into());
            self.given.bind = true;
        }
        if !self.given.name {
            self.args.name = NodeId::new(&format!("{stem}-{}", std::process::id())).ok();
        }
    }
}

/// The name that a token gives by default.
fn host_name() -> String {
    let identity = TokenSource::new(Token::from_bytes([0; 32])).identity().ok();
    let name = identity.as_ref().and_then(|identity| identity.as_node()).map_or("node", NodeId::as_str);
    name.chars().take(HOST_LEN_MAX).collect()
}

/// Only its owner can read it. Of processes that start together, one wins, and none finds half a file.
fn create_token(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let path = std::path::absolute(path)?;
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    writeln!(file, "{}", Token::generate().map_err(io::Error::other)?.reveal())?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(path) {
        Err(refused) if refused.error.kind() != io::ErrorKind::AlreadyExists => Err(refused.error),
        _ => Ok(()),
    }
}
