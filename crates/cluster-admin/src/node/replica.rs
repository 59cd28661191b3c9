//! One of any number of identical processes, which have no seed and no name of their own.

use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use cluster_manager::{ClusterBuilder, JoinSeed, NodeId, Token, TokenSource, address};

use super::{Node, environment};
use crate::cli::AgentArgs;
use crate::error::Error;
use crate::failure::Failure;
use crate::settings::{Given, Settings};

/// Leaves room for a process id within the length of a name.
const HOST_LEN_MAX: usize = 52;

/// The environment's settings, before defaults complete them.
#[derive(Debug)]
pub struct Replica {
    args: AgentArgs,
    given: Given,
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
        Node::start(settings, change).await.map_err(environment::error)
    }

    /// Starts a node. If another on this machine has the default port, it takes a free one, and a name of its own.
    pub async fn start(
        mut self,
        towards: Vec<JoinSeed>,
        change: impl Fn(ClusterBuilder) -> ClusterBuilder,
    ) -> Result<Node, Error> {
        let start = async |args| {
            let settings = Settings { towards: towards.clone(), ..Settings::load(args)? };
            Node::start(settings, &change).await
        };
        match start(self.args.clone()).await {
            Err(failure) if failure.is_port_taken && !self.given.bind && !self.given.advertise => {
                tracing::warn!(target: "cluster::node", "another process has the default port, so this one takes a free one");
                self.take_free_place(address::everywhere().ip(), &host_name());
                start(self.args).await
            }
            started => started,
        }
        .map_err(environment::error)
    }

    fn take_free_place(&mut self, ip: IpAddr, stem: &str) {
        if !self.given.bind {
            self.args.bind = Some(SocketAddr::new(ip, 0).into());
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
