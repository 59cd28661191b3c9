//! The log: entries that are committed, or may be.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use cluster_raft::openraft::alias::{EntryOf, LogIdOf, VoteOf};
use cluster_raft::openraft::storage::{IOFlushed, RaftLogStorage};
use cluster_raft::openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use redb::{Durability, ReadTransaction, ReadableTable, WriteTransaction};

use super::unsynced::ENTRIES;
use super::{Failure, Store, note, read_record, set_note};
use crate::change::LogTypes;

pub(super) type Entry = EntryOf<LogTypes>;

/// Bytes of entries that fill one append.
const APPEND_LEN: usize = 1024 * 1024;

const VOTE: &str = "vote";
/// The last entry removed from the start of the log.
const PURGED: &str = "purged";

/// The log of a [`Store`].
#[derive(Debug, Clone)]
pub struct Log(Store);

type Range = (Bound<u64>, Bound<u64>);

impl Log {
    pub(super) const fn new(store: Store) -> Self {
        Self(store)
    }

    /// Reads the entries of a range, and stops after the one that brings their size to `enough` bytes.
    async fn entries(&self, range: Range, enough: usize) -> io::Result<Vec<Entry>> {
        let recent = self.0.tail().get(range);
        if let Some(recent) = recent {
            return decode(recent.into_iter().map(Ok), enough).map_err(io::Error::other);
        }
        self.sync().await?;
        let read = move |transaction: &ReadTransaction| match transaction.open_table(ENTRIES) {
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(Vec::new()),
            table => decode(table?.range(range)?.map(|found| Ok(Bytes::copy_from_slice(found?.1.value()))), enough),
        };
        self.0.read(read).await
    }

    /// Returns once all appended entries are on the disk. Whatever else reads or writes the log there comes after this.
    async fn sync(&self) -> io::Result<()> {
        self.0.sync().await
    }
}

fn decode(stored: impl Iterator<Item = Result<Bytes, Failure>>, enough: usize) -> Result<Vec<Entry>, Failure> {
    let (mut entries, mut len) = (Vec::new(), 0);
    for bytes in stored {
        let bytes = bytes?;
        entries.push(read_record(&bytes)?);
        len += bytes.len();
        if len >= enough {
            break;
        }
    }
    Ok(entries)
}

impl RaftLogReader<LogTypes> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        self.entries((range.start_bound().cloned(), range.end_bound().cloned()), usize::MAX).await
    }

    /// Openraft asks for up to 300 entries for each append, however large they are, and most would not be sent soon.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries((Bound::Included(start), Bound::Excluded(end)), APPEND_LEN).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<LogTypes>>> {
        self.0.read(|transaction| note(transaction, VOTE)).await
    }
}

/// The committed index is not saved. The last applied entry is, in the same file, and the leader provides the rest.
impl RaftLogStorage<LogTypes> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<LogTypes>> {
        self.sync().await?;
        let read = |transaction: &ReadTransaction| {
            let last_purged_log_id: Option<LogIdOf<LogTypes>> = note(transaction, PURGED)?;
            let last = match transaction.open_table(ENTRIES) {
                Err(redb::TableError::TableDoesNotExist(_)) => None,
                table => match table?.last()? {
                    Some((_index, entry)) => Some(read_record::<Entry>(entry.value())?.log_id),
                    None => None,
                },
            };
            Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
        };
        self.0.read(read).await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<LogTypes>) -> io::Result<()> {
        let vote = Some(*vote);
        self.sync().await?;
        self.0.write(Durability::Immediate, move |transaction| set_note(transaction, VOTE, &vote)).await
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<LogTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encode = |entry: Entry| Ok((entry.log_id.index, Bytes::from(postcard::to_vec(&entry)?)));
        let entries = entries.into_iter().map(encode).collect::<Result<Vec<_>, Failure>>().map_err(io::Error::other)?;
        self.0.tail().extend(entries.clone());
        let waiting = self.0.unsynced.push((entries, flushed));
        if self.0.dir.is_none() || waiting.is_some_and(|len| len >= APPEND_LEN) {
            return self.sync().await;
        }
        if waiting.is_none() {
            self.0.begin_sync();
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<LogTypes>>) -> io::Result<()> {
        self.sync().await?;
        self.0.tail().clear();
        let truncate = move |transaction: &WriteTransaction| {
            transaction.open_table(ENTRIES)?.retain_in(last.next_index().., |_index, _entry| false)?;
            Ok(())
        };
        self.0.write(Durability::Immediate, truncate).await
    }

    /// Needs no sync, because the file preserves the order of writes: after a power cut, it contains an older state and
    /// the matching log.
    async fn purge(&mut self, upto: LogIdOf<LogTypes>) -> io::Result<()> {
        self.sync().await?;
        self.0.tail().clear();
        let purge = move |transaction: &WriteTransaction| {
            transaction.open_table(ENTRIES)?.retain_in(..=upto.index, |_index, _entry| false)?;
            set_note(transaction, PURGED, &Some(upto))
        };
        self.0.write(Durability::None, purge).await
    }
}
