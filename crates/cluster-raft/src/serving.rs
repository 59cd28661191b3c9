//! The receiving side: answers the requests of the other members of the group.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::router::Handled;
use cluster_manager::pool::{CloseCode, RequestHandler, StreamHandler};
use cluster_manager::{Context, HandlerError};
use openraft::{Raft, RaftTypeConfig};
use tokio::io::AsyncReadExt;

use crate::encoding::Format;
use crate::failed::Failed;
use crate::traffic::Traffic;
use crate::transfer::{self, Receiver};
use crate::wire::{self, Asked, Unreadable};
use crate::{RaftId, SnapshotData};

pub(crate) struct Serving<C: RaftTypeConfig> {
    raft: Raft<C>,
    traffic: Arc<Traffic>,
    snapshots: Receiver<C>,
}

impl<C: RaftTypeConfig> fmt::Debug for Serving<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Serving")
    }
}

impl<C> Serving<C>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    pub(crate) fn new(raft: Raft<C>, traffic: Arc<Traffic>) -> Self {
        Self { raft, traffic, snapshots: Receiver::default() }
    }

    async fn answer(&self, context: &Context, body: &[u8]) -> Result<Bytes, Failed> {
        let asked: Asked<C> = Asked::read(body)?;
        let speaker = RaftId::from(context.node());
        if asked.speaker() != speaker {
            return Err(Unreadable::NotItsVote { speaker }.into());
        }
        Ok(match asked {
            Asked::Append(request) => wire::write(&self.raft.append_entries(request).await)?,
            Asked::Vote(request) => wire::write(&self.raft.vote(request).await)?,
        })
    }

    async fn serve(&self, context: &Context, stream: &mut LinkStream) -> Result<(), Failed> {
        match stream.read_u8().await? {
            kind @ (wire::SNAPSHOT | wire::SNAPSHOT_MESSAGE_PACK) => {
                let format = if kind == wire::SNAPSHOT { Format::Postcard } else { Format::MessagePack };
                self.snapshots.receive(&self.raft, &self.traffic, (stream, format), RaftId::from(context.node())).await
            }
            wire::REQUEST => {
                let body = transfer::read_request(stream).await?;
                let reply = self.answer(context, &body).await?;
                transfer::reply(stream, &reply).await
            }
            unknown => Err(Unreadable::UnknownKind(unknown).into()),
        }
    }
}

#[async_trait]
impl<C> RequestHandler for Serving<C>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        self.answer(context, &body).await.map_err(|failed| HandlerError::rejected(failed.to_string()))
    }
}

#[async_trait]
impl<C> StreamHandler for Serving<C>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    C::SnapshotData: SnapshotData,
{
    async fn handle_stream(&self, context: &Context, mut stream: LinkStream) {
        if let Err(error) = self.serve(context, &mut stream).await {
            if let Failed::Unreadable(_) = error {
                stream.recv.stop(CloseCode::PROTOCOL);
                stream.send.reset(CloseCode::PROTOCOL);
            }
            tracing::info!(from = %context.node(), %error, "a transfer was interrupted");
        }
    }
}
