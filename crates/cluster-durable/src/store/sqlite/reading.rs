//! Opens a file of SQLite for the program `cluster-durable` without changing it or leaving anything beside it.
//!
//! A connection in WAL mode needs a log and an index of that, and creates them even if it only reads.
//!
//! | the store | the connection | because |
//! |---|---|---|
//! | has a log | read-only | One that may write would apply the log. |
//! | has none, and this user could be its service | may write | Only that deletes the log that it has created. |
//! | has none, and is another user's or read-only | immutable | The service could not write to this user's log. |
//!
//! An immutable connection takes no lock, so a [`Stamp`] must show afterwards that nobody has used the file.

use std::path::Path;
use std::time::SystemTime;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rusqlite::{Connection, OpenFlags};

use super::file::Url;
use super::{describe, wait_for_lock};
use crate::store::{StoreError, StoreErrorKind};

/// What changes when a process opens or writes a stopped store.
#[derive(PartialEq, Eq)]
pub(super) struct Stamp {
    path: String,
    has_log: bool,
    length_and_time: Option<(u64, SystemTime)>,
}

fn exists(path: &str, suffix: &str) -> bool {
    Path::new(&format!("{path}-{suffix}")).exists()
}

impl Stamp {
    fn of(path: &str) -> Self {
        let length_and_time = std::fs::metadata(path).and_then(|file| Ok((file.len(), file.modified()?))).ok();
        Self { path: path.to_owned(), has_log: exists(path, "wal") || exists(path, "journal"), length_and_time }
    }

    pub(super) fn check(&self) -> Result<(), StoreError> {
        if Self::of(&self.path) == *self {
            return Ok(());
        }
        Err(StoreErrorKind::Unavailable.with("another process has opened it while it was read: run this again"))
    }
}

/// There is a stamp if the connection is immutable.
pub(super) fn open(url: &Url) -> Result<(Connection, Option<Stamp>), StoreError> {
    let open =
        |name: &str, mode| Connection::open_with_flags(name, mode | OpenFlags::SQLITE_OPEN_URI).map_err(describe);
    let read_only = open(&url.path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let path = read_only.path().unwrap_or_default().to_owned();
    let stamp = Stamp::of(&path);
    let (mut connection, stamp) = match (stamp.has_log, could_serve(&path)) {
        (true, false) if exists(&path, "wal") && !exists(&path, "shm") => {
            return Err(StoreErrorKind::Denied.with(
                "its latest commits are in its -wal file, and reading those would create a -shm file: run this as the \
                 service's user, or on a copy of both files in a directory of your own",
            ));
        }
        (true, _) => (read_only, None),
        (false, true) => (open(&url.path, OpenFlags::SQLITE_OPEN_READ_WRITE)?, None),
        (false, false) => {
            let name = format!("file:{}?immutable=1", utf8_percent_encode(&path, NON_ALPHANUMERIC));
            (open(&name, OpenFlags::SQLITE_OPEN_READ_ONLY)?, Some(stamp))
        }
    };
    connection.busy_handler(Some(wait_for_lock)).map_err(describe)?;
    connection.execute_batch("PRAGMA query_only = ON").map_err(describe)?;
    Ok((connection, stamp))
}

/// Whether this user may write to the file and beside it, and new files would be its owner's, to whom root gives them.
#[cfg(unix)]
fn could_serve(path: &str) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let (path, user) = (Path::new(path), rustix::process::geteuid());
    let is_foreign = path.metadata().is_ok_and(|file| file.uid() != user.as_raw()) && !user.is_root();
    !is_foreign && !is_read_only(path) && !path.parent().is_some_and(is_read_only)
}

/// This opens nothing, because closing a file would end the locks of all connections in this process.
#[cfg(unix)]
pub(super) fn is_read_only(path: &Path) -> bool {
    use rustix::io::Errno;
    matches!(rustix::fs::access(path, rustix::fs::Access::WRITE_OK), Err(Errno::ACCESS | Errno::PERM | Errno::ROFS))
}

#[cfg(not(unix))]
fn could_serve(path: &str) -> bool {
    !is_read_only(Path::new(path))
}

#[cfg(not(unix))]
pub(super) fn is_read_only(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.permissions().readonly())
}
