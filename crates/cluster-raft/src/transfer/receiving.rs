//! The receiving side of a snapshot.

use std::io::SeekFrom;

use cluster_manager::pool::link::LinkStream;
use cluster_manager::types::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::{Begin, End, FRAME_MAX, Offer, PIECE, read_frame, write_frame};
use crate::consensus::{Consensus, Unstored, unstored};
use crate::encoding::Format;
use crate::failed::Failed;
use crate::traffic::Traffic;
use crate::{RaftId, wire};

/// Receives the snapshots that other members send to this node.
pub(crate) struct Receiver<R: Consensus> {
    /// An interrupted transfer that can be continued.
    part: Mutex<Option<Part<R>>>,
}

impl<R: Consensus> Default for Receiver<R> {
    fn default() -> Self {
        Self { part: Mutex::default() }
    }
}

/// The part of a snapshot that has arrived.
struct Part<R: Consensus> {
    id: String,
    len: u64,
    data: R::Data,
    /// Number of bytes written; `hash` covers them.
    at: u64,
    hash: blake3::Hasher,
}

/// Keeps the part for the next transfer on drop, unless it was taken out.
struct Kept<'a, R: Consensus> {
    receiver: &'a Receiver<R>,
    part: Option<Part<R>>,
}

impl<R: Consensus> Drop for Kept<'_, R> {
    fn drop(&mut self) {
        if let Some(part) = self.part.take() {
            *self.receiver.part.lock() = Some(part);
        }
    }
}

impl<R: Consensus> Receiver<R> {
    /// Handles one transfer from start to end.
    pub(crate) async fn receive(
        &self,
        raft: &R,
        traffic: &Traffic,
        (stream, format): (&mut LinkStream, Format),
        speaker: RaftId,
    ) -> Result<(), Failed> {
        let offer: Offer<R::Vote, R::Meta> =
            format.read(&read_frame(stream, FRAME_MAX).await?).map_err(wire::Unreadable::from)?;
        if R::chosen(&offer.vote) != speaker {
            return Err(wire::Unreadable::NotItsVote { speaker }.into());
        }
        if let Some(held) = raft.higher_than(&offer.vote) {
            return write_frame(stream, &wire::write(&Begin::HigherVote(held))?).await.map_err(Into::into);
        }
        let end = match self.take(raft, traffic, stream, &offer).await {
            Ok(Some(data)) => match raft.install(offer.vote, offer.meta, data).await {
                Ok(vote) => {
                    traffic.note_snapshot_received();
                    End::Installed(vote)
                }
                Err(fatal) => End::Failed(fatal),
            },
            Ok(None) => End::Damaged,
            Err(Stopped::Failed(fatal)) => End::Failed(fatal),
            Err(Stopped::Stream(error)) => return Err(error),
        };
        if let End::Failed(error) = &end {
            tracing::error!(from = %speaker, len = offer.len, %error, "a snapshot cannot be stored");
        }
        write_frame(stream, &wire::write(&end)?).await?;
        stream.shutdown().await?;
        Ok(())
    }

    /// Receives the whole snapshot; `None` if its hash does not match.
    async fn take(
        &self,
        raft: &R,
        traffic: &Traffic,
        stream: &mut LinkStream,
        offer: &Offer<R::Vote, R::Meta>,
    ) -> Result<Option<R::Data>, Stopped> {
        let (id, writing) = (R::name(&offer.meta), |error| Stopped::Failed(unstored(error)));
        let former = self.part.lock().take();
        let former = former.filter(|part| (&part.id, part.len) == (&id, offer.len));
        let part = match former {
            Some(mut part) => {
                traffic.note_resumed();
                part.data.seek(SeekFrom::Start(part.at)).await.map_err(writing)?;
                part
            }
            None => {
                let data = raft.room().await.map_err(Stopped::Failed)?;
                Part { id, len: offer.len, data, at: 0, hash: blake3::Hasher::new() }
            }
        };
        let at = part.at;
        let mut kept = Kept { receiver: self, part: Some(part) };
        let begin = wire::write(&Begin::<R::Vote>::At(at)).map_err(|e| Stopped::Stream(e.into()))?;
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
                return Err(writing(error));
            }
            part.hash.update(&piece);
            part.at += piece.len() as u64;
            traffic.note_received(piece.len());
            read.map_err(|e| Stopped::Stream(e.into()))?;
            if (piece.len() as u64) < most {
                return Err(Stopped::Stream(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()));
            }
        }
        let mut hash = [0; blake3::OUT_LEN];
        stream.read_exact(&mut hash).await.map_err(|e| Stopped::Stream(e.into()))?;
        let Some(mut part) = kept.part.take() else { return Ok(None) };
        part.data.flush().await.map_err(writing)?;
        part.data.shutdown().await.map_err(writing)?;
        part.data.rewind().await.map_err(writing)?;
        Ok((part.hash.finalize() == hash).then_some(part.data))
    }
}

enum Stopped {
    /// This node's storage or its Raft failed.
    Failed(Unstored),
    /// The stream failed. The part that has arrived is kept.
    Stream(Failed),
}
