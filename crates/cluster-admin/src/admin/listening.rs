//! Where admin requests arrive: on an address, or on a Unix socket that only one user or group can open.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};

use super::Socket;
use crate::cli::{AdminAt, Role};
use crate::failure::Failure;

/// A connection of either kind.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A listener for requests.
#[derive(Debug)]
pub enum Listening {
    /// On a TCP address.
    Address(TcpListener),
    /// With the role of those who can open it.
    Socket(Socket, Role),
}

/// `[::]` means both families, whatever the system's default.
fn dual_stack(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    // A system without dual-stack sockets still serves IPv6.
    let _ = socket2::SockRef::from(&socket).set_only_v6(false);
    socket.set_reuseaddr(cfg!(unix))?;
    socket.bind(addr)?;
    socket.listen(128)
}

impl Listening {
    /// Binds an address; port 0 picks a free one. Called before the node starts: if it fails, no other member has seen
    /// the node.
    pub async fn at(what: &str, addr: SocketAddr) -> Result<Self, Failure> {
        let hint = |e: &io::Error| match e.kind() {
            io::ErrorKind::AddrInUse => {
                "; another agent may be using it: choose a different address, and check CLUSTER_ADMIN and CLUSTER_METRICS"
            }
            _ => "",
        };
        let failed = |e| Failure::new(format!("the {what} address {addr} cannot be bound: {e}{}", hint(&e)));
        let bound = if addr.is_ipv6() { dual_stack(addr) } else { TcpListener::bind(addr).await };
        bound.map(Self::Address).map_err(failed)
    }

    /// Binds the listener for all admin requests.
    pub(crate) async fn for_admin(at: &AdminAt) -> Result<Self, Failure> {
        match at {
            AdminAt::Loopback(addr) => Self::at("admin", *addr).await,
            AdminAt::Socket(path) => Self::socket("admin", path, 0o600, Role::Operate),
        }
    }

    /// Binds the socket for services, which the file's group can open too.
    pub(crate) fn for_services(path: &Path) -> Result<Self, Failure> {
        Self::socket("service", path, 0o660, Role::Service)
    }

    /// Binds this user's default socket. Nobody has asked for it, so a failure is only logged.
    pub(crate) fn by_default(is_agent: bool) -> Option<Self> {
        use io::ErrorKind::{NotFound, ReadOnlyFilesystem, Unsupported};
        let log = |error: &io::Error| match error.kind() {
            // As in many containers.
            NotFound | ReadOnlyFilesystem | Unsupported => {
                tracing::info!(%error, "there is no directory for a default socket")
            }
            _ if !is_agent => {
                tracing::info!(%error, "commands will not find this node at the default socket: set CLUSTER_ADMIN")
            }
            _ => {
                tracing::warn!(%error, "commands will not find this agent at the default socket: give it --admin")
            }
        };
        Socket::bind_default().inspect_err(log).ok().map(|socket| Self::Socket(socket, Role::Operate))
    }

    fn socket(what: &str, path: &Path, mode: u32, role: Role) -> Result<Self, Failure> {
        let hint = |e: &io::Error| match e.kind() {
            io::ErrorKind::NotFound => "; make its directory first",
            _ => "",
        };
        let failed = |e| Failure::new(format!("the {what} socket {} cannot be made: {e}{}", path.display(), hint(&e)));
        Ok(Self::Socket(Socket::bind(path, mode).map_err(failed)?, role))
    }

    pub(super) async fn accept(&self) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Self::Address(listener) => Box::new(listener.accept().await?.0),
            Self::Socket(socket, _) => socket.accept().await?,
        })
    }

    /// The address or path, in the form that `--admin` takes.
    pub(super) fn place(&self) -> io::Result<String> {
        match self {
            Self::Address(listener) => Ok(listener.local_addr()?.to_string()),
            Self::Socket(socket, _) => Ok(socket.path().display().to_string()),
        }
    }
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn a_socket_is_its_users_alone_and_what_a_dead_agent_left_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("admin");
        let at = AdminAt::Socket(path.clone());
        let first = Listening::for_admin(&at).await.unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let taken = Listening::for_admin(&at).await.unwrap_err().to_string();
        assert!(taken.ends_with("cannot be made: another agent answers there"), "{taken}");
        drop(first);
        assert!(!path.exists(), "it goes with its agent");
        // Another agent has replaced the file: its socket must stay.
        let former = Listening::for_admin(&at).await.unwrap();
        fs::remove_file(&path).unwrap();
        let next = Listening::for_admin(&at).await.unwrap();
        drop(former);
        assert!(path.exists());
        drop(next);
        let nowhere = AdminAt::Socket(dir.path().join("none").join("admin"));
        let missing = Listening::for_admin(&nowhere).await.unwrap_err().to_string();
        assert!(missing.ends_with("; make its directory first"), "{missing}");
        // Leaves the file behind, as a killed process does.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        Listening::for_admin(&at).await.unwrap();
        // A file that is not a socket is never removed.
        fs::write(&path, "a letter").unwrap();
        assert!(Listening::for_admin(&at).await.is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "a letter");
    }
}
