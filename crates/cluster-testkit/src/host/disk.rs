//! The disk of one host. Its contents survive every process until the disk is lost. It may be slow or full.

mod blocking;
mod files;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use cluster_manager::host::Storage;
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;

use crate::reachable;
use crate::scenario::DiskFault;
use files::Files as UserFiles;

pub use blocking::BlockingFile;
pub use user::{Disk, DiskFile};

/// The file in which every node of a world keeps its state.
pub(crate) const STATE_FILE: &str = "state.json";

/// An in-memory disk. Clones are the same disk.
#[derive(Debug, Clone)]
pub(crate) struct SimDisk(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Determines what survives each power cut.
    seed: Seed,
    files: Mutex<Files>,
    /// The files of the user's system.
    users: Mutex<UserFiles>,
    slow_by_ms: AtomicU64,
    full: AtomicBool,
}

#[derive(Debug, Default)]
struct Files {
    now: BTreeMap<PathBuf, Vec<u8>>,
    /// The previous contents of files whose last write was acknowledged but is not on the disk yet.
    before: BTreeMap<PathBuf, Option<Vec<u8>>>,
    fault: Option<DiskFault>,
    /// Files that lost some of their data and have not been set aside yet.
    damaged: BTreeSet<PathBuf>,
    /// Damaged files that were overwritten.
    lost: Vec<PathBuf>,
}

impl SimDisk {
    pub(crate) fn new(seed: Seed) -> Self {
        let (slow_by_ms, full) = (AtomicU64::new(0), AtomicBool::new(false));
        Self(Arc::new(Inner { seed, files: Mutex::default(), users: Mutex::default(), slow_by_ms, full }))
    }

    fn fault(&self) -> Option<DiskFault> {
        self.0.files.lock().fault
    }

    /// Loses everything on the disk.
    pub(crate) fn wipe(&self) {
        let mut files = self.0.files.lock();
        files.now.clear();
        files.before.clear();
        files.damaged.clear();
        self.0.users.lock().wipe();
    }

    /// Damaged files that were overwritten instead of being set aside, so their remaining data is gone.
    pub(crate) fn lost(&self) -> Vec<PathBuf> {
        self.0.files.lock().lost.clone()
    }

    /// Sets or clears a fault. Data that the previous fault held back is now on the disk.
    pub(crate) fn set_fault(&self, fault: Option<DiskFault>) {
        let mut files = self.0.files.lock();
        files.before.clear();
        files.fault = fault;
        self.0.users.lock().persist_acked();
    }

    /// The machine goes down: data that was not really on the disk is lost.
    pub(crate) fn go_down(&self) {
        let mut files = self.0.files.lock();
        let fault = files.fault;
        self.0.users.lock().go_down(fault, self.0.seed);
        for (path, before) in std::mem::take(&mut files.before) {
            match (fault, before) {
                (Some(DiskFault::TornWrite), _) => {
                    reachable!("a file is torn when a machine goes down");
                    let torn = files.now.get_mut(&path);
                    torn.into_iter().for_each(|bytes| bytes.truncate(bytes.len() / 2));
                    files.damaged.insert(path);
                }
                (_, Some(bytes)) => {
                    reachable!("a write is lost when a machine goes down");
                    files.now.insert(path, bytes);
                }
                (_, None) => {
                    files.now.remove(&path);
                }
            }
        }
    }

    /// Sets how long each write takes, and whether the disk is full.
    pub(crate) fn set(&self, slow_by: Duration, full: bool) {
        self.0.slow_by_ms.store(u64::try_from(slow_by.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.0.full.store(full, Ordering::Relaxed);
    }
}

#[async_trait]
impl Storage for SimDisk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let files = self.0.files.lock();
        if files.fault == Some(DiskFault::ReadError) {
            return Err(io::Error::other("the disk cannot be read"));
        }
        files.now.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// If the process dies before this finishes, the old file remains.
    async fn replace(&self, path: &Path, bytes: Vec<u8>) -> io::Result<()> {
        let slow_by = Duration::from_millis(self.0.slow_by_ms.load(Ordering::Relaxed));
        if !slow_by.is_zero() {
            tokio::time::sleep(slow_by).await;
        }
        if self.0.full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut files = self.0.files.lock();
        if files.damaged.remove(path) {
            files.lost.push(path.to_owned());
        }
        let before = files.now.insert(path.to_owned(), bytes);
        if matches!(files.fault, Some(DiskFault::LostSync | DiskFault::TornWrite)) {
            files.before.entry(path.to_owned()).or_insert(before);
        }
        Ok(())
    }

    /// A simulated machine runs one process at a time, and all its tasks end with it.
    async fn lock(&self, _path: &Path) -> io::Result<Box<dyn std::fmt::Debug + Send + Sync>> {
        Ok(Box::new(()))
    }

    fn set_aside(&self, path: &Path) -> io::Result<PathBuf> {
        let to = path.with_extension("damaged");
        let mut files = self.0.files.lock();
        let bytes = files.now.remove(path).ok_or(io::ErrorKind::NotFound)?;
        files.damaged.remove(path);
        files.now.insert(to.clone(), bytes);
        Ok(to)
    }
}
