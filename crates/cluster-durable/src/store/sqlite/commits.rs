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

const DELETE_BY_NAME: &str = "DELETE FROM durable_messages INDEXED BY durable_messages_by_name
    WHERE group_id = ?1 AND id >= ?3 AND id < ?4 AND +id >= x'05' AND key = ?2";

const DELETE_BY_KEY: &str = "DELETE FROM durable_messages INDEXED BY durable_messages_by_key
    WHERE key = ?2 AND group_id = ?1 AND (length(?3) = 0 OR substr(id, 1, length(?3)) = ?3)";

/// Returns the head afterwards.
pub(super) fn apply(db: &Connection, group: Group, commit: &Commit) -> Result<Head> {
    let before = head(db, group, commit.shard)?;
    if before.token != commit.head.token || before.sequence != commit.expected {
        return Ok(before);
    }
    set_head(db, group, commit.shard, commit.head)?;
    // A cancelled timer gives the prefix of its ids. An erased key gives an empty one, which matches all its messages.
    for (key, prefix) in commit.withdrawn() {
        match commit.settings_of(prefix) {
            Some(ids) => db.prepare_cached(DELETE_BY_NAME)?.execute((group.id, key, ids.start, ids.end))?,
            None => db.prepare_cached(DELETE_BY_KEY)?.execute((group.id, key, prefix))?,
        };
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

#[cfg(test)]
mod tests {
    use rusqlite::StatementStatus;

    use super::super::{migrate, number, open_group};
    use super::*;
    use crate::encoding::message_id;
    use crate::store::migrations::NewStore;
    use crate::store::{Bytes, Position};

    /// Sets 100 named timers of a key that has `others` timers, renews them and cancels them. Returns the steps of
    /// SQLite's virtual machine in all deletions.
    fn steps_beside(others: u64) -> i32 {
        let mut db = Connection::open_in_memory().unwrap();
        migrate(&mut db, "memory", NewStore::Unexpected).unwrap();
        let group = open_group(&db, "g", 1, 0).unwrap();
        let message = |id: Vec<u8>| {
            let position = Position { shard: 0, due: 9, id: id.into() };
            Message { position, key: "k".into(), failures: 0, body: Bytes::new() }
        };
        let names = Vec::from_iter((0..100).map(|name| message_id::timer_name("k", &name.to_string())));
        let settings = |turn| Vec::from_iter(names.iter().map(|name| message(message_id::named(name, 0, turn))));
        let other = |turn: u64| match turn % 2 {
            0 => message(message_id::numbered(message_id::TIMER, 0, 0, turn, 0)),
            _ => message(message_id::named(&message_id::timer_name("k", &format!("other {turn}")), 0, 0)),
        };
        for (expected, sent) in
            (0..).zip([(0..others).map(other).chain(settings(1)).collect(), settings(2), Vec::new()])
        {
            let head = Head { sequence: expected + 1, ..Head::default() };
            let cancelled = names.iter().map(|name| ("k".to_owned(), name.clone())).collect();
            let commit = Commit { expected, head, sent, cancelled, ..Commit::default() };
            assert_eq!(apply(&db, group, &commit).unwrap(), head);
        }
        let left = db.query_row("SELECT count(*) FROM durable_messages", [], |row| number(row, 0));
        assert_eq!(left.unwrap(), others);
        let steps = |text| db.prepare_cached(text).unwrap().get_status(StatementStatus::VmStep);
        steps(DELETE_BY_NAME) + steps(DELETE_BY_KEY)
    }

    #[test]
    fn a_named_timer_costs_the_same_whatever_other_messages_its_key_has() {
        let alone = steps_beside(0);
        assert!(alone > 0, "the deletions are counted");
        // Each of the 300 deletions may look at one more entry, to find the end of its range.
        assert!(steps_beside(1_000) <= alone + 300 * 2, "{alone} steps became {}", steps_beside(1_000));
    }
}
