//! The receiving side: answers the requests of the other members of the group, and follows the cluster's events.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_manager::internal::before_leaving;
use cluster_manager::pool::internal::ContextInternals;
use cluster_manager::pool::internal::encoding::Checksum;
use cluster_manager::pool::link::LinkStream;
use cluster_manager::pool::router::{ChannelTaken, Handled, RequestHandler, StreamHandler};
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::{Cluster, Context, HandlerError};
use futures_util::FutureExt;
use futures_util::future::Fuse;
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig};

use crate::answering::Answering;
use crate::encoding::Format;
use crate::failed::{Failed, Unreadable};
use crate::group::Group;
use crate::succession::{self, Departures};
use crate::transfer::{self, Receiver};
use crate::{RaftId, SnapshotData, handover, wire};

/// Serves the group's channel until the node ends. If the channel is taken, Raft is ended.
pub(crate) async fn begin<C, M>(
    cluster: &Cluster,
    group: &Arc<Group>,
    raft: Raft<C, M>,
    answering: Answering<C, M>,
    snapshots: Receiver<M::SnapshotData>,
) -> Result<(), ChannelTaken>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    let serving = Arc::new(Serving { raft, group: Arc::clone(group), answering, snapshots });
    let router = cluster.router();
    let served = match router.handles_streams(group.channel) {
        true => Err(ChannelTaken { channel: group.channel }),
        false => router.on_request(group.channel, Arc::clone(&serving) as _),
    };
    if let Err(taken) = served.and_then(|()| router.on_stream(group.channel, Arc::clone(&serving) as _)) {
        serving.end().await;
        return Err(taken);
    }
    // The handler only waits for Raft's own task, which finishes what it has been given.
    router.cancel_on_drop(group.channel);
    let leaving = Arc::clone(&serving);
    let retiring = before_leaving(cluster, async move { handover::retire(&leaving.raft, &leaving.group).await });
    cluster.spawner().spawn(Box::pin(serving.follow(Departures::new(cluster), retiring)));
    Ok(())
}

struct Serving<C: RaftTypeConfig, M: RaftStateMachine<C>> {
    raft: Raft<C, M>,
    group: Arc<Group>,
    answering: Answering<C, M>,
    snapshots: Receiver<M::SnapshotData>,
}

impl<C: RaftTypeConfig, M: RaftStateMachine<C>> fmt::Debug for Serving<C, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Serving")
    }
}

impl<C, M> Serving<C, M>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    /// Holds an election when the leader is gone, hands over in a shutdown, and stops Raft when the node ends.
    /// Otherwise Raft, which can no longer reach any member, would hold elections forever.
    async fn follow(self: Arc<Self>, mut departures: Departures, retiring: impl Future<Output = ()>) {
        // Once it completes, `Fuse` drops it, which lets the shutdown go on.
        let mut retiring = pin!(retiring.fuse());
        let mut repeating = pin!(Fuse::terminated());
        loop {
            let gone = tokio::select! {
                biased;
                () = self.group.stopped.notified() => return,
                gone = departures.next() => gone,
                () = &mut repeating => continue,
                () = &mut retiring => continue,
            };
            let Some(gone) = gone else { break };
            if self.group.settings.early_elections
                && self.group.may_stand.load(Ordering::Relaxed)
                && let Some(turn) = succession::follow(&self.raft, &self.group, gone).await
            {
                repeating.set(succession::repeat(&self.raft, &self.group, turn).fuse());
            }
        }
        self.end().await;
    }

    async fn end(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }

    async fn serve(
        &self,
        speaker: RaftId,
        stream: &mut LinkStream,
        (kind, checksum): (u8, Option<Checksum>),
    ) -> Result<(), Failed> {
        match kind {
            wire::SNAPSHOT | wire::SNAPSHOT_MESSAGE_PACK => {
                let format = if kind == wire::SNAPSHOT { Format::Postcard } else { Format::MessagePack };
                self.snapshots.receive(&self.raft, &self.group.traffic, (stream, format, checksum), speaker).await
            }
            wire::REQUEST => {
                let body = transfer::read_request(stream).await?;
                let reply = self.answering.answer(speaker, &body, checksum).await?;
                transfer::reply(stream, &reply).await
            }
            unknown => Err(Unreadable::UnknownKind(unknown).into()),
        }
    }
}

#[async_trait]
impl<C, M> RequestHandler for Serving<C, M>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    async fn handle_request(&self, context: &Context, body: Bytes) -> Handled {
        let Some(speaker) = speaker_of(context) else {
            return Err(HandlerError::rejected("only members take part in Raft: send the request to a handler of one"));
        };
        let answered = self.answering.answer(speaker, &body, context.request_checksum()).await;
        answered.map_err(|failed| HandlerError::rejected(failed.to_string()))
    }
}

#[async_trait]
impl<C, M> StreamHandler for Serving<C, M>
where
    C: RaftTypeConfig<NodeId = RaftId>,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    async fn handle_stream(&self, context: &Context, mut stream: LinkStream) {
        let Some(speaker) = speaker_of(context) else {
            stream.recv.stop(CloseCode::REFUSED);
            return stream.send.reset(CloseCode::REFUSED);
        };
        let mut code = CloseCode::PROTOCOL;
        let served = async {
            let beginning @ (_, checksum) = transfer::read_kind(&mut stream).await?;
            if checksum.is_some() {
                code = CloseCode::MISMATCH;
            }
            self.serve(speaker, &mut stream, beginning).await
        };
        if let Err(error) = served.await {
            if let Failed::Unreadable(_) = error {
                stream.recv.stop(code);
                stream.send.reset(code);
            }
            tracing::info!(from = %context.node(), %error, "a transfer was interrupted");
        }
    }
}

/// `None` for a client, which may have a member's name. It gets here if the program has opened the group's channel.
fn speaker_of(context: &Context) -> Option<RaftId> {
    (!context.is_client()).then(|| RaftId::from(context.node()))
}
