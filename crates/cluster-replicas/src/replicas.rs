//! The handle of replicated data.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::calls::QuorumReplies;
use cluster_manager::internal::PlacementInternals;
use cluster_manager::{ChannelTaken, Placement, TypedRequest};
use tokio_util::sync::DropGuard;

use crate::error::ReplicaError;
use crate::node::Node;
use crate::protocol::layout::{Access, Layout};
use crate::request::at_quorum;

/// Reads and writes replicated data, and manages its [`Layout`]. Cheap to clone. It does not keep a node alive, so a
/// handler may hold it. Its methods need a tokio runtime.
///
/// A read that follows an acknowledged write gets a reply from a store that has this write, or fails. That holds through
/// crashes, partitions, lost disks and changes of the layout, if the stores keep the rules of [`store`](Self::store).
#[derive(Clone)]
#[doc(alias = "quorum", alias = "rebalancing", alias = "ring")]
pub struct Replicas {
    pub(crate) node: Arc<Node>,
    /// Whether the handler of the crate's own requests could be added.
    pub(crate) serving: Result<(), ChannelTaken>,
    /// Ends a client's task with its last handle.
    pub(crate) _running: Option<Arc<DropGuard>>,
}

/// # Reading and writing
impl Replicas {
    /// Sends a request to the owners of a key, and returns the replies of the first majority. Take the highest version
    /// among them: the others may have missed a write.
    ///
    /// Reads are not linearizable. One may find a write that has failed or still runs, and a later one may not.
    ///
    /// Nothing checks that `key` is the key in the request, so take both from one value.
    ///
    /// # Errors
    /// No layout is found within `timeout`, or too many owners fail.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read<R: TypedRequest + Sync>(
        &self,
        key: impl AsRef<[u8]>,
        request: &R,
        timeout: Duration,
    ) -> Result<QuorumReplies<R::Reply>, ReplicaError> {
        at_quorum(&self.node, Access::Read, Placement::hash(key.as_ref()), request, timeout).await
    }

    /// Sends a request to the owners of a key, and returns once a majority has replied. During a change, that takes a
    /// majority in each ring. A store may get the request more than once, so it must be idempotent.
    ///
    /// Any reply counts, so a handler that has not stored the write must return an error.
    ///
    /// The requests to the other owners go on until `timeout`, as those of a
    /// [`QuorumCaller`](cluster_manager::calls::QuorumCaller) do. To repair an owner that has missed the write, write again.
    ///
    /// # Errors
    /// As for [`read`](Self::read). Some owners may have the write all the same.
    ///
    /// # Cancel safety
    /// If the future is dropped, some owners may have the write.
    pub async fn write<R: TypedRequest + Sync>(
        &self,
        key: impl AsRef<[u8]>,
        request: &R,
        timeout: Duration,
    ) -> Result<QuorumReplies<R::Reply>, ReplicaError> {
        at_quorum(&self.node, Access::Write, Placement::hash(key.as_ref()), request, timeout).await
    }

    /// The newest layout that is known here. A client learns of one only through its requests.
    #[must_use]
    pub fn layout(&self) -> Option<Layout> {
        self.node.layout()
    }
}

impl fmt::Debug for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replicas").field("version", &self.node.version()).finish_non_exhaustive()
    }
}
