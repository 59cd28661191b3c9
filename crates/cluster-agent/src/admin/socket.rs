//! The admin socket: a Unix socket that only one user can open, and that goes with its agent.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixSocket, UnixStream};

use super::Stream;

/// Connections that may wait to be accepted.
const BACKLOG: u32 = 128;

/// A bound socket.
#[derive(Debug)]
pub(crate) struct Socket {
    /// Dropped first: a client that finds the file always finds a listener, too.
    file: File,
    listener: UnixListener,
}

impl Socket {
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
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
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        let listener = socket.listen(BACKLOG)?;
        Ok(Self { file, listener })
    }

    pub(super) fn path(&self) -> &Path {
        &self.file.path
    }

    pub(super) async fn accept(&self) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(self.listener.accept().await?.0))
    }

    pub(crate) async fn connect(path: &Path) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(UnixStream::connect(path).await?))
    }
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
