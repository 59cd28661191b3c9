//! A store that keeps its entries in memory without encoding them, so that it takes any type that openraft takes.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io::{self, Cursor, SeekFrom};
use std::ops::RangeBounds;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use cluster_manager::{Channel, Cluster};
use cluster_raft::openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use cluster_raft::openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use cluster_raft::openraft::{
    Entry, EntryPayload, LogIdOptionExt, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot,
};
use cluster_raft::{RaftBuilder, RaftId, RaftNode, StartError};
use futures_util::{Stream, TryStreamExt};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use crate::{Settings, clusters};

pub(crate) const GROUP: Channel = Channel(20);

/// Postcard can read back only the first and the last.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Command {
    Plain(u32),
    Tagged(Tagged),
    Json(Value),
    Flattened(Flattened),
    /// As from an older version, whose type lacks the field.
    Older {
        key: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<u32>,
    },
    /// As from a newer version, whose type has one more field.
    Newer {
        key: String,
        #[serde(skip_deserializing)]
        ttl: u32,
    },
    /// In postcard, `None` and `Some(0)` have the bytes of `Some(Flag)` and `None`.
    Sparse {
        text: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first: Option<Flag>,
        second: Option<u8>,
    },
    Nested(Option<Option<u8>>),
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Flag;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op")]
pub(crate) enum Tagged {
    Put { key: String, from: std::net::IpAddr },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Flattened {
    #[serde(flatten)]
    pub(crate) fields: BTreeMap<String, u32>,
}

cluster_raft::openraft::declare_raft_types!(
    pub(crate) Loose:
        D = Command,
        R = (),
        NodeId = RaftId,
        Node = Option<Value>,
        AsyncRuntime = cluster_raft::Runtime,
);

type Members = StoredMembershipOf<Loose>;
pub(crate) type Meta = SnapshotMetaOf<Loose>;

#[derive(Default)]
pub(crate) struct State {
    vote: Option<VoteOf<Loose>>,
    log: BTreeMap<u64, EntryOf<Loose>>,
    purged: Option<LogIdOf<Loose>>,
    applied: (Option<LogIdOf<Loose>>, Members),
    /// Whom this node has voted for.
    pub(crate) chosen: Vec<RaftId>,
    pub(crate) commands: Vec<Command>,
    /// How many bytes of a snapshot fit on the disk, if there is a limit.
    pub(crate) room: Option<u64>,
    pub(crate) installed: Option<(Meta, File)>,
}

#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<State>>);

impl Memory {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("nobody panics")
    }

    pub(crate) async fn start(&self, builder: RaftBuilder) -> Result<RaftNode<Loose, Self>, StartError<Loose>> {
        let receiving = self.clone();
        let room = move || std::future::ready(Ok(File { room: receiving.state().room, ..File::default() }));
        builder.start(self.clone(), self.clone(), room).await
    }
}

pub(crate) struct Member {
    pub(crate) cluster: Cluster,
    pub(crate) raft: RaftNode<Loose, Memory>,
    pub(crate) memory: Memory,
}

/// Members of one cluster, whose group is not initialized yet.
pub(crate) async fn members<const N: usize>(settings: Settings) -> Vec<Member> {
    let mut members = Vec::new();
    for cluster in clusters::<N>().await {
        let memory = Memory::default();
        let raft = memory.start(settings(RaftBuilder::new(&cluster, GROUP))).await.expect("it takes part");
        members.push(Member { cluster, raft, memory });
    }
    members
}

impl RaftLogReader<Loose> for Memory {
    async fn try_get_log_entries<R: RangeBounds<u64> + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Loose>>> {
        Ok(self.state().log.range(range).map(|(_index, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Loose>>> {
        Ok(self.state().vote)
    }
}

impl RaftLogStorage<Loose> for Memory {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Loose>> {
        let state = self.state();
        let last_log_id = state.log.values().next_back().map(|entry| entry.log_id).or(state.purged);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Loose>) -> io::Result<()> {
        let mut state = self.state();
        state.vote = Some(*vote);
        state.chosen.push(vote.leader_id.node_id);
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Loose>> + Send>(
        &mut self,
        new: I,
        done: IOFlushed<Loose>,
    ) -> io::Result<()> {
        self.state().log.extend(new.into_iter().map(|entry| (entry.log_id.index, entry)));
        done.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Loose>>) -> io::Result<()> {
        self.state().log.retain(|index, _entry| *index < last.next_index());
        Ok(())
    }

    async fn purge(&mut self, upto: LogIdOf<Loose>) -> io::Result<()> {
        let mut state = self.state();
        state.log.retain(|index, _entry| *index > upto.index);
        state.purged = Some(upto);
        Ok(())
    }
}

impl RaftSnapshotBuilder<Loose> for Memory {
    type SnapshotData = File;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Loose, File>> {
        unreachable!("no test writes enough for a snapshot: they send their own")
    }
}

impl RaftStateMachine<Loose> for Memory {
    type SnapshotData = File;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Loose>>, Members)> {
        Ok(self.state().applied.clone())
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Loose>>> + Unpin + Send,
    {
        while let Some((Entry { log_id, payload }, writer)) = entries.try_next().await? {
            let mut state = self.state();
            state.applied.0 = Some(log_id);
            match payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => state.commands.push(command),
                EntryPayload::Membership(members) => state.applied.1 = Members::new(Some(log_id), members),
            }
            if let Some(writer) = writer {
                writer.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &Meta, file: File) -> io::Result<()> {
        self.state().installed = Some((meta.clone(), file));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Loose, File>>> {
        Ok(self.state().installed.clone().map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// The data of a snapshot, on a disk that may be too small for it.
#[derive(Debug, Clone, Default)]
pub(crate) struct File {
    pub(crate) bytes: Cursor<Vec<u8>>,
    pub(crate) room: Option<u64>,
    pub(crate) is_shut_down: bool,
}

impl AsyncRead for File {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_read(cx, buf)
    }
}

impl AsyncWrite for File {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.room.is_some_and(|room| self.bytes.position() >= room) {
            return Poll::Ready(Err(io::Error::other("the disk is full")));
        }
        Pin::new(&mut self.bytes).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_shut_down = true;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for File {
    fn start_seek(mut self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.bytes).start_seek(to)
    }

    fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.bytes).poll_complete(cx)
    }
}
