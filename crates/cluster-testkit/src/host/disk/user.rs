//! The disk as a node's own system uses it: files with `sync`, on a machine that can crash.

use std::io;
use std::time::Duration;

use super::SimDisk;
use super::files::FileId;
use crate::host::gate::Gate;
use crate::scenario::DiskFault;

/// The disk of one simulated machine, as used by one process. Its contents survive the process; data that was not
/// synced may not survive a crash of the machine. Cheap to clone; all clones are the same disk.
///
/// There is one directory, and names are flat. When a simulated node crashes, its whole machine does: of the data
/// written since the last [`sync`](DiskFile::sync), none, some or all is there after the restart, and the last write
/// may be torn.
///
/// Every operation takes longer while the disk is slow. If the process is killed during an operation, the operation has
/// no effect and returns an error.
#[derive(Debug, Clone)]
pub struct Disk {
    disk: SimDisk,
    process: Gate,
}

/// An open file. Cheap to clone; all clones are the same file.
///
/// ```
/// use cluster_testkit::{DiskFile, Simulation};
/// use std::time::Duration;
///
/// type Failure = Box<dyn std::error::Error + Send + Sync>;
/// const S: Duration = Duration::from_secs(1);
///
/// async fn count_boot(boots: &DiskFile) -> std::io::Result<usize> {
///     boots.append(b"+").await?;
///     boots.sync().await?; // without this, a power cut may undo it
///     boots.len().await
/// }
///
/// Simulation::new(3)
///     .system(|node| async move {
///         let boots = node.disk().open("boots").await?;
///         node.expose(count_boot(&boots).await?);
///         node.start(node.builder()).await?;
///         Ok::<(), Failure>(())
///     })
///     .restart(10 * S..12 * S, 1)
///     .finally("every boot is counted", |node| {
///         let expected = if node.index() == 1 { 2 } else { 1 };
///         node.exposed::<usize>().is_some_and(|boots| *boots == expected)
///     })
///     .run();
/// ```
#[derive(Debug, Clone)]
pub struct DiskFile {
    disk: Disk,
    file: FileId,
}

impl Disk {
    pub(crate) const fn new(disk: SimDisk, process: Gate) -> Self {
        Self { disk, process }
    }

    /// Waits while the disk is slow, then fails if the process has been killed.
    async fn turn(&self) -> io::Result<()> {
        let slow_by = self.disk.slow_by();
        if !slow_by.is_zero() {
            tokio::time::sleep(slow_by).await;
        }
        self.alive()
    }

    fn alive(&self) -> io::Result<()> {
        if self.process.is_dead() {
            return Err(io::Error::other("the process that uses this disk has been killed"));
        }
        Ok(())
    }

    fn readable(&self) -> io::Result<()> {
        self.alive()?;
        if self.disk.fault() == Some(DiskFault::ReadError) {
            return Err(io::Error::other("the disk cannot be read"));
        }
        Ok(())
    }

    fn writable(&self) -> io::Result<()> {
        self.alive()?;
        if self.disk.is_full() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    async fn reading(&self) -> io::Result<()> {
        self.turn().await?;
        self.readable()
    }

    /// Opens a file for reading and writing, and creates it if it does not exist.
    ///
    /// # Errors
    /// The file does not exist and the disk is full, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn open(&self, name: &str) -> io::Result<DiskFile> {
        self.turn().await?;
        let mut files = self.disk.0.users.lock();
        if files.find(name).is_none() && self.disk.is_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(DiskFile { file: files.open(name), disk: self.clone() })
    }

    /// The names of all files, in alphabetical order.
    ///
    /// # Errors
    /// The disk cannot be read, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn list(&self) -> io::Result<Vec<String>> {
        self.reading().await?;
        Ok(self.disk.0.users.lock().names())
    }

    /// Renames a file. An existing file with the new name is replaced, but open handles to it stay valid. The new name
    /// survives a crash after [`sync_names`](Self::sync_names).
    ///
    /// # Errors
    /// The file does not exist, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.turn().await?;
        self.disk.0.users.lock().rename(from, to)
    }

    /// Removes a file. The removal survives a crash after [`sync_names`](Self::sync_names).
    ///
    /// # Errors
    /// The file does not exist, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn remove(&self, name: &str) -> io::Result<()> {
        self.turn().await?;
        self.disk.0.users.lock().remove(name)
    }

    /// Makes all names created, changed and removed so far survive a crash of the machine, like `fsync` on the
    /// directory.
    ///
    /// # Errors
    /// The process has been killed.
    ///
    /// # Cancel safety
    /// Safe. If cancelled, the names may not be synced.
    pub async fn sync_names(&self) -> io::Result<()> {
        self.turn().await?;
        let fault = self.disk.fault();
        self.disk.0.users.lock().sync_names(fault);
        Ok(())
    }
}

impl DiskFile {
    /// The contents of the file.
    ///
    /// # Errors
    /// The disk cannot be read or was lost, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read(&self) -> io::Result<Vec<u8>> {
        self.turn().await?;
        self.contents(|bytes| Ok(bytes.to_vec()))
    }

    /// The length of the file in bytes.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn len(&self) -> io::Result<usize> {
        self.turn().await?;
        self.contents(|bytes| Ok(bytes.len()))
    }

    /// Whether the file is empty.
    ///
    /// # Errors
    /// Like [`read`](Self::read).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len().await? == 0)
    }

    /// Writes bytes at offset `at`. If the offset is past the end of the file, zeros fill the gap.
    ///
    /// # Errors
    /// The disk is full or was lost, or the process has been killed. Nothing was written.
    ///
    /// # Cancel safety
    /// Safe: either all bytes are written or none. Unsynced data may be lost in part when the machine crashes.
    pub async fn write_at(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        self.turn().await?;
        self.write(at, bytes)
    }

    /// Appends bytes to the file.
    ///
    /// # Errors
    /// Like [`write_at`](Self::write_at).
    ///
    /// # Cancel safety
    /// Like [`write_at`](Self::write_at).
    pub async fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.turn().await?;
        self.disk.writable()?;
        self.disk.disk.0.users.lock().write(self.file, None, bytes)
    }

    /// Sets the length of the file, by truncating it or appending zeros.
    ///
    /// # Errors
    /// Like [`write_at`](Self::write_at).
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn set_len(&self, length: usize) -> io::Result<()> {
        self.turn().await?;
        self.cut(length)
    }

    /// Makes everything written to the file survive a crash of the machine, and the name under which it was created:
    /// `fsync`. A disk with a [fault](DiskFault::LostSync) reports success without keeping the data.
    ///
    /// # Errors
    /// The disk was lost, or the process has been killed.
    ///
    /// # Cancel safety
    /// Safe. If cancelled, the data may not be synced.
    pub async fn sync(&self) -> io::Result<()> {
        self.turn().await?;
        self.save()
    }

    /// Waits as long as the slow disk takes for one operation. Calls on a
    /// [`BlockingFile`](crate::storage::BlockingFile) do not wait themselves.
    ///
    /// # Errors
    /// The process has been killed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn turn(&self) -> io::Result<()> {
        self.disk.turn().await
    }

    pub(super) fn contents<T>(&self, read: impl FnOnce(&[u8]) -> io::Result<T>) -> io::Result<T> {
        self.disk.readable()?;
        self.disk.disk.0.users.lock().contents(self.file).and_then(read)
    }

    pub(super) fn write(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        self.disk.writable()?;
        self.disk.disk.0.users.lock().write(self.file, Some(at), bytes)
    }

    pub(super) fn cut(&self, length: usize) -> io::Result<()> {
        self.disk.writable()?;
        self.disk.disk.0.users.lock().set_len(self.file, length)
    }

    pub(super) fn save(&self) -> io::Result<()> {
        self.disk.alive()?;
        let fault = self.disk.disk.fault();
        self.disk.disk.0.users.lock().sync(self.file, fault)
    }
}

impl SimDisk {
    fn slow_by(&self) -> Duration {
        Duration::from_millis(self.0.slow_by_ms.load(std::sync::atomic::Ordering::Relaxed))
    }

    fn is_full(&self) -> bool {
        self.0.full.load(std::sync::atomic::Ordering::Relaxed)
    }
}
