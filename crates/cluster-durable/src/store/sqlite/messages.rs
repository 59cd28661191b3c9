//! Reads the due messages from SQLite.
//!
//! A lazy cursor yields positions and keys in order, so the queries need no `LIMIT`. A body is read only for a message
//! that goes into the page.
//!
//! Timers and other messages are due by different clocks. The queries stop at the later clock, `now.latest()`, so each
//! row must still be compared with its own, `now.of(position)`.

use rusqlite::{Connection, Result, Row, params};

use super::{blob, number};
use crate::store::{Group, Message, Now, Page, Position, Scan, Scans};

const IN_SHARD: &str = "SELECT due, id, key FROM durable_messages
    WHERE group_id = ?1 AND shard = ?2 AND (due, id) > (?3, ?4) AND due <= ?5 ORDER BY due, id";

const OF_KEY: &str = "SELECT due, id, key FROM durable_messages
    WHERE group_id = ?1 AND key = ?2 AND (due, id) > (?3, ?4) AND due <= ?5 ORDER BY due, id";

type Rows<'a> = &'a mut dyn Iterator<Item = Result<(Position, String)>>;

/// Passes to `look` the positions and keys behind `after`, of one key or of the whole shard.
fn with_rows<T>(
    db: &Connection,
    group: Group,
    after: &Position,
    key: Option<&str>,
    now: Now,
    look: impl FnOnce(Rows<'_>) -> Result<T>,
) -> Result<T> {
    let (sql, which): (_, &dyn rusqlite::ToSql) = if key.is_some() { (OF_KEY, &key) } else { (IN_SHARD, &after.shard) };
    let row =
        |row: &Row<'_>| Ok((Position { shard: after.shard, due: number(row, 0)?, id: blob(row, 1)? }, row.get(2)?));
    let mut select = db.prepare_cached(sql)?;
    look(&mut select.query_map(params![group.id, which, after.due as i64, &after.id[..], now.latest() as i64], row)?)
}

/// The position and the key of the shard's first due message behind `after`.
pub(super) fn first(db: &Connection, group: Group, after: &Position, now: Now) -> Result<Option<(Position, String)>> {
    let is_early = |row: &Result<(Position, String)>| row.as_ref().is_ok_and(|(at, _)| at.due > now.of(at));
    with_rows(db, group, after, None, now, |mut rows| Iterator::find(&mut rows, |row| !is_early(row)).transpose())
}

/// Gives the queries to [`Scans::page`], which applies the limits. `earlier` finds a key's due messages up to the
/// scan's start, so that the owner can keep their order.
pub(super) fn page(db: &Connection, group: Group, scans: &Scans, scan: &Scan) -> Result<Page> {
    let now = scans.now;
    let read = |position: Position, key| {
        let (failures, body) = db
            .prepare_cached(
                "SELECT failures, body FROM durable_messages WHERE group_id = ? AND shard = ? AND due = ? AND id = ?",
            )?
            .query_row((group.id, position.shard, position.due as i64, &position.id[..]), |row| {
                Ok((row.get(0)?, blob(row, 1)?))
            })?;
        Ok(Message { position, key, failures, body })
    };
    let earlier = |key: &str, from| with_rows(db, group, &from, Some(key), now, |rows| scans.earlier_ids(scan, rows));
    with_rows(db, group, &scan.after, scan.key.as_deref(), now, |rows| scans.page(scan, rows, read, earlier))
}
