//! The state machine: the result of applying the log.

use std::io::{self, Seek};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use cluster_raft::openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use cluster_raft::openraft::storage::{EntryResponder, RaftStateMachine};
use cluster_raft::openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use futures_util::{Stream, TryStreamExt};
use redb::{Durability, ReadTransaction, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use super::log::Entry;
use super::scratch::{Blocking, Scratch};
use super::{Failure, Store, note, set_note, state};
use crate::change::{LogTypes, Outcome};

type Membership = StoredMembershipOf<LogTypes>;
type Meta = SnapshotMetaOf<LogTypes>;
type Snapshot = SnapshotOf<LogTypes, Scratch>;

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
type Made = (Meta, Arc<Scratch>);

impl Machine {
    pub(super) fn new(store: Store) -> Self {
        Self { store, seen: broadcast::Sender::new(WATCHED), snapshot: Arc::default() }
    }

    /// The value of a key at this node, as of the last applied entry.
    ///
    /// # Errors
    /// The disk cannot be read.
    pub async fn value(&self, key: String) -> io::Result<Option<Bytes>> {
        self.store.read(move |transaction| state::get(transaction, &key)).await
    }

    /// An empty place for a snapshot that arrives.
    pub fn room(&self) -> impl Future<Output = io::Result<Scratch>> + Send + use<> {
        let (store, dir) = (self.store.clone(), self.store.dir.clone());
        async move { store.run(move |_db| Ok(Blocking::new(dir.as_deref())?)).await.map(Scratch::from) }
    }

    /// Receives every change from now on.
    #[must_use]
    pub fn watch(&self) -> broadcast::Receiver<Seen> {
        self.seen.subscribe()
    }

    /// Waits until the log's last entries are written. Call it when Raft has ended.
    pub(crate) async fn finish(&self) {
        self.store.finish_syncs().await;
    }

    /// Applies the entries in one transaction, and returns the outcomes of each.
    async fn apply_all(&self, entries: Vec<Entry>) -> io::Result<Vec<Vec<Outcome>>> {
        let apply = move |transaction: &WriteTransaction| {
            let (mut outcomes, mut seen, mut last) = (Vec::with_capacity(entries.len()), Vec::new(), None);
            let mut tables = state::Tables::open(transaction)?;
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
                            let (outcome, changed) = tables.apply(log_id.index, write)?;
                            of_entry.push(outcome);
                            seen.extend(changed.map(|(key, value)| Seen { index: log_id.index, key, value }));
                        }
                    }
                }
                outcomes.push(of_entry);
            }
            if last.is_some() {
                set_note(transaction, APPLIED, &last)?;
            }
            Ok((outcomes, seen))
        };
        let (outcomes, seen) = self.store.write(Durability::None, apply).await?;
        for change in seen {
            // Fails if there are no watchers.
            let _ = self.seen.send(change);
        }
        Ok(outcomes)
    }

    async fn keep(&self, meta: Meta, data: Scratch) -> io::Result<Snapshot> {
        let data = Arc::new(data);
        {
            // A later snapshot may have been installed while this one was built.
            let mut held = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
            if held.as_ref().is_none_or(|(held, _data)| held.last_log_id <= meta.last_log_id) {
                *held = Some((meta.clone(), Arc::clone(&data)));
            }
        }
        Ok(Snapshot { meta, snapshot: data.again().await? })
    }
}

fn applied(transaction: &ReadTransaction) -> Result<(Option<LogIdOf<LogTypes>>, Membership), Failure> {
    Ok((note(transaction, APPLIED)?, note(transaction, MEMBERSHIP)?))
}

impl RaftSnapshotBuilder<LogTypes> for Machine {
    type SnapshotData = Scratch;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let dir = self.store.dir.clone();
        let build = move |transaction: &ReadTransaction| {
            let (last_log_id, last_membership) = applied(transaction)?;
            let mut data = Blocking::new(dir.as_deref())?;
            state::save(transaction, &mut data)?;
            data.rewind()?;
            Ok((Meta { last_log_id, last_membership }, data))
        };
        let (meta, data) = self.store.read(build).await?;
        self.keep(meta, data.into()).await
    }
}

impl RaftStateMachine<LogTypes> for Machine {
    type SnapshotData = Scratch;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<LogTypes>>, Membership)> {
        self.store.read(applied).await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<LogTypes>>> + Unpin + OptionalSend,
    {
        let (entries, writers): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        for (writer, outcomes) in writers.into_iter().zip(self.apply_all(entries).await?) {
            if let Some(writer) = writer {
                writer.send(outcomes);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: Scratch) -> io::Result<()> {
        let (mut data, installed) = (snapshot.into_blocking().await, meta.clone());
        let install = move |transaction: &WriteTransaction| {
            state::load(transaction, &mut data)?;
            set_note(transaction, MEMBERSHIP, &installed.last_membership)?;
            set_note(transaction, APPLIED, &installed.last_log_id)?;
            data.rewind()?;
            Ok(data)
        };
        let data = self.store.write(Durability::Immediate, install).await?;
        self.keep(meta.clone(), data.into()).await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let held = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match held {
            Some((meta, data)) => Ok(Some(Snapshot { meta, snapshot: data.again().await? })),
            // After a start, a snapshot is built when a member needs one.
            None => Ok(None),
        }
    }
}
