//! The operations that make up the replacement of a file. A power cut may come after any of them, so they are behind a
//! trait: tests stop between any two.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The files of a disk, operation by operation.
pub(super) trait Files {
    /// Creates an empty file, or truncates an existing one, for writing.
    fn create(&self, path: &Path) -> io::Result<Box<dyn OpenFile>>;
    /// Renames a file, replacing any file of that name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Syncs a directory: until then, a power cut may undo the creation, renaming or removal of files in it.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
    /// Lists a directory.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
}

/// A file that is being written.
pub(super) trait OpenFile {
    /// Appends these bytes.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Syncs the written bytes to the disk.
    fn sync(&mut self) -> io::Result<()>;
}

/// The disk of this machine.
pub(super) struct SystemFiles;

impl Files for SystemFiles {
    fn create(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        Ok(Box::new(File::create(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        // On other systems a directory cannot be opened, and need not be synced.
        if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path())).collect()
    }
}

impl OpenFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}
