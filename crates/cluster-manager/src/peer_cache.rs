//! Keeps the state file: the last address of every member, even of those that failed or left. After a power cut no
//! member answers at first, and that is when the file is needed most.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_gossip::SharedNodeRegistry;
use cluster_pool::Spawner;
use cluster_types::{ClusterName, Delivery, NodeId, State};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::error::StartError;
use crate::planted::Bug;
use crate::state_file::{Loaded, Remembered, StateFile};
use crate::storage::Storage;

/// The shortest time between two writes, however much changes.
const INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two attempts while writing fails. The time starts at [`INTERVAL`] and doubles with each
/// failure: often enough to notice free space on a full disk, without wearing it out.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The saved addresses of one node; without a file, nothing is saved. Dropping this stops it.
#[derive(Debug)]
pub(crate) struct PeerCache {
    remembered: Vec<Remembered>,
    set_aside: Option<PathBuf>,
    /// Asks for one last write.
    finish: CancellationToken,
    /// Stops at once, without a write.
    stop: CancellationToken,
    tasks: TaskTracker,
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
    registry: SharedNodeRegistry,
    own: NodeId,
    loaded: BTreeMap<NodeId, Remembered>,
    /// The last error: logged once, not for every attempt.
    last_error: Option<String>,
    /// The number of failed writes in a row.
    failures: u32,
    /// A planted bug.
    bug: Option<Bug>,
}

impl PeerCache {
    /// Reads the file and starts the task that keeps it up to date.
    pub(crate) fn start(
        (path, bug): (Option<PathBuf>, Option<Bug>),
        storage: Arc<dyn Storage>,
        (cluster, own): (ClusterName, NodeId),
        registry: SharedNodeRegistry,
        spawner: &dyn Spawner,
    ) -> Result<Self, StartError> {
        let (finish, stop, tasks) = (CancellationToken::new(), CancellationToken::new(), TaskTracker::new());
        let Some(path) = path else { return Ok(Self { remembered: Vec::new(), set_aside: None, finish, stop, tasks }) };
        let mut file = StateFile::new(&path, cluster, own.clone());
        file.overwrites_damaged = Bug::OverwriteDamaged.is(bug);
        clear_unfinished(&*storage, &path);
        let loaded = file.load_from(&*storage).map_err(|source| StartError::State { path: path.clone(), source })?;
        let mut set_aside = None;
        let loaded: BTreeMap<NodeId, Remembered> = match loaded {
            Loaded::Fresh => BTreeMap::new(),
            Loaded::Peers(peers) => peers.into_iter().map(|peer| (peer.node.clone(), peer)).collect(),
            Loaded::SetAside { to, reason } => {
                set_aside = Some(to.clone());
                cluster_sites::reachable!(crate::sites::STATE_SET_ASIDE);
                tracing::warn!(file = %path.display(), kept_as = %to.display(), %reason, "state file set aside");
                BTreeMap::new()
            }
        };
        let remembered = loaded.values().filter(|peer| peer.node != own).cloned().collect();
        let writer = Writer { file, storage, registry, own, loaded, last_error: None, failures: 0, bug };
        let (last, end) = (finish.clone(), stop.clone());
        spawner.spawn(Box::pin(tasks.track_future(async move {
            // A stop interrupts the task wherever it is.
            end.run_until_cancelled(writer.keep(last)).await;
        })));
        Ok(Self { remembered, set_aside, finish, stop, tasks })
    }

    /// The new name of a file that could not be read.
    pub(crate) fn set_aside(&self) -> Option<PathBuf> {
        self.set_aside.clone()
    }

    /// The members that were known when this node last ran.
    pub(crate) fn remembered(&self) -> &[Remembered] {
        &self.remembered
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
            tokio::select! {
                biased;
                () = finish.cancelled() => return self.save().await,
                () = tokio::time::sleep_until(wake), if due.is_some() => {
                    self.save().await;
                    due = self.again_in().map(|wait| Instant::now() + wait);
                }
                delivery = events.recv() => {
                    let changed = match delivery {
                        Some(Delivery::Event { event, .. }) => event.kind.member().is_some(),
                        Some(Delivery::Snapshot { .. } | Delivery::Lagged { .. }) => true,
                        None => return,
                    };
                    if changed {
                        due = due.or_else(|| Some(Instant::now() + INTERVAL));
                    }
                }
            }
        }
    }

    /// Writes all members ever heard of.
    async fn save(&mut self) {
        if Bug::DiskErrorEndsMemory.is(self.bug) && self.last_error.is_some() {
            return;
        }
        let members = self.registry.snapshot();
        let as_it_is = members.iter().map(|member| {
            let (node, left) = (member.node().clone(), member.state() == State::Left);
            let (addr, also_at) = (member.claim.addr, member.claim.facts.also_at());
            (node.clone(), Remembered { node, addr, also_at, left })
        });
        let as_it_is: BTreeMap<_, _> = as_it_is.collect();
        // Update the loaded members, too, so that the latest address is kept even when the registry forgets them.
        for peer in self.loaded.values_mut() {
            if let Some(now) = as_it_is.get(&peer.node) {
                peer.clone_from(now);
            }
        }
        let mut peers = self.loaded.clone();
        peers.extend(as_it_is);
        peers.remove(&self.own);
        let error = self.file.save_to(&*self.storage, peers.into_values()).await.err().map(|error| error.to_string());
        cluster_sites::sometimes!(crate::sites::STATE_NOT_WRITTEN, error.is_some());
        if let Some(reason) = error.as_ref().filter(|_| error != self.last_error) {
            tracing::warn!(file = %self.file.path().display(), %reason, "cannot write the state file; retrying");
        }
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        self.last_error = error;
    }

    /// When to retry a failed write, even if nothing changes until then.
    fn again_in(&self) -> Option<Duration> {
        let doublings = self.failures.checked_sub(1)?;
        Some(INTERVAL.saturating_mul(2_u32.saturating_pow(doublings)).min(RETRY_MAX))
    }
}

/// Removes temporary files of interrupted writes, which would otherwise stay for ever. The node starts even if this
/// fails.
fn clear_unfinished(storage: &dyn Storage, path: &Path) {
    let file = path.display();
    match storage.remove_unfinished(path) {
        Ok(0) => {}
        Ok(count) => tracing::info!(%file, count, "removed leftovers of interrupted state file writes"),
        Err(reason) => tracing::warn!(%file, %reason, "cannot remove leftovers of interrupted state file writes"),
    }
}
