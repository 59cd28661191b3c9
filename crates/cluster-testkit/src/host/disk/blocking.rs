//! A file with a synchronous interface, as embedded stores need.

use std::io;

use super::user::DiskFile;

/// A [`DiskFile`] for synchronous code, such as the backend of an embedded store. Every call returns at once, even if
/// the disk is slow: await [`DiskFile::turn`] before calling into the store. Cheap to clone; all clones are the same
/// file.
///
/// ```
/// use cluster_testkit::storage::BlockingFile;
/// use cluster_testkit::Simulation;
///
/// /// Writes a page as a synchronous store would.
/// fn write_page(file: &BlockingFile, number: usize, page: &[u8; 64]) -> std::io::Result<()> {
///     file.write_at(number * page.len(), page)?;
///     file.sync()
/// }
///
/// Simulation::new(1)
///     .system(|node| async move {
///         let file = node.disk().open("pages").await?;
///         file.turn().await?; // waits while the disk is slow
///         write_page(&file.blocking(), 2, &[7; 64])?;
///         assert_eq!(file.len().await?, 3 * 64);
///         node.start(node.builder()).await?;
///         Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
///     })
///     .run();
/// ```
#[derive(Debug, Clone)]
pub struct BlockingFile(DiskFile);

impl DiskFile {
    /// The same file, for synchronous code.
    #[must_use]
    pub fn blocking(&self) -> BlockingFile {
        BlockingFile(self.clone())
    }
}

impl BlockingFile {
    /// The length of the file in bytes.
    ///
    /// # Errors
    /// The disk cannot be read or was lost, or the process has been killed.
    pub fn len(&self) -> io::Result<usize> {
        self.0.contents(|bytes| Ok(bytes.len()))
    }

    /// Whether the file is empty.
    ///
    /// # Errors
    /// Like [`len`](Self::len).
    pub fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills `out` with the bytes at offset `at`.
    ///
    /// # Errors
    /// Like [`len`](Self::len), or the file ends before `out` is full.
    pub fn read_at(&self, at: usize, out: &mut [u8]) -> io::Result<()> {
        self.0.contents(|bytes| {
            let found = bytes.get(at..).and_then(|rest| rest.get(..out.len()));
            out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    /// Writes bytes at offset `at`. If the offset is past the end of the file, zeros fill the gap.
    ///
    /// # Errors
    /// The disk is full or was lost, or the process has been killed. Nothing was written.
    pub fn write_at(&self, at: usize, bytes: &[u8]) -> io::Result<()> {
        self.0.write(at, bytes)
    }

    /// Sets the length of the file, by truncating it or appending zeros.
    ///
    /// # Errors
    /// Like [`write_at`](Self::write_at).
    pub fn set_len(&self, length: usize) -> io::Result<()> {
        self.0.cut(length)
    }

    /// Makes everything written so far survive a crash of the machine; see [`DiskFile::sync`].
    ///
    /// # Errors
    /// The disk was lost, or the process has been killed.
    pub fn sync(&self) -> io::Result<()> {
        self.0.save()
    }
}
