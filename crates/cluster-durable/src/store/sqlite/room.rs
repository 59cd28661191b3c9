//! Keeps a bulk load from filling the disk so far that it could not be undone.
//!
//! A commit goes to the log, and a checkpoint later copies it to the database. If the disk has no room for that, the
//! log can neither be reused nor grow, and even the smallest write fails. So such a transaction must not commit.

use rusqlite::Connection;

use super::{describe, number};
use crate::store::{StoreError, StoreErrorKind};

/// This is left for the end of the commit, and for the few pages that each step of an undo changes.
const RESERVE: u64 = 512 * 1024;

/// Fails unless the disk has room for the database as the open transaction would leave it.
pub(super) fn check(db: &Connection, path: &str) -> Result<(), StoreError> {
    db.cache_flush().map_err(describe)?;
    let select = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
    let length = db.query_row(select, [], |row| number(row, 0)).map_err(describe)?;
    let growth = std::fs::metadata(path).map_or(0, |file| length.saturating_sub(file.len()));
    if growth > 0 && free_bytes(path).is_some_and(|free| free < growth + RESERVE) {
        return Err(StoreErrorKind::Other.with("its disk is full: make room for the whole copy, and run this again"));
    }
    Ok(())
}

/// Some file systems in user space report no size at all.
#[cfg(unix)]
fn free_bytes(path: &str) -> Option<u64> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(not(unix))]
const fn free_bytes(_: &str) -> Option<u64> {
    None
}
