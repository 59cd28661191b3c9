//! Writes key files beside their destination and moves them there, so that a reader finds either the old or the new
//! file, even after a crash.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use tempfile::TempPath;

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
    let placed = write_beside(path, bytes, access).and_then(|temporary| Ok(temporary.persist(path)?));
    placed.and_then(|()| sync_directory_of(path)).map_err(|e| file_error(path, e))
}

/// Creates a file. Returns `false` if there already is one, which then stays.
pub(crate) fn place_new(path: &Path, bytes: &[u8], access: Access) -> Result<bool, PkiError> {
    let placed = write_beside(path, bytes, access).and_then(|temporary| Ok(temporary.persist_noclobber(path)?));
    match placed.and_then(|()| sync_directory_of(path)) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(e) => Err(file_error(path, e)),
    }
}

/// A new file name is durable only once its directory has been synced.
fn sync_directory_of(path: &Path) -> io::Result<()> {
    // On other systems a directory cannot be opened, and need not be synced.
    if cfg!(unix) {
        fs::File::open(directory_of(path))?.sync_all()?;
    }
    Ok(())
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn write_beside(path: &Path, bytes: &[u8], access: Access) -> io::Result<TempPath> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, access.mode());
    #[cfg(not(unix))]
    let _ = access;
    let unfinished = path.with_extension(UNFINISHED);
    let prefix = unfinished.file_name().unwrap_or_default();
    // The errors of `tempfile_in` would quote the path, which may be a key.
    let made = tempfile::Builder::new().prefix(prefix).make_in(directory_of(path), |path| options.open(path))?;
    let (mut file, temporary) = made.into_parts();
    file.write_all(bytes)?;
    file.sync_all()?;
    Ok(temporary)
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
