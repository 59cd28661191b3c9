//! The receiving side of a snapshot.

use std::io::{self, SeekFrom};

use cluster_manager::pool::internal::encoding::Checksum;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::types::internal::sync::Mutex;
use futures_util::future::BoxFuture;
use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::vote::RaftVote;
use openraft::{Raft, RaftTypeConfig, Snapshot};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::{Begin, End, FRAME_MAX, Offer, PIECE, SnapshotData, read_frame, write_frame};
use crate::encoding::{Format, FormatError};
use crate::failed::{Failed, Unreadable};
use crate::fatal::Fatal;
use crate::traffic::Traffic;
use crate::{RaftId, wire};

/// Makes an empty place for a snapshot.
type Room<D> = Box<dyn Fn() -> BoxFuture<'static, io::Result<D>> + Send + Sync>;

/// Receives the snapshots that other members send to this node.
pub(crate) struct Receiver<D> {
    room: Room<D>,
    /// An interrupted transfer that can be continued.
    part: Mutex<Option<Part<D>>>,
}

/// The part of a snapshot that has arrived.
struct Part<D> {
    id: String,
    len: u64,
    data: D,
    /// Number of bytes written; `hash` covers them.
    at: u64,
    hash: blake3::Hasher,
}

/// Keeps the part for the next transfer on drop, unless it was taken out.
struct Kept<'a, D> {
    receiver: &'a Receiver<D>,
    part: Option<Part<D>>,
}

impl<D> Drop for Kept<'_, D> {
    fn drop(&mut self) {
        if let Some(part) = self.part.take() {
            *self.receiver.part.lock() = Some(part);
        }
    }
}

impl<D: SnapshotData> Receiver<D> {
    pub(crate) fn new(room: Room<D>) -> Self {
        Self { room, part: Mutex::default() }
    }

    /// Handles one transfer from start to end.
    pub(crate) async fn receive<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C, SnapshotData = D>>(
        &self,
        raft: &Raft<C, M>,
        traffic: &Traffic,
        (stream, format, checksum): (&mut LinkStream, Format, Option<Checksum>),
        speaker: RaftId,
    ) -> Result<(), Failed> {
        let offers = format.read_checked(&read_frame(stream, FRAME_MAX).await?, checksum).map_err(Unreadable::from)?;
        let Ok([Offer::<VoteOf<C>, SnapshotMetaOf<C>> { vote, meta, len }]) = <[_; 1]>::try_from(offers) else {
            return Err(Unreadable::from(FormatError::Misread).into());
        };
        if wire::chosen::<C>(&vote) != speaker {
            return Err(Unreadable::NotItsVote { speaker }.into());
        }
        let held = raft.server_metrics().borrow_watched().vote.clone();
        if RaftVote::partial_cmp(&held, &vote).is_some_and(std::cmp::Ordering::is_gt) {
            return write_frame(stream, &wire::write(&Begin::HigherVote(held))?).await.map_err(Into::into);
        }
        let end = match self.take(traffic, stream, format!("{:?}", meta.last_log_id), len).await {
            Ok(Some(snapshot)) => match raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await {
                Ok(installed) => {
                    traffic.note_snapshot_received();
                    End::Installed(installed.vote)
                }
                Err(fatal) => End::Failed(Fatal::unstored(&io::Error::other(fatal.to_string()))),
            },
            Ok(None) => End::Damaged,
            Err(Stopped::Storage(error)) => End::Failed(Fatal::unstored(&error)),
            Err(Stopped::Stream(error)) => return Err(error),
        };
        if let End::Failed(error) = &end {
            tracing::error!(from = %speaker, len, %error, "a snapshot cannot be stored");
        }
        write_frame(stream, &wire::write(&end)?).await?;
        stream.shutdown().await?;
        Ok(())
    }

    /// Receives the whole snapshot, which `id` tells from others; `None` if its hash does not match.
    async fn take(
        &self,
        traffic: &Traffic,
        stream: &mut LinkStream,
        id: String,
        len: u64,
    ) -> Result<Option<D>, Stopped> {
        let former = self.part.lock().take();
        let former = former.filter(|part| (&part.id, part.len) == (&id, len));
        let part = match former {
            Some(mut part) => {
                traffic.note_resumed();
                part.data.seek(SeekFrom::Start(part.at)).await.map_err(Stopped::Storage)?;
                part
            }
            None => {
                let data = (self.room)().await.map_err(Stopped::Storage)?;
                Part { id, len, data, at: 0, hash: blake3::Hasher::new() }
            }
        };
        let at = part.at;
        let mut kept = Kept { receiver: self, part: Some(part) };
        let begin = wire::write(&Begin::<()>::At(at)).map_err(|e| Stopped::Stream(e.into()))?;
        write_frame(stream, &begin).await.map_err(|e| Stopped::Stream(e.into()))?;
        let mut piece = Vec::with_capacity(PIECE);
        while let Some(part) = kept.part.as_mut().filter(|part| part.at < part.len) {
            let most = (part.len - part.at).min(PIECE as u64);
            piece.clear();
            let read = (&mut *stream).take(most).read_to_end(&mut piece).await;
            // Data that arrived before an interruption is kept, too. But a file may report a failed write only on the
            // next write, so after an error its content is unknown.
            if let Err(error) = part.data.write_all(&piece).await {
                kept.part = None;
                return Err(Stopped::Storage(error));
            }
            part.hash.update(&piece);
            part.at += piece.len() as u64;
            traffic.note_received(piece.len());
            read.map_err(|e| Stopped::Stream(e.into()))?;
            if (piece.len() as u64) < most {
                return Err(Stopped::Stream(io::Error::from(io::ErrorKind::UnexpectedEof).into()));
            }
        }
        let mut hash = [0; blake3::OUT_LEN];
        stream.read_exact(&mut hash).await.map_err(|e| Stopped::Stream(e.into()))?;
        let Some(mut part) = kept.part.take() else { return Ok(None) };
        part.data.flush().await.map_err(Stopped::Storage)?;
        part.data.shutdown().await.map_err(Stopped::Storage)?;
        part.data.rewind().await.map_err(Stopped::Storage)?;
        Ok((part.hash.finalize() == hash).then_some(part.data))
    }
}

enum Stopped {
    /// This node's storage failed.
    Storage(io::Error),
    /// The stream failed. The part that has arrived is kept.
    Stream(Failed),
}
