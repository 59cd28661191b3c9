//! Stores what must outlive a node's process. Production uses the machine's disk; a simulated world brings its own,
//! which can be slow, full, or lost.

mod files;
mod replacing;
#[cfg(test)]
mod tests;

use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use async_trait::async_trait;

use files::SystemFiles;

/// The file operations that a node needs.
///
/// A node uses the storage of its [`Host`](crate::Host::storage). This one counts the bytes written to the machine's
/// disk:
///
/// ```
/// use async_trait::async_trait;
/// use cluster_manager::host::{Storage, SystemStorage};
/// use std::io;
/// use std::path::{Path, PathBuf};
/// use std::sync::atomic::{AtomicUsize, Ordering};
///
/// #[derive(Debug, Default)]
/// struct Counted {
///     disk: SystemStorage,
///     written: AtomicUsize,
/// }
///
/// #[async_trait]
/// impl Storage for Counted {
///     fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
///         self.disk.read(path)
///     }
///
///     async fn replace(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
///         self.written.fetch_add(bytes.len(), Ordering::Relaxed);
///         self.disk.replace(path, bytes).await
///     }
///
///     fn set_aside(&self, path: &Path) -> io::Result<PathBuf> {
///         self.disk.set_aside(path)
///     }
///
///     fn remove_unfinished(&self, path: &Path) -> io::Result<usize> {
///         self.disk.remove_unfinished(path)
///     }
///
///     async fn lock(&self, path: &Path) -> io::Result<Box<dyn std::fmt::Debug + Send + Sync>> {
///         self.disk.lock(path).await
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (directory, storage) = (tempfile::tempdir()?, Counted::default());
/// let path = directory.path().join("members.json");
/// storage.replace(&path, b"{}".to_vec()).await?;
/// assert_eq!(storage.written.load(Ordering::Relaxed), storage.read(&path)?.len());
/// # Ok(())
/// # }
/// ```
#[cfg_attr(feature = "mock", mockall::automock)]
#[async_trait]
pub trait Storage: Send + Sync + fmt::Debug {
    /// Reads a whole file. Called once, before a node starts.
    ///
    /// # Errors
    /// The error of the system; [`io::ErrorKind::NotFound`] if the file does not exist.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Reads a whole file while the node runs, as a store of `cluster-replicas` does. Implement this if
    /// [`read`](Self::read), which it calls by default, can block.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    async fn read_async(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.read(path)
    }

    /// Replaces a file atomically: readers, and a restart after a crash, find either the old content or the new one.
    /// The bytes are on the disk when this returns.
    ///
    /// # Errors
    /// The error of the system. The old file then stays; only if its directory could not be synced may the new content
    /// be there.
    async fn replace(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()>;

    /// Moves an unusable file out of the way, to a free name, and returns that name.
    ///
    /// # Errors
    /// The error of the system.
    fn set_aside(&self, path: &Path) -> io::Result<PathBuf>;

    /// Removes the temporary files that interrupted writes (by a crash or power cut) left next to a file; returns their
    /// number. Called once, before a node starts. A storage whose writes leave nothing behind need not implement this.
    ///
    /// # Errors
    /// The error of the system; the file itself is not touched.
    fn remove_unfinished(&self, _path: &Path) -> io::Result<usize> {
        Ok(0)
    }

    /// Creates a file if it is missing, and locks it until the result is dropped or the process ends. A store of
    /// `cluster-replicas` keeps others out of its directory with this. By default it fails, and so no store starts.
    ///
    /// # Errors
    /// The error of the system; [`io::ErrorKind::WouldBlock`] if the file is locked already, even by this process.
    async fn lock(&self, _path: &Path) -> io::Result<Box<dyn fmt::Debug + Send + Sync>> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "this `Storage` cannot lock a file: implement `Storage::lock`"))
    }
}

/// The longest file that is read, in MiB: the state of 400,000 members.
const FILE_MIB_MAX: u64 = 64;

/// The disk of this machine. It reads files of up to 64 MiB, and follows symbolic links.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemStorage;

#[async_trait]
impl Storage for SystemStorage {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        cluster_pool::identity::internal::input::read(path, FILE_MIB_MAX).map(|bytes| bytes.to_vec())
    }

    async fn read_async(&self, path: &Path) -> io::Result<Vec<u8>> {
        let path = path.to_owned();
        tokio::task::spawn_blocking(move || Self.read(&path)).await.map_err(io::Error::other)?
    }

    async fn replace(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        let path = path.to_owned();
        // Written on a separate thread, so that a disk that hangs cannot block the node.
        let written = tokio::task::spawn_blocking(move || replace_now(&path, &bytes));
        written.await.map_err(io::Error::other)?
    }

    fn set_aside(&self, path: &Path) -> io::Result<PathBuf> {
        let path = &resolved(path);
        let free = |n: u32| {
            let candidate = path.with_extension(if n == 0 { "damaged".to_owned() } else { format!("damaged-{n}") });
            (!candidate.exists()).then_some(candidate)
        };
        let to = (0..1_000)
            .find_map(free)
            .ok_or_else(|| io::Error::other("1,000 damaged files have already been set aside"))?;
        std::fs::rename(path, &to)?;
        Ok(to)
    }

    fn remove_unfinished(&self, path: &Path) -> io::Result<usize> {
        replacing::remove_unfinished(&SystemFiles, &resolved(path))
    }

    async fn lock(&self, path: &Path) -> io::Result<Box<dyn fmt::Debug + Send + Sync>> {
        let path = path.to_owned();
        let locked = tokio::task::spawn_blocking(move || -> io::Result<File> {
            let file = File::options().write(true).create(true).truncate(false).open(path)?;
            file.try_lock()?;
            Ok(file)
        });
        Ok(Box::new(locked.await.map_err(io::Error::other)??))
    }
}

/// Replaces a file on the disk of this machine, on the caller's thread.
pub(crate) fn replace_now(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replacing::replace(&SystemFiles, &resolved(path), bytes)
}

/// The file that a link names, which need not exist yet. Renaming onto the link would leave an outdated file behind it.
fn resolved(path: &Path) -> PathBuf {
    /// As in Linux. Links can form a circle.
    const LINKS_MAX: usize = 40;

    let mut path = path.to_owned();
    // Neither a device, such as `/dev/null`, nor the target of a link that the kernel refuses to follow may be replaced.
    let may_follow = match path.metadata() {
        Ok(target) => target.is_file(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if !may_follow {
        return path;
    }
    for _ in 0..LINKS_MAX {
        let Ok(target) = path.read_link() else { break };
        path.pop();
        path.push(target);
    }
    path
}
