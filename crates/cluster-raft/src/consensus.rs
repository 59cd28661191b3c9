//! What this crate needs of a running Raft, whichever version of openraft it is.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite};

use crate::RaftId;
use crate::failed::Failed;

/// Why a snapshot cannot be stored, in the form that members of every version read.
pub(crate) type Unstored = Box<openraft::error::Fatal<RaftId>>;

/// What snapshot data must implement to be sent. `tokio::fs::File` and `Cursor<Vec<u8>>` do.
pub trait SnapshotData: AsyncRead + AsyncWrite + AsyncSeek + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + AsyncSeek + Unpin + Send + 'static> SnapshotData for T {}

/// A Raft on this node.
pub(crate) trait Consensus: Send + Sync + 'static {
    type Vote: Serialize + DeserializeOwned + Send + Sync;
    /// The description of a snapshot.
    type Meta: DeserializeOwned + Send + Sync;
    type Data: SnapshotData;

    /// Answers the request of another member.
    fn answer(&self, speaker: RaftId, body: &[u8]) -> impl Future<Output = Result<Bytes, Failed>> + Send;

    /// The member that leads, or wants to lead, with this vote.
    fn chosen(vote: &Self::Vote) -> RaftId;

    /// This node's vote, if it is higher than that one.
    fn higher_than(&self, vote: &Self::Vote) -> Option<Self::Vote>;

    /// Tells one snapshot from another.
    fn name(meta: &Self::Meta) -> String;

    /// An empty place for a snapshot.
    fn room(&self) -> impl Future<Output = Result<Self::Data, Unstored>> + Send;

    /// Returns this node's vote.
    fn install(
        &self,
        vote: Self::Vote,
        meta: Self::Meta,
        data: Self::Data,
    ) -> impl Future<Output = Result<Self::Vote, Unstored>> + Send;

    fn leader(&self) -> Option<RaftId>;

    /// While the voters change, both the old and the new ones.
    fn voters(&self) -> BTreeSet<RaftId>;

    /// Stands for election now.
    fn stand(&self) -> impl Future<Output = ()> + Send;

    /// Ends Raft, unless it has ended.
    fn end(&self) -> impl Future<Output = ()> + Send;
}

/// The receiver's disk has failed.
pub(crate) fn unstored(error: std::io::Error) -> Unstored {
    use openraft::{ErrorSubject, ErrorVerb, StorageError};
    Box::new(StorageError::from_io_error(ErrorSubject::Snapshot(None), ErrorVerb::Write, error).into())
}
