//! The admin socket: a Unix socket that only one user or group can open, and that goes with its agent.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use tokio::net::{UnixListener, UnixSocket, UnixStream};

use super::Stream;
use crate::list::variable;

/// Connections that may wait to be accepted.
const BACKLOG: u32 = 128;

const DEFAULT_NAME: &str = "admin";

/// A bound socket.
#[derive(Debug)]
pub struct Socket {
    /// Dropped first: a client that finds the file always finds a listener, too.
    file: File,
    listener: UnixListener,
}

impl Socket {
    pub(super) fn bind(path: &Path, mode: u32) -> io::Result<Self> {
        // Removes the socket of an agent that was killed.
        if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            match std::os::unix::net::UnixStream::connect(path) {
                Ok(_answered) => return Err(io::Error::new(io::ErrorKind::AddrInUse, "another agent answers there")),
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path)?,
                Err(e) => return Err(e),
            }
        }
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        let file = File::at(path);
        // Set before anyone can connect.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        let listener = socket.listen(BACKLOG)?;
        Ok(Self { file, listener })
    }

    pub(super) fn bind_default() -> io::Result<Self> {
        let dir = default_dir();
        let made = match DirBuilder::new().mode(0o700).create(&dir) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => check_private(&dir),
            made => made,
        };
        made.and_then(|()| Self::bind(&dir.join(DEFAULT_NAME), 0o600)).map_err(at_default)
    }

    /// Connects to the socket at its default path.
    pub async fn connect_default() -> io::Result<Box<dyn Stream>> {
        let dir = default_dir();
        check_private(&dir).map_err(at_default)?;
        Self::connect(&dir.join(DEFAULT_NAME)).await.map_err(at_default)
    }

    pub(super) fn path(&self) -> &Path {
        &self.file.path
    }

    pub(super) async fn accept(&self) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(self.listener.accept().await?.0))
    }

    /// Connects to the socket at this path.
    pub async fn connect(path: &Path) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(UnixStream::connect(path).await?))
    }
}

/// Not under `XDG_RUNTIME_DIR` or `TMPDIR`: a login has them, but a cron job of the same user does not.
fn default_dir() -> PathBuf {
    let base = variable("CLUSTER_RUNTIME_DIR".as_ref()).unwrap_or_else(|| "/tmp".into());
    Path::new(&base).join(format!("cluster-{}", geteuid().as_raw()))
}

fn at_default(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", default_dir().join(DEFAULT_NAME).display()))
}

/// Another user may have made the directory first, to pose as the agent.
fn check_private(dir: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(dir)?;
    if found.is_dir() && found.uid() == geteuid().as_raw() && found.mode() & 0o077 == 0 {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "its directory must belong to this user and have mode 0700"))
}

/// The file of a socket, removed on drop.
#[derive(Debug)]
struct File {
    path: PathBuf,
    /// Identifies the file: another agent may have put its own in the same place since.
    inode: Option<(u64, u64)>,
}

impl File {
    fn at(path: &Path) -> Self {
        Self { path: path.to_owned(), inode: inode(path) }
    }
}

fn inode(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

impl Drop for File {
    fn drop(&mut self) {
        if self.inode.is_some() && inode(&self.path) == self.inode {
            // Fails if another process has just removed it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
