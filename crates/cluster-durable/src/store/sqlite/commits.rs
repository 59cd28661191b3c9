//! Applies a [`Commit`] to SQLite within the caller's transaction, as a compare-and-set on the shard's head.
//!
//! Messages are deleted and receipts emptied before new ones are added, so a commit never withdraws its own rows.
//! PostgreSQL's procedure and the simulated store must do the same, which `conformance.rs` checks.
//!
//! The *head* has the owner's fencing token and a sequence. A *receipt* holds the reply to a request, for its repeats.
//! A *pointer* is a further row of the receipts' table, which leads from a key to a receipt. Its id is a prefix for the
//! key, the commit's sequence, and the receipt's id; `pointers::head` returns the first two.

use rusqlite::{Connection, OptionalExtension as _, Result, ffi, params};

use super::{blob, head, set_head};
use crate::store::{Commit, Group, Head, Message, pointers};

/// Returns the head afterwards.
pub(super) fn apply(db: &Connection, group: Group, commit: &Commit) -> Result<Head> {
    let before = head(db, group, commit.shard)?;
    if before.token != commit.head.token || before.sequence != commit.expected {
        return Ok(before);
    }
    set_head(db, group, commit.shard, commit.head)?;
    // A cancelled timer gives the prefix of its ids. An erased key gives an empty one, which matches all its messages.
    for (key, prefix) in commit.withdrawn() {
        db.prepare_cached(
            "DELETE FROM durable_messages INDEXED BY durable_messages_by_key
             WHERE key = ?2 AND group_id = ?1 AND (length(?3) = 0 OR substr(id, 1, length(?3)) = ?3)",
        )?
        .execute((group.id, key, prefix))?;
    }
    commit.erased.iter().try_for_each(|key| empty_receipts(db, group, &pointers::head(commit, key)))?;
    for (key, state) in &commit.states {
        match state {
            Some(state) => db
                .prepare_cached("INSERT INTO durable_states VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET body = ?3")?
                .execute((group.id, key, &state[..]))?,
            None => db
                .prepare_cached("DELETE FROM durable_states WHERE group_id = ? AND key = ?")?
                .execute((group.id, key))?,
        };
    }
    for (id, expires, body) in pointers::rows(commit) {
        let row = params![group.id, &id[..], commit.shard, expires as i64, body];
        db.prepare_cached("INSERT INTO durable_receipts VALUES (?, ?, ?, ?, ?)")?.execute(row)?;
    }
    for at in &commit.consumed {
        db.prepare_cached("DELETE FROM durable_messages WHERE group_id = ? AND shard = ? AND due = ? AND id = ?")?
            .execute((group.id, at.shard, at.due as i64, &at.id[..]))?;
    }
    commit.forwarded.iter().try_for_each(|(receiver, _)| check_receiver(db, *receiver))?;
    for (receiver, Message { position: at, key, failures, body }) in commit.messages(group) {
        let row = params![receiver.id, at.shard, at.due as i64, &at.id[..], key, failures, &body[..]];
        db.prepare_cached("INSERT INTO durable_messages VALUES (?, ?, ?, ?, ?, ?, ?)")?.execute(row)?;
    }
    // A group without such a row has version 1 of its entity.
    if commit.version > 1 {
        db.prepare_cached("INSERT OR IGNORE INTO durable_versions VALUES (?, ?)")?
            .execute((group.id, commit.version))?;
    }
    Ok(commit.head)
}

/// Deletes the key's pointers before `head`, and empties the receipts to which they point.
fn empty_receipts(db: &Connection, group: Group, head: &[u8]) -> Result<()> {
    let mut delete =
        db.prepare_cached("DELETE FROM durable_receipts WHERE group_id = ? AND id > ? AND id < ? RETURNING id")?;
    let deleted = delete.query_map((group.id, &head[..pointers::PREFIX_LEN], head), |row| blob(row, 0))?;
    for pointer in deleted.collect::<Result<Vec<_>>>()? {
        db.prepare_cached("UPDATE durable_receipts SET body = x'' WHERE group_id = ? AND id = ?")?
            .execute((group.id, pointer.get(pointers::HEAD_LEN..)))?;
    }
    Ok(())
}

/// Fails the transaction if the group to which a message is forwarded has been removed or replaced.
fn check_receiver(db: &Connection, Group { id, shards, origin }: Group) -> Result<()> {
    let mut select = db.prepare_cached("SELECT 1 FROM durable_groups WHERE id = ? AND shards = ? AND origin = ?")?;
    select.query_row((id, shards, origin as i64), |_| Ok(())).optional()?.ok_or_else(|| {
        let text = "the group that a message is for is no longer in the store";
        rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CONSTRAINT), Some(text.into()))
    })
}
