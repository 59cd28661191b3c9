//! Writes key files beside their destination and moves them there, so that a reader finds either the old or the new
//! file, even after a crash.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::PkiError;
use crate::input::{self, Secret};

/// Who may read a file. On systems without file modes, the directory's permissions apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Everybody,
    Owner,
}

impl Access {
    #[cfg(unix)]
    const fn mode(self) -> u32 {
        match self {
            Self::Everybody => 0o644,
            Self::Owner => 0o600,
        }
    }
}

/// Marks the name of a file that is not in its place yet.
const UNFINISHED: &str = "tmp-";

/// An unfinished file of this age is abandoned.
const ABANDONED: Duration = Duration::from_secs(60);

/// The longest file, in MiB: 200,000 revoked fingerprints, or many times the certificates that a browser trusts.
const FILE_MIB_MAX: u64 = 16;

pub(crate) fn file_error(path: &Path, source: io::Error) -> PkiError {
    if input::may_hold_key(&path.to_string_lossy()) && !path.exists() {
        return PkiError::File { path: "(a file name that looks like a key, and is not shown)".into(), source };
    }
    PkiError::File { path: path.to_owned(), source }
}

pub(crate) fn read(path: &Path) -> Result<Secret<Vec<u8>>, PkiError> {
    input::read(path, FILE_MIB_MAX).map_err(|e| file_error(path, e))
}

pub(crate) fn read_text(path: &Path) -> Result<Secret<String>, PkiError> {
    input::text(&read(path)?).map_err(|e| PkiError::unusable(path, &e))
}

/// Replaces a file, or creates it.
pub(crate) fn place(path: &Path, bytes: &[u8], access: Access) -> Result<(), PkiError> {
    let temporary = write_beside(path, bytes, access)?;
    let placed = fs::rename(&temporary, path).and_then(|()| sync_directory_of(path));
    placed.map_err(|e| file_error(path, e))
}

/// Creates a file. Returns `false` if there already is one, which then stays.
pub(crate) fn place_new(path: &Path, bytes: &[u8], access: Access) -> Result<bool, PkiError> {
    let temporary = write_beside(path, bytes, access)?;
    let linked = fs::hard_link(&temporary, path);
    fs::remove_file(&temporary).map_err(|e| file_error(&temporary, e))?;
    match linked.and_then(|()| sync_directory_of(path)) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(e) => Err(file_error(path, e)),
    }
}

/// A new file name is durable only once its directory has been synced.
fn sync_directory_of(path: &Path) -> io::Result<()> {
    // On other systems a directory cannot be opened, and need not be synced.
    if cfg!(unix) {
        let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
        fs::File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
    }
    Ok(())
}

fn write_beside(path: &Path, bytes: &[u8], access: Access) -> Result<PathBuf, PkiError> {
    let mut unique = [0; 8];
    getrandom::fill(&mut unique).map_err(|e| PkiError::Issue { reason: e.to_string() })?;
    let temporary = path.with_extension(format!("{UNFINISHED}{:016x}", u64::from_le_bytes(unique)));
    let write = || {
        let mut options = fs::OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, access.mode());
        #[cfg(not(unix))]
        let _ = access;
        let mut file = options.open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    match write() {
        Ok(()) => Ok(temporary),
        Err(e) => {
            // The write's own error is the one to report; what it left is removed if it can be.
            let _ = fs::remove_file(&temporary);
            Err(file_error(path, e))
        }
    }
}

/// Removes unfinished files of processes that were killed. A file that cannot be removed does no harm.
pub(super) fn remove_abandoned(dir: &Path) {
    let is_abandoned = |entry: &fs::DirEntry| {
        let is_unfinished =
            entry.path().extension().is_some_and(|extension| extension.to_string_lossy().starts_with(UNFINISHED));
        let age = entry.metadata().and_then(|data| data.modified()).ok().and_then(|written| written.elapsed().ok());
        is_unfinished && age.is_some_and(|age| age >= ABANDONED)
    };
    for entry in fs::read_dir(dir).into_iter().flatten().flatten().filter(is_abandoned) {
        let _ = fs::remove_file(entry.path());
    }
}
