//! A store that keeps its entries in memory without encoding them, so that it takes any type that openraft takes.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{self, Cursor, SeekFrom};
use std::ops::RangeBounds;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use cluster_manager::{Channel, Cluster, ClusterConfig};
use cluster_raft::openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use cluster_raft::openraft::{
    Entry, EntryPayload, LogId, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError,
    StoredMembership, Vote,
};
use cluster_raft::{RaftBuilder, RaftId, RaftNode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};

use crate::{MESSAGE_LEN_MAX, Settings};

pub(crate) const GROUP: Channel = Channel(20);

/// Postcard can read back only the first.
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
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first: Option<Flag>,
        second: Option<u8>,
    },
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
        SnapshotData = File,
        AsyncRuntime = cluster_raft::Runtime,
);

type Stored<T> = Result<T, StorageError<RaftId>>;
type Members = StoredMembership<RaftId, Option<Value>>;
pub(crate) type Meta = SnapshotMeta<RaftId, Option<Value>>;

#[derive(Default)]
pub(crate) struct State {
    vote: Option<Vote<RaftId>>,
    log: BTreeMap<u64, Entry<Loose>>,
    purged: Option<LogId<RaftId>>,
    applied: (Option<LogId<RaftId>>, Members),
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
}

pub(crate) struct Member {
    pub(crate) cluster: Cluster,
    pub(crate) raft: RaftNode<Loose>,
    pub(crate) memory: Memory,
}

/// Members of one cluster, whose group is not initialized yet.
pub(crate) async fn members(names: &[&str], settings: Settings) -> Vec<Member> {
    let (authority, mut members) = (Cluster::local_authority("test").expect("an authority"), Vec::<Member>::new());
    for name in names {
        let short = |config: &mut ClusterConfig| config.peers.message_len_max = MESSAGE_LEN_MAX;
        let cluster = Cluster::local(name, &authority).configure(short).start().await.expect("it starts");
        if let Some(first) = members.first() {
            cluster.join([first.cluster.local_addr()]).await.expect("it joins");
        }
        let memory = Memory::default();
        let raft = settings(RaftBuilder::new(&cluster, GROUP)).start(memory.clone(), memory.clone()).await;
        members.push(Member { cluster, raft: raft.expect("it takes part"), memory });
    }
    assert!(members[0].cluster.wait_for(names.len()).await);
    members
}

impl RaftLogReader<Loose> for Memory {
    async fn try_get_log_entries<R: RangeBounds<u64> + Debug + Send>(&mut self, range: R) -> Stored<Vec<Entry<Loose>>> {
        Ok(self.state().log.range(range).map(|(_index, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<Loose> for Memory {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Stored<LogState<Loose>> {
        let state = self.state();
        let last_log_id = state.log.values().next_back().map(|entry| entry.log_id).or(state.purged);
        Ok(LogState { last_purged_log_id: state.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<RaftId>) -> Stored<()> {
        let mut state = self.state();
        state.vote = Some(*vote);
        state.chosen.extend(vote.leader_id().voted_for());
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<RaftId>>> {
        Ok(self.state().vote)
    }

    async fn append<I: IntoIterator<Item = Entry<Loose>> + Send>(
        &mut self,
        new: I,
        done: LogFlushed<Loose>,
    ) -> Stored<()> {
        self.state().log.extend(new.into_iter().map(|entry| (entry.log_id.index, entry)));
        done.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId<RaftId>) -> Stored<()> {
        self.state().log.retain(|index, _entry| *index < since.index);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId<RaftId>) -> Stored<()> {
        let mut state = self.state();
        state.log.retain(|index, _entry| *index > upto.index);
        state.purged = Some(upto);
        Ok(())
    }
}

impl RaftSnapshotBuilder<Loose> for Memory {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Loose>> {
        unreachable!("no test writes enough for a snapshot: they send their own")
    }
}

impl RaftStateMachine<Loose> for Memory {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<RaftId>>, Members)> {
        Ok(self.state().applied.clone())
    }

    async fn apply<I: IntoIterator<Item = Entry<Loose>> + Send>(&mut self, entries: I) -> Stored<Vec<()>> {
        let mut state = self.state();
        let apply = |Entry { log_id, payload }: Entry<Loose>| {
            state.applied.0 = Some(log_id);
            match payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => state.commands.push(command),
                EntryPayload::Membership(members) => state.applied.1 = Members::new(Some(log_id), members),
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<File>> {
        Ok(Box::new(File { room: self.state().room, ..File::default() }))
    }

    async fn install_snapshot(&mut self, meta: &Meta, file: Box<File>) -> Stored<()> {
        self.state().installed = Some((meta.clone(), *file));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Loose>>> {
        Ok(self.state().installed.clone().map(|(meta, file)| Snapshot { meta, snapshot: Box::new(file) }))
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
