//! The state machine: the result of applying the log.

use std::io::Seek;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use cluster_raft::RaftId;
use cluster_raft::openraft::storage::RaftStateMachine;
use cluster_raft::openraft::{
    Entry, EntryPayload, ErrorSubject, ErrorVerb, LogId, OptionalSend, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageError, StoredMembership,
};
use redb::{Durability, ReadTransaction, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use super::scratch::{Blocking, Scratch};
use super::{Failure, Store, note, set_note, state};
use crate::change::{Nothing, Outcome, Types};

type Membership = StoredMembership<RaftId, Nothing>;

const APPLIED: &str = "applied";
const MEMBERSHIP: &str = "membership";

/// How many changes a watcher may fall behind.
const WATCHED: usize = 1_024;

/// A changed key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The log entry that changed it.
    pub index: u64,
    /// The key.
    pub key: String,
    /// The new value; `None` if the key was removed.
    pub value: Option<Bytes>,
}

/// The keys and values of a [`Store`]. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Machine {
    store: Store,
    seen: broadcast::Sender<Seen>,
    /// The latest snapshot built or received, for members that need one. Locked only briefly.
    snapshot: Arc<Mutex<Option<Made>>>,
}

/// A snapshot and its data.
type Made = (SnapshotMeta<RaftId, Nothing>, Arc<Scratch>);

impl Machine {
    pub(super) fn new(store: Store) -> Self {
        Self { store, seen: broadcast::Sender::new(WATCHED), snapshot: Arc::default() }
    }

    /// The value of a key at this node, as of the last applied entry.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub async fn get(&self, key: String) -> Result<Option<Bytes>, StorageError<RaftId>> {
        self.store.read(ErrorSubject::StateMachine, move |transaction| state::get(transaction, &key)).await
    }

    /// Receives every change from now on.
    #[must_use]
    pub fn watch(&self) -> broadcast::Receiver<Seen> {
        self.seen.subscribe()
    }

    async fn keep(
        &self,
        meta: SnapshotMeta<RaftId, Nothing>,
        data: Scratch,
    ) -> Result<Snapshot<Types>, StorageError<RaftId>> {
        let data = Arc::new(data);
        {
            // A later snapshot may have been installed while this one was built.
            let mut held = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
            if held.as_ref().is_none_or(|(held, _data)| held.last_log_id <= meta.last_log_id) {
                *held = Some((meta.clone(), Arc::clone(&data)));
            }
        }
        snapshot(meta, &data).await
    }
}

async fn snapshot(
    meta: SnapshotMeta<RaftId, Nothing>,
    data: &Scratch,
) -> Result<Snapshot<Types>, StorageError<RaftId>> {
    let reading =
        |error| StorageError::from_io_error(ErrorSubject::Snapshot(Some(meta.signature())), ErrorVerb::Read, error);
    let again = data.again().await.map_err(reading)?;
    Ok(Snapshot { meta, snapshot: Box::new(again) })
}

fn applied(transaction: &ReadTransaction) -> Result<(Option<LogId<RaftId>>, Membership), Failure> {
    Ok((note(transaction, APPLIED)?, note(transaction, MEMBERSHIP)?))
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError<RaftId>> {
        let dir = self.store.dir.clone();
        let build = move |transaction: &ReadTransaction| {
            let (last_log_id, last_membership) = applied(transaction)?;
            let mut data = Blocking::new(dir.as_deref())?;
            state::save(transaction, &mut data)?;
            data.rewind()?;
            // Every member writes the same state in the same way, so an interrupted transfer can continue from another
            // member.
            let snapshot_id = last_log_id.map_or_else(|| "empty".to_owned(), |last| last.index.to_string());
            Ok((SnapshotMeta { last_log_id, last_membership, snapshot_id }, data))
        };
        let (meta, data) = self.store.read(ErrorSubject::Snapshot(None), build).await?;
        self.keep(meta, data.into()).await
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId<RaftId>>, Membership), StorageError<RaftId>> {
        self.store.read(ErrorSubject::StateMachine, applied).await
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Vec<Outcome>>, StorageError<RaftId>>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let apply = move |transaction: &WriteTransaction| {
            let (mut outcomes, mut seen, mut last) = (Vec::with_capacity(entries.len()), Vec::new(), None);
            for Entry { log_id, payload } in entries {
                last = Some(log_id);
                let mut of_entry = Vec::new();
                match payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Membership(membership) => {
                        set_note(transaction, MEMBERSHIP, &Membership::new(Some(log_id), membership))?;
                    }
                    EntryPayload::Normal(batch) => {
                        for write in batch.0 {
                            let (outcome, changed) = state::apply(transaction, log_id.index, write)?;
                            of_entry.push(outcome);
                            seen.extend(changed.map(|(key, value)| Seen { index: log_id.index, key, value }));
                        }
                    }
                }
                outcomes.push(of_entry);
            }
            set_note(transaction, APPLIED, &last)?;
            Ok((outcomes, seen))
        };
        let (outcomes, seen) = self.store.write(ErrorSubject::StateMachine, Durability::None, apply).await?;
        for change in seen {
            // Fails if there are no watchers.
            let _ = self.seen.send(change);
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Scratch>, StorageError<RaftId>> {
        let dir = self.store.dir.clone();
        let new = move |_db: &redb::Database| Ok(Blocking::new(dir.as_deref())?);
        let scratch = self.store.run((ErrorSubject::Snapshot(None), ErrorVerb::Write), new).await?;
        Ok(Box::new(scratch.into()))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<RaftId, Nothing>,
        snapshot: Box<Scratch>,
    ) -> Result<(), StorageError<RaftId>> {
        let (mut data, installed) = (snapshot.into_blocking().await, meta.clone());
        let install = move |transaction: &WriteTransaction| {
            state::load(transaction, &mut data)?;
            set_note(transaction, MEMBERSHIP, &installed.last_membership)?;
            set_note(transaction, APPLIED, &installed.last_log_id)?;
            data.rewind()?;
            Ok(data)
        };
        let subject = ErrorSubject::Snapshot(Some(meta.signature()));
        let data = self.store.write(subject, Durability::Immediate, install).await?;
        self.keep(meta.clone(), data.into()).await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError<RaftId>> {
        let held = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match held {
            Some((meta, data)) => snapshot(meta, &data).await.map(Some),
            // After a start, a snapshot is built when a member needs one.
            None => Ok(None),
        }
    }
}
