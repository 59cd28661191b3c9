//! The same store for openraft 0.9, which the programs of 0.2.0 use. Both versions give their types the same bytes.

use std::fmt::{Debug, Display};
use std::ops::RangeBounds;

use bytes::Bytes;
use cluster_raft::RaftId;
use cluster_raft::openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use cluster_raft::openraft::{
    AnyError, Entry, EntryPayload, ErrorSubject, ErrorVerb, LogId, LogState, OptionalSend, RaftLogReader,
    RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError, StorageIOError, StoredMembership, Vote,
};
use cluster_raft::v0_10::openraft as new;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::log::{self, Log};
use super::machine::{self, Machine};
use super::scratch::Scratch;
use crate::change::{Nothing, Outcome, Types};

type Stored<T> = Result<T, StorageError<RaftId>>;
type Meta = SnapshotMeta<RaftId, Nothing>;

fn failed(verb: ErrorVerb, error: impl Display) -> StorageError<RaftId> {
    StorageIOError::new(ErrorSubject::Store, verb, AnyError::error(error)).into()
}

fn unread(error: impl Display) -> StorageError<RaftId> {
    failed(ErrorVerb::Read, error)
}

fn unwritten(error: impl Display) -> StorageError<RaftId> {
    failed(ErrorVerb::Write, error)
}

/// The same value in the other version's type.
#[expect(clippy::result_large_err, reason = "openraft's own error, as its traits want it")]
fn recast<T: DeserializeOwned>(value: &impl Serialize) -> Stored<T> {
    super::read_record(&postcard::to_vec(value).map_err(unread)?).map_err(unread)
}

#[expect(clippy::result_large_err, reason = "openraft's own error, as its traits want it")]
fn to_new(entries: impl IntoIterator<Item = Entry<Types>>) -> Stored<Vec<log::Entry>> {
    let mut converted = Vec::new();
    for Entry { log_id, payload } in entries {
        let payload = match payload {
            EntryPayload::Normal(batch) => new::EntryPayload::Normal(batch),
            other => recast(&other)?,
        };
        converted.push(new::Entry { log_id: recast(&log_id)?, payload });
    }
    Ok(converted)
}

#[expect(clippy::result_large_err, reason = "openraft's own error, as its traits want it")]
fn to_old(entries: Vec<log::Entry>) -> Stored<Vec<Entry<Types>>> {
    let mut converted = Vec::new();
    for new::Entry { log_id, payload } in entries {
        let payload = match payload {
            new::EntryPayload::Normal(batch) => EntryPayload::Normal(batch),
            other => recast(&other)?,
        };
        converted.push(Entry { log_id: recast(&log_id)?, payload });
    }
    Ok(converted)
}

/// Every member writes the same state in the same way, so the last entry identifies a snapshot.
#[expect(clippy::result_large_err, reason = "openraft's own error, as its traits want it")]
fn old_snapshot(snapshot: machine::Snapshot) -> Stored<Snapshot<Types>> {
    let snapshot_id = snapshot.meta.last_log_id.map_or_else(|| "empty".to_owned(), |last| last.index.to_string());
    Ok(Snapshot { meta: Meta { snapshot_id, ..recast(&snapshot.meta)? }, snapshot: Box::new(snapshot.snapshot) })
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Stored<Vec<Entry<Types>>> {
        to_old(new::RaftLogReader::try_get_log_entries(self, range).await.map_err(unread)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Stored<Vec<Entry<Types>>> {
        to_old(new::RaftLogReader::limited_get_log_entries(self, start, end).await.map_err(unread)?)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let state = new::storage::RaftLogStorage::get_log_state(self).await.map_err(unread)?;
        let (last_purged_log_id, last_log_id) = recast(&(state.last_purged_log_id, state.last_log_id))?;
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<RaftId>) -> Stored<()> {
        new::storage::RaftLogStorage::save_vote(self, &recast(vote)?).await.map_err(unwritten)
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<RaftId>>> {
        recast(&new::RaftLogReader::read_vote(self).await.map_err(unread)?)
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = to_new(entries)?;
        // It returns when they are on the disk.
        new::storage::RaftLogStorage::append(self, entries, new::storage::IOFlushed::noop())
            .await
            .map_err(unwritten)?;
        self.sync().await.map_err(unwritten)?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<RaftId>) -> Stored<()> {
        self.truncate_from(since.index).await.map_err(unwritten)
    }

    async fn purge(&mut self, upto: LogId<RaftId>) -> Stored<()> {
        let upto = recast(&upto)?;
        new::storage::RaftLogStorage::purge(self, upto).await.map_err(unwritten)
    }
}

impl Machine {
    /// As [`value`](Self::value), with the error of openraft 0.9.
    ///
    /// # Errors
    /// The disk cannot be read.
    #[expect(clippy::result_large_err, reason = "openraft's own error")]
    pub async fn get(&self, key: String) -> Stored<Option<Bytes>> {
        self.value(key).await.map_err(unread)
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        old_snapshot(new::RaftSnapshotBuilder::build_snapshot(self).await.map_err(unread)?)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<RaftId>>, StoredMembership<RaftId, Nothing>)> {
        recast(&new::storage::RaftStateMachine::applied_state(self).await.map_err(unread)?)
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<Vec<Outcome>>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = to_new(entries)?;
        self.apply_all(entries).await.map_err(unwritten)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Scratch>> {
        self.room().await.map(Box::new).map_err(unwritten)
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Box<Scratch>) -> Stored<()> {
        let meta = recast(meta)?;
        new::storage::RaftStateMachine::install_snapshot(self, &meta, *snapshot).await.map_err(unwritten)
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        let held = new::storage::RaftStateMachine::get_current_snapshot(self).await.map_err(unread)?;
        held.map(old_snapshot).transpose()
    }
}
