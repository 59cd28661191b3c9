//! The agent that a command asks, and how the command reaches it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cluster_admin::internal::admin::{ADMIN, Socket, Stream};
use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::keys::Keys;
use cluster_admin::internal::{calls, list};
use cluster_manager::Credentials;
use cluster_manager::pool::identity::CredentialsSource;
use cluster_manager::pool::{ConnectionConfig, ConnectionManager, Role};
use tokio::net::TcpStream;

use crate::cli::{AdminArgs, AdminAt, with_port};

/// How long a member may take to accept a client.
const CONNECT: Duration = Duration::from_secs(5);

/// How long closing the connections may take.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// An agent.
#[derive(Debug, Clone)]
pub(crate) struct Agent {
    /// The agent's address, for messages.
    at: String,
    way: Way,
}

#[derive(Debug, Clone)]
enum Way {
    Address(SocketAddr),
    Socket(PathBuf),
    DefaultSocket,
    Links(ConnectionManager),
}

impl Agent {
    /// The agent that the arguments name. If there are several places, the socket is used, because it permits every
    /// request.
    pub(crate) async fn of(args: AdminArgs) -> Result<Self, Failure> {
        if let Some(host) = args.remote.clone() {
            return Self::remote(with_port(&host), args).await;
        }
        let is_socket = |at: &&AdminAt| matches!(at, AdminAt::Socket(_));
        let places = list::all(args.admin);
        let at = places.iter().find(is_socket).or_else(|| places.first());
        let Some(at) = at else { return Ok(Self { at: "the default socket".to_owned(), way: Way::DefaultSocket }) };
        let way = match at.clone() {
            AdminAt::Loopback(addr) => Way::Address(addr),
            AdminAt::Socket(path) => Way::Socket(path),
        };
        Ok(Self { at: at.to_string(), way })
    }

    /// The agent that serves this loopback address.
    pub(super) fn local(addr: SocketAddr) -> Self {
        Self { at: addr.to_string(), way: Way::Address(addr) }
    }

    async fn remote(host: String, args: AdminArgs) -> Result<Self, Failure> {
        let credentials = credentials(args).await?;
        let connections = ConnectionManager::start(&credentials, ConnectionConfig::new([&host])).await;
        let connections = connections.map_err(|e| Failure::from_error(&e))?;
        // Connects now, because this error gives the reason, and a request would only time out.
        drop(connections.get_connection().await.map_err(|e| Failure::from_error(&e))?);
        Ok(Self { at: host, way: Way::Links(connections) })
    }

    pub(super) fn at(&self) -> &str {
        &self.at
    }

    /// The failure of a command whose stream has ended, which does not say why.
    pub(super) fn stopped_or_isolated(&self) -> Failure {
        Failure::new(format!("the agent at {} has stopped, or is isolated", self.at))
    }

    /// What to check if something else than an admin interface answers.
    pub(super) fn doubt(&self) -> &'static str {
        match self.way {
            Way::Links(_) => "if it is an application, does it serve remote clients with the crate cluster-admin?",
            _ => "is this its admin address? For its cluster address, use --remote",
        }
    }

    /// The `Host` header of a request.
    pub(super) fn host(&self) -> &str {
        match self.way {
            Way::Address(_) => &self.at,
            Way::Socket(_) | Way::DefaultSocket | Way::Links(_) => "localhost",
        }
    }

    /// Opens a connection.
    pub(super) async fn open(&self) -> Result<Box<dyn Stream>, Failure> {
        let at = &self.at;
        let unreachable = |e: std::io::Error| match e.kind() {
            std::io::ErrorKind::PermissionDenied => Failure::new(format!(
                "{at} is restricted to root and the user who runs the agent: run as one of them, use its read-only loopback address, or join the group of its --service-socket"
            )),
            _ => Failure::new(format!("no agent answers at {at}: {e}; was it started with --admin {at}?")),
        };
        Ok(match &self.way {
            Way::Address(addr) => Box::new(TcpStream::connect(addr).await.map_err(unreachable)?),
            Way::Socket(path) => Socket::connect(path).await.map_err(unreachable)?,
            Way::DefaultSocket => Socket::connect_default().await.map_err(|e| {
                Failure::usage(format!("no agent of this user answers at {at} ({e}): give --admin or --remote; under the systemd unit, that is --admin /run/cluster/admin; an agent without a token has no admin socket unless it was started with --admin"))
            })?,
            Way::Links(connections) => {
                let connection = connections.get_connection().await.map_err(|e| Failure::from_error(&e))?;
                let stream = connection.open_stream(ADMIN, calls::headers(), None, CONNECT).await;
                Box::new(stream.map_err(|e| Failure::from_error(&e))?)
            }
        })
    }

    /// Closes the connections.
    pub(crate) async fn leave(self) {
        if let Way::Links(connections) = self.way {
            connections.close(CLOSE_TIMEOUT).await;
        }
    }
}

/// The credentials of the client that asks.
async fn credentials(args: AdminArgs) -> Result<Credentials, Failure> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let read = match (args.keys.keys(None)?.presented(), args.client) {
        (Keys::Directory(pki), Some(client)) => pki.load(Role::Client(client)),
        (Keys::Directory(_), None) => {
            return Err(Failure::usage(
                "--as is missing: name a client whose certificate was issued with `cluster pki issue --client` or `cluster token issue --client`",
            ));
        }
        (Keys::Token(token, _), Some(client)) => token.holder(Role::Client(client)).credentials(now).await,
        (Keys::Token(..), None) => return Err(Failure::usage("--as is missing: name the client to act as")),
        (keys @ Keys::Files(_), _) => keys.source(None)?.credentials(now).await,
    };
    read.map_err(|e| Failure::from_error(&e))
}
