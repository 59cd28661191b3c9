//! A node that holds data: its start, and the tasks that write its layout file, propose, copy and delete.

mod copy;
mod delete;
mod file;
mod handler;
mod state;
mod vote;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use cluster_manager::internal::{ClusterInternals, before_leaving};
use cluster_manager::{ChannelTaken, Cluster, Context, HandlerError, TypedRequest, WeakCluster};
use futures_util::FutureExt;
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use crate::error::{HandoffError, StoreError};
use crate::node::Polled;
use crate::protocol::id::DiskId;
use crate::replicas::Replicas;
pub use copy::Copier;
pub use delete::KeyFilter;
pub use file::LAYOUT_FILE;
use file::LayoutFile;
use handler::Fenced;
use state::{Application, State};

/// Each proposer has one motion under way at an acceptor. Further ones are refused, and their proposers try again.
const MOTIONS_MAX: usize = 32;

/// What a store must do to its data when the layout changes.
#[derive(Debug)]
pub enum Handoff {
    /// Pass every entry to [`Copier::send`], tombstones included, and then return. The scan must see every write that was
    /// answered before this call, so take its snapshot inside the handoff. The future is dropped if the layout moves on.
    Copy(Copier),
    /// Delete the entries whose keys the filter contains, and leave no tombstones for them. Return only when nothing more
    /// will be deleted, even after an error. The future is never dropped, and a shutdown waits for it for a while.
    Delete(KeyFilter),
}

/// A node's share of the replicated data. Cheap to clone. The store runs until its node stops, even if this is dropped.
#[derive(Clone)]
pub struct Store {
    state: Arc<State>,
    cluster: WeakCluster,
}

/// # Holding data
impl Replicas {
    /// Makes this node a store, whose data is in `directory`. It gets keys once an operator has put it into the layout.
    ///
    /// The store keeps the file [`LAYOUT_FILE`] in that directory. If there is none, it counts as a new, empty disk. It
    /// calls `handoff` when the layout changes, and again after a pause if that fails or panics. A copy may run while an
    /// earlier deletion still does.
    ///
    /// It locks `layout.lock` in that directory until its node has stopped and its last deletion has ended.
    ///
    /// # Rules for the application
    /// - Reply to a write only when it is on disk and visible to scans.
    /// - Writes arrive repeatedly and in any order, so keep the higher of two versions. Delete by writing a tombstone.
    /// - Never lose data without the layout file. After restoring a snapshot, remove that file and replace the store.
    /// - Stop the store before its directory is emptied or unmounted. It notices that only when the layout changes.
    ///
    /// # Errors
    /// The file cannot be read or written, is damaged, or has another node's name. Or the directory stays locked for two
    /// seconds. Or this is a client, or a store already.
    ///
    /// # Cancel safety
    /// If the future is dropped, no store has started, but the file may still be written.
    pub async fn store<F, D>(&self, directory: impl AsRef<Path>, handoff: F) -> Result<Store, StoreError>
    where
        F: Fn(Handoff) -> D + Send + Sync + 'static,
        D: Future<Output = Result<(), HandoffError>> + Send + 'static,
    {
        self.start_store(directory.as_ref(), Box::new(move |order| handoff(order).boxed())).await
    }

    async fn start_store(&self, directory: &Path, application: Application) -> Result<Store, StoreError> {
        let member = self.node.member().ok_or(StoreError::NotAMember)?;
        let cluster = member.cluster.upgrade().filter(|_| !self.node.stopped.is_cancelled());
        let cluster = cluster.ok_or(StoreError::Stopped)?;
        self.serving.clone()?;
        let _starting = member.store_start.try_acquire().map_err(|_taken| StoreError::Twice)?;
        let file = LayoutFile::lock(cluster.storage(), directory).await?;
        let record = file.open(&self.node, &member.name).await?;
        let (acceptor, motions) = mpsc::channel(MOTIONS_MAX);
        member.store_start.close();
        member.acceptor.get_or_init(|| acceptor);
        let state = Arc::new(State::new(&cluster, Arc::clone(&self.node), record, application));
        spawn_tasks(&cluster, &state, file, motions);
        Ok(Store { state, cluster: cluster.downgrade() })
    }
}

impl Store {
    /// Answers the requests of [`Replicas::read`], [`Replicas::write`] and [`Copier::send`] that have this type. Any that
    /// is sent in another way is rejected.
    ///
    /// The layout is checked before and after `handle`. If it has changed in between, the reply does not count, and the
    /// caller begins again. Clients reach the handler only if you [open](cluster_manager::Router::open_to_clients) its channel.
    ///
    /// # Errors
    /// The channel already has a handler for requests.
    pub fn answer<R, F, D>(&self, handle: F) -> Result<(), ChannelTaken>
    where
        R: TypedRequest,
        F: Fn(Context, R) -> D + Send + Sync + 'static,
        D: Future<Output = Result<R::Reply, HandlerError>> + Send + 'static,
    {
        // A node that has ended gets no requests.
        let Some(cluster) = self.cluster.upgrade() else { return Ok(()) };
        let handler = Fenced::new(Arc::clone(&self.state), handle);
        cluster.router().on_request(R::CHANNEL, Arc::new(handler))
    }

    /// The id of its disk.
    #[must_use]
    pub fn disk(&self) -> DiskId {
        self.state.disk
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("disk", &self.disk()).finish_non_exhaustive()
    }
}

/// The application's scans get tasks of their own, so that they delay no vote. A shutdown waits for a write of the file and
/// for a deletion, because each of these tasks keeps a successor out of the directory.
fn spawn_tasks(cluster: &Cluster, state: &Arc<State>, file: LayoutFile, motions: mpsc::Receiver<Polled>) {
    let tasks = TaskTracker::new();
    let lock = Arc::clone(&file.lock);
    let work = [
        vote::keep_file(Arc::clone(state), file, motions).boxed(),
        vote::propose(Arc::clone(state)).boxed(),
        copy::run(Arc::clone(state)).boxed(),
        delete::run(Arc::clone(state), lock).boxed(),
    ];
    for task in work {
        cluster.spawner().spawn(Box::pin(tasks.track_future(task)));
    }
    tasks.close();
    let stopping = state.stopping.clone();
    let wound_down = before_leaving(cluster, async move {
        stopping.cancel();
        tasks.wait().await;
    });
    let stopped = state.node.stopped.clone();
    cluster.spawner().spawn(Box::pin(stopped.run_until_cancelled_owned(wound_down).map(drop)));
}
