//! Keeps the state file: the last address of every member, even of those that failed or left. After a power cut no
//! member answers at first, and that is when the file is needed most.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::traits::NodeRegistry;
use cluster_lease::Record;
use cluster_pool::Spawner;
use cluster_sites::planted;
use cluster_types::{ClusterName, Delivery, NodeId, State};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::absentees::{Absentees, boot_ms};
use super::state_file::{self, Remembered, StateFile};
use crate::error::StartError;
use crate::machine::storage::Storage;

/// The shortest time between two writes, however much changes.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two attempts while writing fails. The time starts at [`INTERVAL`] and doubles with each
/// failure: often enough to notice free space on a full disk, without wearing it out.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The same while a voter waits for its record: locks may be waiting, too.
const RECORD_RETRY_MAX: Duration = Duration::from_secs(4);

/// The saved addresses of one node; without a file, nothing is saved. Dropping this stops it.
#[derive(Debug)]
pub(crate) struct PeerCache {
    remembered: Vec<Remembered>,
    absentees: Arc<Absentees>,
    set_aside: Option<PathBuf>,
    /// What the former process saved about leases, and the way to save more.
    lease: (Record, Option<RecordWriter>),
    /// Asks for one last write.
    finish: CancellationToken,
    /// Stops at once, without a write.
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// Saves the record of the lease in the file, one at a time.
#[derive(Debug)]
pub(crate) struct RecordWriter {
    pub(crate) to_save: mpsc::Sender<Record>,
    /// Each record again, once it is on disk.
    pub(crate) saved: mpsc::Receiver<Record>,
}

impl Drop for PeerCache {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The file and the sources of its content.
struct Writer {
    file: StateFile,
    storage: Arc<dyn Storage>,
    registry: Box<dyn NodeRegistry>,
    own: NodeId,
    addr: SocketAddr,
    absentees: Arc<Absentees>,
    /// When the absentees would have been reaped if they had failed at the start; `None` once that has passed.
    overdue_at: Option<Instant>,
    /// Whether a damaged file is still in the way.
    is_blocked: bool,
    lease: Record,
    /// The other ends of the [`RecordWriter`].
    records: (mpsc::Receiver<Record>, mpsc::Sender<Record>),
    is_record_awaited: bool,
    /// The last error: logged once, not for every attempt.
    last_error: Option<String>,
    /// The number of failed writes in a row.
    failures: u32,
}

impl PeerCache {
    /// Reads the file and starts the task that keeps it up to date.
    pub(crate) fn start(
        path: Option<PathBuf>,
        storage: Arc<dyn Storage>,
        (cluster, own, addr): (ClusterName, NodeId, SocketAddr),
        reap_after: Duration,
        registry: impl NodeRegistry + 'static,
        spawner: &dyn Spawner,
    ) -> Result<Self, StartError> {
        let (finish, stop, tasks) = (CancellationToken::new(), CancellationToken::new(), TaskTracker::new());
        let Some(path) = path else {
            return Ok(Self {
                remembered: Vec::new(),
                absentees: Arc::default(),
                set_aside: None,
                lease: Default::default(),
                finish,
                stop,
                tasks,
            });
        };
        let file = StateFile::new(&path, cluster, own.clone());
        clear_unfinished(&*storage, &path);
        let read = file.read_from(&*storage).map_err(|source| StartError::State { path: path.clone(), source })?;
        let set_aside = read.as_ref().err().map(|reason| set_aside(&*storage, &path, reason));
        let state_file::State { addr: former, mut members, lease } = read.ok().flatten().unwrap_or_default();
        members.retain(|member| member.node != own);
        // A member whose address this node has now may well have this node's former one.
        for member in members.iter_mut().filter(|member| member.addr == addr) {
            member.addr = former.unwrap_or(addr);
        }
        let remembered = members.clone();
        let absentees = Arc::new(Absentees::new(members));
        let ((to_save, wanted), (confirm, saved)) = (mpsc::channel(1), mpsc::channel(1));
        let writer = Writer {
            file,
            storage,
            registry: Box::new(registry),
            own,
            addr,
            absentees: Arc::clone(&absentees),
            overdue_at: Some(Instant::now() + reap_after),
            is_blocked: set_aside.as_ref() == Some(&path),
            lease: lease.clone(),
            records: (wanted, confirm),
            is_record_awaited: false,
            last_error: None,
            failures: 0,
        };
        let (last, end) = (finish.clone(), stop.clone());
        spawner.spawn(Box::pin(tasks.track_future(async move {
            // A stop interrupts the task wherever it is.
            end.run_until_cancelled(writer.keep(last)).await;
        })));
        Ok(Self {
            remembered,
            absentees,
            set_aside,
            lease: (lease, Some(RecordWriter { to_save, saved })),
            finish,
            stop,
            tasks,
        })
    }

    /// What the former process saved about leases and, if there is a file, the way to save more.
    pub(crate) fn take_lease(&mut self) -> (Record, Option<RecordWriter>) {
        std::mem::take(&mut self.lease)
    }

    /// The new name of a file that could not be read.
    pub(crate) fn set_aside(&self) -> Option<PathBuf> {
        self.set_aside.clone()
    }

    /// The members that were known when this node last ran.
    pub(crate) fn remembered(&self) -> &[Remembered] {
        &self.remembered
    }

    /// Those of them that this node has not heard of since.
    pub(crate) fn absentees(&self) -> Arc<Absentees> {
        Arc::clone(&self.absentees)
    }

    /// Those that had not left, and whose last known address is this one.
    pub(crate) fn last_seen_at(&self, addr: SocketAddr) -> Vec<NodeId> {
        let there = self.remembered.iter().filter(|peer| !peer.left && peer.addr == addr);
        there.map(|peer| peer.node.clone()).collect()
    }

    /// The addresses of members that had left by then.
    pub(crate) fn left_addrs(&self) -> Vec<SocketAddr> {
        self.remembered.iter().filter(|peer| peer.left).flat_map(Remembered::places).collect()
    }

    /// Starts the last write.
    pub(crate) fn finish(&self) {
        self.finish.cancel();
    }

    /// Waits until the last write is done.
    pub(crate) async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Writer {
    /// Writes the members to the file when they have changed, at most once a second, and retries until a write
    /// succeeds.
    async fn keep(mut self, finish: CancellationToken) {
        let mut events = self.registry.subscribe();
        let mut due: Option<Instant> = None;
        loop {
            let wake = due.unwrap_or_else(Instant::now);
            let overdue_at = self.overdue_at;
            let changed = tokio::select! {
                biased;
                () = finish.cancelled() => return self.save().await,
                () = tokio::time::sleep_until(wake), if due.is_some() => {
                    self.save().await;
                    due = self.again_in().map(|wait| Instant::now() + wait);
                    false
                }
                Some(record) = self.records.0.recv() => {
                    (self.lease, self.is_record_awaited, due) = (record, true, Some(Instant::now()));
                    false
                }
                () = tokio::time::sleep_until(overdue_at.unwrap_or(wake)), if overdue_at.is_some() => {
                    self.overdue_at = None;
                    true
                }
                // A member that had failed before this node heard of it goes without an event.
                () = self.absentees.forgotten() => true,
                delivery = events.recv() => match delivery {
                    Some(Delivery::Event { event, .. }) => event.kind.member().is_some(),
                    Some(Delivery::Snapshot { .. } | Delivery::Lagged { .. }) => true,
                    None => return,
                },
            };
            if changed {
                due = due.or_else(|| Some(Instant::now() + INTERVAL));
            }
        }
    }

    /// The members that are known now, and the absentees.
    fn state(&self) -> state_file::State {
        let table = self.registry.list_members();
        let others = || table.iter().filter(|member| *member.node() != self.own);
        let known_by_ms = others().map(boot_ms).max();
        let mut members = self.absentees.beside(&table, &self.own, self.overdue_at.is_none());
        members.extend(others().map(|member| {
            let (node, left) = (member.node().clone(), member.state() == State::Left);
            let (addr, also_at) = (member.claim.addr, member.claim.facts.also_at());
            Remembered { node, addr, also_at, left, known_by_ms, features: member.claim.facts.features() }
        }));
        members.sort_by(|a, b| a.node.cmp(&b.node));
        state_file::State { addr: Some(self.addr), members, lease: self.lease.clone() }
    }

    /// A damaged file is never overwritten.
    async fn write(&mut self) -> io::Result<()> {
        if self.is_blocked {
            match self.storage.set_aside(self.file.path()) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.is_blocked = false,
            }
        }
        self.file.write_to(&*self.storage, self.state()).await
    }

    async fn save(&mut self) {
        if planted!(DiskErrorEndsMemory) && self.last_error.is_some() {
            return;
        }
        let error = self.write().await.err().map(|error| error.to_string());
        cluster_sites::sometimes!(crate::sites::STATE_NOT_WRITTEN, error.is_some());
        if let Some(reason) = error.as_ref().filter(|_| error != self.last_error) {
            tracing::warn!(file = %self.file.path().display(), %reason, "cannot write the state file; retrying");
        }
        if error.is_none() && std::mem::take(&mut self.is_record_awaited) {
            // The loop may have ended.
            let _ = self.records.1.try_send(self.lease.clone());
        }
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        self.last_error = error;
    }

    /// When to retry a failed write, even if nothing changes until then.
    fn again_in(&self) -> Option<Duration> {
        let doublings = self.failures.checked_sub(1)?;
        let most = if self.is_record_awaited { RECORD_RETRY_MAX } else { RETRY_MAX };
        Some(INTERVAL.saturating_mul(2_u32.saturating_pow(doublings)).min(most))
    }
}

/// Moves a damaged file out of the way, and returns where it is now. On a read-only disk it stays, and the node starts
/// without it.
fn set_aside(storage: &dyn Storage, path: &Path, reason: &str) -> PathBuf {
    cluster_sites::reachable!(crate::sites::STATE_SET_ASIDE);
    let (file, moved) = (path.display(), storage.set_aside(path));
    match &moved {
        Ok(to) => {
            tracing::warn!(%file, kept_as = %to.display(), %reason, "state file set aside")
        }
        Err(error) => {
            tracing::warn!(%file, %reason, %error, "the state file cannot be used or moved: starting without it")
        }
    }
    moved.unwrap_or_else(|_stays| path.to_owned())
}

/// Removes temporary files of interrupted writes, which would otherwise stay for ever. The node starts even if this
/// fails.
fn clear_unfinished(storage: &dyn Storage, path: &Path) {
    let file = path.display();
    match storage.remove_unfinished(path) {
        Ok(0) => {}
        Ok(count) => {
            tracing::info!(%file, count, "removed leftovers of interrupted state file writes")
        }
        Err(reason) => {
            tracing::warn!(%file, %reason, "cannot remove leftovers of interrupted state file writes")
        }
    }
}

#[cfg(test)]
mod tests;
