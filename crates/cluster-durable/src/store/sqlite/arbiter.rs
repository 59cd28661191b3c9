//! Applies a node's [`Heartbeat`] to SQLite within the caller's transaction.
//!
//! The steps follow the order of the heartbeat's fields, whose documentation is the specification. PostgreSQL's
//! `durable_arbitrate` and the simulated store must do the same, which `conformance/arbitration.rs` checks.
//!
//! The *arbiter* decides which node owns each shard: either the store, or the cluster's voters. A node's *beat* counts
//! its heartbeats, and its shards are free once its row is deleted. The *revision* rises when a row is deleted or gets
//! a body, and a row's `since` is the revision of its creation.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension as _, Result};

use super::{blob, number};
use crate::store::{Arbiter, Claim, Group, Heartbeat, NodeRow, Ruling};

pub(super) fn arbitrate(db: &Connection, heartbeat: &Heartbeat, clock_us: u64) -> Result<Ruling> {
    let id = heartbeat.id as i64;
    let body = heartbeat.body.as_deref();
    if heartbeat.is_new {
        db.execute("INSERT OR IGNORE INTO durable_nodes VALUES (?, ?, 0, 0, ?)", (id, &heartbeat.name, body))?;
    }
    let previous = beat_of(db, heartbeat.id)?;
    // The node was evicted, or a later heartbeat has overtaken this one.
    if previous.is_none_or(|previous| previous >= heartbeat.beat) {
        return Ok(Ruling { previous, ..Ruling::default() });
    }
    db.prepare_cached("UPDATE durable_nodes SET beat = ?, body = coalesce(?, body) WHERE id = ?")?.execute((
        heartbeat.beat as i64,
        body,
        id,
    ))?;
    for (group, shard) in &heartbeat.released {
        db.prepare_cached("UPDATE durable_owners SET node = NULL WHERE group_id = ? AND shard = ? AND node = ?")?
            .execute((group.id, shard, id))?;
    }
    for group in &heartbeat.adopted {
        let adopt = "INSERT OR IGNORE INTO durable_owners SELECT group_id, shard, NULL, token FROM durable_shards
            WHERE group_id = ?";
        db.execute(adopt, [group.id])?;
    }
    let mut has_changed = body.is_some();
    for (id, beat) in &heartbeat.evicted {
        has_changed |=
            db.execute("DELETE FROM durable_nodes WHERE id = ? AND beat <= ?", [*id as i64, *beat as i64])? > 0;
    }
    let stored = db.prepare_cached("SELECT revision FROM durable_revision")?.query_row([], |row| number(row, 0));
    let mut revision = stored.optional()?.unwrap_or(0);
    if has_changed {
        revision = clock_us.max(revision + 1);
        db.execute("INSERT OR REPLACE INTO durable_revision VALUES (1, ?)", [revision as i64])?;
        db.execute("UPDATE durable_nodes SET since = ? WHERE id = ? AND since = 0", [revision as i64, id])?;
    }
    let floor = heartbeat.token_floor.max(clock_us);
    let tokens = heartbeat.claimed.iter().map(|it| claim(db, id, it, floor)).collect::<Result<_>>()?;
    let arbiters = heartbeat.asked.iter().map(|group| arbiter_of(db, *group)).collect::<Result<_>>()?;
    let rows = (heartbeat.revision != Some(revision)).then(|| all_rows(db)).transpose()?;
    let mut beats = BTreeMap::new();
    for id in rows.as_ref().map_or_else(|| heartbeat.watched.clone(), |rows| rows.keys().copied().collect()) {
        beats.extend(beat_of(db, id)?.map(|beat| (id, beat)));
    }
    Ok(Ruling { previous, tokens, arbiters, revision, rows, beats })
}

fn beat_of(db: &Connection, id: u64) -> Result<Option<u64>> {
    db.prepare_cached("SELECT beat FROM durable_nodes WHERE id = ?")?
        .query_row([id as i64], |row| number(row, 0))
        .optional()
}

/// Gives node `id` the shard, and returns its new fencing token. Refuses if another node with a row holds the shard,
/// unless `claim.after` is that node's token, which shows a hand-over.
fn claim(db: &Connection, id: i64, claim: &Claim, floor: u64) -> Result<Option<u64>> {
    let mut update = db.prepare_cached(
        "UPDATE durable_owners SET node = ?1,
            token = 1 + max(token, ?2, coalesce((SELECT token FROM durable_shards WHERE group_id = ?3 AND shard = ?4), 0))
        WHERE group_id = ?3 AND shard = ?4
            AND (node = ?1 OR token = ?5 OR NOT EXISTS (SELECT 1 FROM durable_nodes WHERE id = node))
        RETURNING token",
    )?;
    let values = (id, floor as i64, claim.group.id, claim.shard, claim.after.map(|token| token as i64));
    update.query_row(values, |row| number(row, 0)).optional()
}

/// A group has entries for its owners once the store has adopted it. Without them, a token must have come from voters.
fn arbiter_of(db: &Connection, group: Group) -> Result<Option<Arbiter>> {
    if db.prepare_cached("SELECT 1 FROM durable_owners WHERE group_id = ?")?.exists([group.id])? {
        return Ok(Some(Arbiter::Store));
    }
    let was_served =
        db.prepare_cached("SELECT 1 FROM durable_shards WHERE group_id = ? AND token > 0")?.exists([group.id])?;
    Ok(was_served.then_some(Arbiter::Voters))
}

fn all_rows(db: &Connection) -> Result<BTreeMap<u64, NodeRow>> {
    db.prepare_cached("SELECT id, since, body FROM durable_nodes")?
        .query_map([], |row| Ok((number(row, 0)?, NodeRow { since: number(row, 1)?, body: blob(row, 2)? })))?
        .collect()
}
