//! The store under test: numbered keys, whose value is their version.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::types::Seed;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{Channel, Cluster, TypedRequest};
use cluster_replicas::{Handoff, HandoffError, ReplicaError, Replicas, Store, StoreError};
use cluster_testkit::DiskFile;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(crate) const S: Duration = Duration::from_secs(1);

/// A key and a version, each followed by its complement so that a torn record is recognised.
const RECORD_LEN: usize = 32;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) key: u64,
    pub(crate) version: u64,
}

impl TypedRequest for Put {
    const CHANNEL: Channel = Channel(1);
    type Reply = ();
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Get(pub(crate) u64);

impl TypedRequest for Get {
    const CHANNEL: Channel = Channel(2);
    type Reply = Option<u64>;
}

pub(crate) async fn put(replicas: &Replicas, key: u64, version: u64) -> Result<(), ReplicaError> {
    replicas.write(key.to_le_bytes(), &Put { key, version }, 2 * S).await.map(drop)
}

pub(crate) async fn get(replicas: &Replicas, key: u64) -> Result<Option<u64>, ReplicaError> {
    let quorum = replicas.read(key.to_le_bytes(), &Get(key), 2 * S).await?;
    Ok(quorum.replies.into_iter().filter_map(|(_, version)| version).max())
}

#[derive(Debug, Default)]
pub(crate) struct Db {
    pub(crate) entries: Mutex<BTreeMap<u64, u64>>,
    /// Without one, the test keeps the entries across restarts.
    log: Option<DiskFile>,
    /// Makes each step take a random time, so that replies come in any order.
    jitter: Option<Seed>,
    steps: AtomicU64,
    /// A test that closes this with a write lock holds up the writes.
    pub(crate) gate: tokio::sync::RwLock<()>,
    pub(crate) copy_scans: AtomicU64,
    pub(crate) delete_scans: AtomicU64,
}

impl Db {
    pub(crate) async fn open(log: DiskFile, jitter: Seed) -> io::Result<Self> {
        log.set_len(log.len().await? / RECORD_LEN * RECORD_LEN).await?;
        log.sync().await?;
        let mut entries = BTreeMap::new();
        for record in log.read().await?.as_chunks::<8>().0.as_chunks::<4>().0 {
            match record.map(u64::from_le_bytes) {
                [key, not_key, version, not_version] if key != !not_key || version != !not_version => {}
                [key, _, 0, _] => drop(entries.remove(&key)),
                [key, _, version, _] => keep_higher(&mut entries, Put { key, version }),
            }
        }
        Ok(Self { entries: Mutex::new(entries), log: Some(log), jitter: Some(jitter), ..Self::default() })
    }

    /// Mostly a few milliseconds, and sometimes long enough for the layout to change.
    async fn take_time(&self) {
        if let Some(jitter) = self.jitter {
            let step = self.steps.fetch_add(2, Ordering::Relaxed);
            let longest_ms = if jitter.below(step, 20) == 0 { 800 } else { 20 };
            sleep(Duration::from_millis(jitter.below(step + 1, longest_ms))).await;
        }
    }

    /// Version 0 removes the key.
    async fn log(&self, puts: &[Put]) -> io::Result<()> {
        let Some(log) = &self.log else { return Ok(()) };
        let words = puts.iter().flat_map(|put| [put.key, !put.key, put.version, !put.version]);
        log.append(&Vec::from_iter(words.flat_map(u64::to_le_bytes))).await?;
        log.sync().await
    }

    async fn merge(&self, put: Put) -> io::Result<()> {
        self.take_time().await;
        drop(self.gate.read().await);
        self.log(&[put]).await?;
        keep_higher(&mut self.entries.lock(), put);
        self.take_time().await;
        Ok(())
    }

    pub(crate) fn snapshot(&self) -> Vec<Put> {
        self.entries.lock().iter().map(|(key, version)| Put { key: *key, version: *version }).collect()
    }

    pub(crate) async fn hand_off(self: Arc<Self>, handoff: Handoff) -> Result<(), HandoffError> {
        match handoff {
            Handoff::Copy(copier) => {
                self.copy_scans.fetch_add(1, Ordering::Relaxed);
                let snapshot = self.snapshot();
                self.take_time().await;
                for put in snapshot {
                    copier.send(put.key.to_le_bytes(), &put).await?;
                }
            }
            Handoff::Delete(keys) => {
                self.delete_scans.fetch_add(1, Ordering::Relaxed);
                self.take_time().await;
                let doomed = self.snapshot().into_iter().filter(|put| keys.contains(put.key.to_le_bytes()));
                self.log(&Vec::from_iter(doomed.map(|put| Put { version: 0, ..put }))).await?;
                self.entries.lock().retain(|key, _| !keys.contains(key.to_le_bytes()));
            }
        }
        Ok(())
    }

    pub(crate) async fn serve(self: &Arc<Self>, cluster: &Cluster, directory: &Path) -> Result<Store, StoreError> {
        let db = Arc::clone(self);
        let store = Replicas::new(cluster).store(directory, move |handoff| Arc::clone(&db).hand_off(handoff)).await?;
        self.answer(cluster, &store);
        Ok(store)
    }

    pub(crate) fn answer(self: &Arc<Self>, cluster: &Cluster, store: &Store) {
        let db = Arc::clone(self);
        let merge = move |_, put| {
            let db = Arc::clone(&db);
            async move { Ok(db.merge(put).await?) }
        };
        let db = Arc::clone(self);
        let find = move |_, Get(key)| {
            let db = Arc::clone(&db);
            async move {
                db.take_time().await;
                Ok(db.entries.lock().get(&key).copied())
            }
        };
        store.answer::<Put, _, _>(merge).unwrap();
        store.answer::<Get, _, _>(find).unwrap();
        cluster.router().open_to_clients(Put::CHANNEL);
        cluster.router().open_to_clients(Get::CHANNEL);
    }
}

fn keep_higher(entries: &mut BTreeMap<u64, u64>, Put { key, version }: Put) {
    let kept = entries.entry(key).or_default();
    *kept = version.max(*kept);
}
