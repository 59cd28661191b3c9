//! The log: entries that are committed, or may be.

use std::fmt::Debug;
use std::ops::RangeBounds;

use cluster_raft::RaftId;
use cluster_raft::openraft::storage::{LogFlushed, RaftLogStorage};
use cluster_raft::openraft::{
    Entry, ErrorSubject, LogId, LogState, OptionalSend, RaftLogId, RaftLogReader, StorageError, Vote,
};
use redb::{Durability, ReadTransaction, ReadableTable, TableDefinition};

use super::{Failure, Store, note, set_note};
use crate::change::Types;

/// Entries by index.
const ENTRIES: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("log");

/// Bytes of entries that fill one append.
const APPEND_LEN: usize = 1024 * 1024;

const VOTE: &str = "vote";
/// The last entry removed from the start of the log.
const PURGED: &str = "purged";

/// The log of a [`Store`].
#[derive(Debug, Clone)]
pub struct Log(Store);

impl Log {
    pub(super) const fn new(store: Store) -> Self {
        Self(store)
    }
}

/// Reads the entries of a range, and stops after the one that brings their size to `enough` bytes.
fn entries(
    transaction: &ReadTransaction,
    range: impl RangeBounds<u64>,
    enough: usize,
) -> Result<Vec<Entry<Types>>, Failure> {
    let table = match transaction.open_table(ENTRIES) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        table => table?,
    };
    let (mut entries, mut len) = (Vec::new(), 0);
    for found in table.range((range.start_bound().cloned(), range.end_bound().cloned()))? {
        let (_index, bytes) = found?;
        entries.push(postcard::from_bytes(bytes.value())?);
        len += bytes.value().len();
        if len >= enough {
            break;
        }
    }
    Ok(entries)
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry<Types>>, StorageError<RaftId>> {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        self.0.read(ErrorSubject::Logs, move |transaction| entries(transaction, range, usize::MAX)).await
    }

    /// Openraft asks for up to 300 entries for each append, however large they are. Reading them all can take longer
    /// than an election timeout, in which the follower hears nothing, and most of them would not be sent.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry<Types>>, StorageError<RaftId>> {
        self.0.read(ErrorSubject::Logs, move |transaction| entries(transaction, start..end, APPEND_LEN)).await
    }
}

/// The committed index is not saved. The last applied entry is, in the same file, and the leader provides the rest.
/// A leader that has restarted must commit its log again before it reads; `RaftNode::ensure_linearizable` waits for that.
impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<RaftId>> {
        let read = |transaction: &ReadTransaction| {
            let last_purged_log_id: Option<LogId<RaftId>> = note(transaction, PURGED)?;
            let last = match transaction.open_table(ENTRIES) {
                Err(redb::TableError::TableDoesNotExist(_)) => None,
                table => match table?.last()? {
                    Some((_index, entry)) => Some(postcard::from_bytes::<Entry<Types>>(entry.value())?.log_id),
                    None => None,
                },
            };
            Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
        };
        self.0.read(ErrorSubject::Logs, read).await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<RaftId>) -> Result<(), StorageError<RaftId>> {
        let vote = Some(*vote);
        let save = move |transaction: &redb::WriteTransaction| set_note(transaction, VOTE, &vote);
        self.0.write(ErrorSubject::Vote, Durability::Immediate, save).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<RaftId>>, StorageError<RaftId>> {
        self.0.read(ErrorSubject::Vote, |transaction| note(transaction, VOTE)).await
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Result<(), StorageError<RaftId>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let append = move |transaction: &redb::WriteTransaction| {
            let mut table = transaction.open_table(ENTRIES)?;
            for entry in &entries {
                table.insert(entry.get_log_id().index, postcard::to_allocvec(entry)?.as_slice())?;
            }
            Ok(())
        };
        self.0.write(ErrorSubject::Logs, Durability::Immediate, append).await?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<RaftId>) -> Result<(), StorageError<RaftId>> {
        let truncate = move |transaction: &redb::WriteTransaction| {
            transaction.open_table(ENTRIES)?.retain_in(since.index.., |_index, _entry| false)?;
            Ok(())
        };
        self.0.write(ErrorSubject::Logs, Durability::Immediate, truncate).await
    }

    /// Needs no sync, because the file preserves the order of writes: after a power cut, it contains an older state and
    /// the matching log.
    async fn purge(&mut self, upto: LogId<RaftId>) -> Result<(), StorageError<RaftId>> {
        let purge = move |transaction: &redb::WriteTransaction| {
            transaction.open_table(ENTRIES)?.retain_in(..=upto.index, |_index, _entry| false)?;
            set_note(transaction, PURGED, &Some(upto))
        };
        self.0.write(ErrorSubject::Logs, Durability::None, purge).await
    }
}
