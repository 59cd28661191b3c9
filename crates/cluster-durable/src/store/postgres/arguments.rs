//! Encodes the arguments of the procedures in `migrations/postgres`.
//!
//! A list of rows goes as parallel arrays, one for each field, so that a whole batch is one call. Arguments are passed
//! by position: each `of_` function must keep the order of its procedure's parameters.
//!
//! A new argument needs a procedure in a new migration, which `schema.rs` lists and `postgres.rs` calls.
#![deny(clippy::cast_possible_truncation)]

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio_postgres::types::{ToSql, Type};

use crate::store::{Commit, Group, Now, Position, Scans, pointers};

/// The arguments of a statement, with their types.
#[derive(Default)]
pub(super) struct Arguments<'a>(pub(super) Vec<(Box<dyn ToSql + Send + Sync + 'a>, Type)>);

impl<'a> Arguments<'a> {
    pub(super) fn with(mut self, value: impl ToSql + Send + Sync + 'a, kind: Type) -> Self {
        self.0.push((Box::new(value), kind));
        self
    }

    pub(super) fn of(group: Group) -> Self {
        Self::default().int(group.id)
    }

    pub(super) fn int(self, value: u32) -> Self {
        self.with(value as i32, Type::INT4)
    }

    pub(super) fn bigint(self, value: u64) -> Self {
        self.with(value as i64, Type::INT8)
    }

    pub(super) fn ints(self, values: impl Iterator<Item = u32>) -> Self {
        self.with(Vec::from_iter(values.map(|value| value as i32)), Type::INT4_ARRAY)
    }

    pub(super) fn bigints(self, values: impl Iterator<Item = u64>) -> Self {
        self.with(Vec::from_iter(values.map(|value| value as i64)), Type::INT8_ARRAY)
    }

    pub(super) fn byteas(self, values: impl Iterator<Item = impl Into<Option<&'a [u8]>>>) -> Self {
        self.with(Vec::from_iter(values.map(Into::into)), Type::BYTEA_ARRAY)
    }

    fn positions(self, positions: impl Iterator<Item = &'a Position> + Clone) -> Self {
        self.ints(positions.clone().map(|at| at.shard))
            .bigints(positions.clone().map(|at| at.due))
            .byteas(positions.map(|at| &at.id[..]))
    }

    fn now(self, now: Now) -> Self {
        self.bigint(now.timers).bigint(now.plain)
    }
}

/// The arguments of `durable_due_from_floors`. A scan's *reach* is the most rows that it may look at.
pub(super) fn of_scans(group: Group, all: &Scans) -> Arguments<'_> {
    let scans = all.scans.iter();
    let earlier_from = Vec::from_iter(scans.clone().map(|scan| scan.earlier_from.map(|due| due as i64)));
    let bytes_max = Vec::from_iter(scans.clone().map(|scan| i64::try_from(scan.bytes_max?).ok()));
    let int = |count: usize| i32::try_from(count).unwrap_or(i32::MAX).cast_unsigned();
    Arguments::of(group)
        .positions(scans.clone().map(|scan| &scan.after))
        .byteas(scans.clone().map(|scan| scan.key.as_deref().map(str::as_bytes)))
        .ints(scans.clone().map(|scan| int(scan.limit as usize)))
        .ints(scans.clone().map(|scan| int(all.reach(scan))))
        .with(earlier_from, Type::INT8_ARRAY)
        .now(all.now)
        .byteas(all.skipped.iter().map(String::as_bytes))
        .with(bytes_max, Type::INT8_ARRAY)
        .ints((1..).zip(scans.clone()).filter(|(_, scan)| scan.renews_floor).map(|(index, _)| index))
        .bigints(scans.clone().map(|scan| scan.floor.map_or(0, |floor| floor.epoch)))
        .bigints(scans.map(|scan| scan.floor.map_or(0, |floor| floor.due)))
}

/// The rows of one kind in all commits, each with the index of its commit, counted from 1.
fn rows<'a, I: IntoIterator>(commits: &'a [Arc<Commit>], of: impl Fn(&'a Commit) -> I) -> (Vec<u32>, Vec<I::Item>) {
    (1..).zip(commits).flat_map(|(index, commit)| of(commit).into_iter().map(move |row| (index, row))).unzip()
}

/// The arguments of `durable_commit_ranged`. *Pointers* are further rows among the receipts, which index them by key.
pub(super) fn of_commits(group: Group, commits: &[Arc<Commit>]) -> Arguments<'_> {
    let (state_of, states) = rows(commits, |commit| &commit.states);
    let (receipt_of, receipts) = rows(commits, pointers::rows);
    let (consumed_of, consumed) = rows(commits, |commit| &commit.consumed);
    // Each row deletes a key's messages whose ids have the prefix. An empty prefix is an erasure, which also needs the
    // bound of the key's pointers to empty its receipts. A named timer has a range of ids, for its index.
    let (withdrawn_of, withdrawn) = rows(commits, |commit| {
        commit.withdrawn().map(|(key, prefix)| {
            let pointers = prefix.is_empty().then(|| pointers::head(commit, key).to_vec());
            (key, prefix, commit.settings_of(prefix), pointers)
        })
    });
    // The sweep locks the pointers of erased keys in the order of their ids. Any other order could deadlock with it.
    let mut withdrawals = Vec::from_iter(withdrawn_of.into_iter().zip(withdrawn));
    withdrawals.sort_by(|(_, (.., one)), (_, (.., other))| one.cmp(other));
    let (withdrawn_of, withdrawn): (Vec<_>, Vec<_>) = withdrawals.into_iter().unzip();
    let ranges = withdrawn.iter().map(|(_, _, ids, _)| ids.clone().map(|ids| (ids.start, ids.end)).unzip());
    let (withdrawn_from, withdrawn_before): (Vec<_>, Vec<_>) = ranges.unzip();
    let (sent_of, sent) = rows(commits, |commit| commit.messages(group));
    let (sent_groups, sent): (Vec<_>, Vec<_>) = sent.into_iter().unzip();
    // The server checks that each other group that gets a message is still the same.
    let receivers = commits.iter().flat_map(|commit| &commit.forwarded).map(|(receiver, _)| receiver);
    let receivers = BTreeSet::from_iter(receivers.map(|it| [it.id.into(), it.shards.into(), it.origin]));
    Arguments::of(group)
        .ints(commits.iter().map(|commit| commit.shard))
        .bigints(commits.iter().map(|commit| commit.head.token))
        .bigints(commits.iter().map(|commit| commit.expected))
        .bigints(commits.iter().map(|commit| commit.head.sequence))
        .bigints(commits.iter().map(|commit| commit.head.clock))
        .bigints(commits.iter().map(|commit| commit.version.into()))
        .ints(state_of.into_iter())
        .byteas(states.iter().map(|(key, _)| key.as_bytes()))
        .byteas(states.iter().map(|(_, state)| state.as_deref()))
        .ints(receipt_of.into_iter())
        .bigints(receipts.iter().map(|(_, expires, _)| *expires))
        .with(Vec::from_iter(receipts.iter().map(|(id, ..)| id.to_vec())), Type::BYTEA_ARRAY)
        .byteas(receipts.iter().map(|(.., body)| *body))
        .ints(consumed_of.into_iter())
        .bigints(consumed.iter().map(|position| position.due))
        .byteas(consumed.iter().map(|position| &position.id[..]))
        .ints(withdrawn_of.into_iter())
        .byteas(withdrawn.iter().map(|(key, ..)| key.as_bytes()))
        .byteas(withdrawn.iter().map(|(_, prefix, ..)| *prefix))
        .with(Vec::from_iter(withdrawn.into_iter().map(|(.., pointers)| pointers)), Type::BYTEA_ARRAY)
        .with(withdrawn_from, Type::BYTEA_ARRAY)
        .with(withdrawn_before, Type::BYTEA_ARRAY)
        .ints(sent_of.into_iter())
        .ints(sent_groups.iter().map(|group| group.id))
        .positions(sent.iter().map(|message| &message.position))
        .byteas(sent.iter().map(|message| message.key.as_bytes()))
        .ints(sent.iter().map(|message| message.failures))
        .byteas(sent.iter().map(|message| &message.body[..]))
        .bigints(receivers.into_iter().flatten())
}
