//! Replaces a file by writing a temporary one next to it and renaming that, so that a power cut leaves either the old
//! file or the new one. Temporary files left by a power cut are removed at the next start.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::internal::sync::Mutex;

use super::files::Files;

/// The temporary files in use, locked to add or remove a name. Two nodes may run in one process while one is ending:
/// they must neither write to the same file nor remove each other's.
static BEING_WRITTEN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A name next to a file that nothing else in this process uses.
pub(super) struct Temporary(pub(super) PathBuf);

impl Temporary {
    pub(super) fn beside(path: &Path) -> Self {
        static WRITINGS: AtomicU64 = AtomicU64::new(0);
        let nth = WRITINGS.fetch_add(1, Ordering::Relaxed);
        let mut name = prefix(path);
        name.push(format!("{}-{nth}", std::process::id()));
        let temporary = path.with_file_name(name);
        BEING_WRITTEN.lock().insert(temporary.clone());
        Self(temporary)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        BEING_WRITTEN.lock().remove(&self.0);
    }
}

/// The common prefix of the names of a file's temporary files.
fn prefix(path: &Path) -> OsString {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp-");
    name
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Replaces a file. The bytes are synced before the rename, or the rename might reach the disk first; the rename is
/// synced before this returns.
pub(super) fn replace(files: &dyn Files, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = Temporary::beside(path);
    let written = files.create(&temporary.0).and_then(|mut file| {
        file.append(bytes)?;
        file.sync()
    });
    let placed = written.and_then(|()| files.rename(&temporary.0, path));
    if placed.is_err() {
        // Report the first error.
        let _ = files.remove(&temporary.0);
    }
    placed?;
    files.sync_directory(directory_of(path))
}

/// Removes the temporary files that interrupted writes of a file have left; returns their number.
pub(super) fn remove_unfinished(files: &dyn Files, path: &Path) -> io::Result<usize> {
    let directory = directory_of(path);
    let beside = match files.list(directory) {
        Ok(beside) => beside,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(e) => return Err(e),
    };
    let left: Vec<PathBuf> = beside.into_iter().filter(|found| is_unfinished(path, found)).collect();
    // A file that is gone by now was finished or removed by another node. One that cannot be removed does not prevent
    // the removal of the others.
    let remove = |file: &PathBuf| {
        files.remove(file).or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(e) })
    };
    let removed: Vec<io::Result<()>> = left.iter().map(remove).collect();
    removed.into_iter().collect::<io::Result<()>>()?;
    Ok(left.len())
}

fn is_unfinished(path: &Path, found: &Path) -> bool {
    let name = found.file_name().unwrap_or_default();
    let number = name.as_encoded_bytes().strip_prefix(prefix(path).as_encoded_bytes());
    number.is_some_and(|number| !number.is_empty() && number.iter().all(|byte| byte.is_ascii_digit() || *byte == b'-'))
        && !BEING_WRITTEN.lock().contains(&path.with_file_name(name))
}
