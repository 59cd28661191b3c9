//! A node of the store: a member of the cluster and of the Raft group.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_manager::{Cluster, Context, HandlerError, ItemReceiver, ItemSender, NodeId, StreamingCall, TypedRequest};
use cluster_raft::openraft::Raft;
use cluster_raft::openraft::async_runtime::WatchReceiver;
use cluster_raft::openraft::errors::{InitializeError, RaftError};
use cluster_raft::{RaftBuilder, RaftId, WriteError};
use futures_util::future::BoxFuture;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use crate::Failure;
use crate::change::Nothing;
use crate::consensus::{self, Group};
use crate::leading::{Elsewhere, Reads, Writes};
use crate::protocol::{Answer, Asked, GROUP, Operation, Refusal, Replied, Status, Watched};
use crate::store::{Machine, Seen, Store};

/// How long the leader may take for a forwarded operation, if the client's own deadline is unknown.
const FORWARD: Duration = Duration::from_secs(10);

/// Requests from clients and other nodes that are handled at once. Most of the time they wait, and those that wait
/// together are written together.
const AT_ONCE: usize = 1_024;

/// A node of the store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Replica {
    raft: Group,
    machine: Machine,
    writes: Writes,
    reads: Reads,
}

/// Sends a client every change to keys with its prefix, until the client goes away.
async fn watched(
    mut changes: broadcast::Receiver<Seen>,
    context: Context,
    mut asked: ItemReceiver<String>,
    mut seen: ItemSender<Seen>,
) -> Result<(), HandlerError> {
    let Ok(Some(prefix)) = asked.next().await else {
        return Err(HandlerError::rejected("the first message must be a key prefix"));
    };
    loop {
        let change = tokio::select! {
            change = changes.recv() => change,
            () = context.winding_down() => return Err(HandlerError::failed("this node is stopping")),
        };
        match change {
            Ok(change) if change.key.starts_with(&prefix) => {
                seen.send(&change).await?;
            }
            Ok(_other) => {}
            Err(RecvError::Lagged(missed)) => {
                return Err(HandlerError::failed(format!("the watcher was too slow and missed {missed} changes")));
            }
            Err(RecvError::Closed) => return Err(HandlerError::failed("this node is stopping")),
        }
    }
}

impl Replica {
    /// Joins the group, and starts serving clients and other nodes.
    ///
    /// # Errors
    /// The node has been started already, or the store cannot be read.
    pub async fn start(cluster: &Cluster, store: &Store) -> Result<Self, Failure> {
        Self::start_as(cluster, store, |builder| builder).await
    }

    /// Like [`start`](Self::start), with other settings for the group.
    ///
    /// # Errors
    /// As [`start`](Self::start), or the settings are invalid.
    pub async fn start_as(
        cluster: &Cluster,
        store: &Store,
        change: impl FnOnce(RaftBuilder) -> RaftBuilder,
    ) -> Result<Self, Failure> {
        Self::start_with(cluster, store, change(RaftBuilder::new(cluster, GROUP))).await
    }

    /// Boxed, so that openraft is compiled here and not again in every program that starts a node.
    fn start_with<'a>(
        cluster: &'a Cluster,
        store: &'a Store,
        group: RaftBuilder,
    ) -> BoxFuture<'a, Result<Self, Failure>> {
        Box::pin(async move {
            let (log, machine) = store.halves();
            let receiving = machine.clone();
            let raft = group.start(log, machine.clone(), move || receiving.room()).await?;
            let (spawner, writing, reading) = (cluster.spawner(), Raft::clone(&raft), raft.clone());
            let writes = Writes::written_by(&spawner, move |batch| consensus::write(writing.clone(), batch));
            let reads = Reads::confirmed_by(&spawner, move || consensus::confirm(reading.clone()));
            let node = Self { raft, machine, writes, reads };
            node.serve(cluster)?;
            Ok(node)
        })
    }

    fn serve(&self, cluster: &Cluster) -> Result<(), Failure> {
        let served = self.clone();
        cluster.router().answer_limited(AT_ONCE, move |_context: Context, asked: Asked| {
            let node = served.clone();
            async move {
                let outcome = node.answer(asked).await;
                Ok(Replied { outcome, leader: node.leader() })
            }
        })?;
        let machine = self.machine.clone();
        cluster
            .router()
            .on_call::<Watched, _, _>(move |context, asked, seen| watched(machine.watch(), context, asked, seen))?;
        cluster.router().open_to_clients(Asked::CHANNEL);
        cluster.router().open_to_clients(Watched::CHANNEL);
        Ok(())
    }

    /// Forms a group from these nodes, unless there is one already. Every node may call this, if all name the same
    /// nodes.
    ///
    /// # Errors
    /// Raft has failed, or this node is not in the list.
    pub async fn found(&self, voters: &[NodeId]) -> Result<(), Failure> {
        let voters: BTreeMap<RaftId, Nothing> =
            voters.iter().map(|node| (RaftId::from(node), Nothing::new())).collect();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(WriteError::Raft(RaftError::APIError(InitializeError::NotAllowed(_)))) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until Raft has failed, for example because of the disk, and returns the reason. The node then serves no
    /// one until it is [stopped](Self::stop) and started again.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn failed(&self) -> String {
        // These change seldom, and end with Raft.
        let _ended = self.raft.server_metrics().wait_until(|_now| false).await;
        match &self.raft.metrics().borrow_watched().running_state {
            Ok(()) => "it was stopped".to_owned(),
            Err(fatal) => fatal.to_string(),
        }
    }

    /// Closes the store, and stops serving. A leader hands over first, and meanwhile tells its clients where to go.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node may go on serving until its cluster shuts down.
    pub async fn stop(&self) {
        self.raft.stop().await;
        self.machine.finish().await;
        if let Some(cluster) = self.raft.cluster() {
            cluster.router().remove(Asked::CHANNEL);
            cluster.router().remove(Watched::CHANNEL);
        }
    }

    /// The node's part in the Raft group, for example to change the voters.
    #[must_use]
    pub const fn raft(&self) -> &Group {
        &self.raft
    }

    /// The keys and values.
    #[must_use]
    pub const fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Carries out an operation, here or at the leader.
    ///
    /// # Errors
    /// See [`Refusal`].
    ///
    /// # Cancel safety
    /// If the future is dropped, a change may still be applied.
    pub async fn answer(&self, Asked { operation, forwarded }: Asked) -> Result<Answer, Refusal> {
        let leader = match self.here(operation.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(Elsewhere::Failed(reason)) => return Err(self.refusal(reason)),
            Err(Elsewhere::Leader(leader)) => leader.and_then(|leader| leader.node()),
        };
        let leader = leader.filter(|_| !forwarded).ok_or(Refusal::NoLeader)?;
        let asked = Asked { operation, forwarded: true };
        let cluster = self.raft.cluster().ok_or_else(|| self.refusal("it is stopping".to_owned()))?;
        tokio::select! {
            biased;
            replied = cluster.ask(&leader, &asked, FORWARD) => match replied {
                Ok(replied) => replied.outcome,
                Err(error) => {
                    tracing::debug!(%leader, error = &error as &dyn std::error::Error, "the leader did not answer");
                    Err(Refusal::NoLeader)
                }
            },
            // The leader may have just died: the group notices that sooner than the link does.
            () = self.deposed(RaftId::from(&leader)) => Err(Refusal::NoLeader),
        }
    }

    /// Waits until another node leads, or none.
    async fn deposed(&self, leader: RaftId) {
        let _or_ended = self.raft.server_metrics().wait_until(|now| now.current_leader != Some(leader)).await;
    }

    async fn here(&self, operation: Operation) -> Result<Answer, Elsewhere> {
        match operation {
            Operation::Get(key) => {
                self.reads.up_to_date().await?;
                self.peek(key).await
            }
            Operation::Peek(key) => self.peek(key).await,
            Operation::Write(write) => self.writes.write(write).await.map(Answer::Outcome),
            Operation::Status => Ok(Answer::Status(self.status())),
        }
    }

    async fn peek(&self, key: String) -> Result<Answer, Elsewhere> {
        self.machine.value(key).await.map(Answer::Value).map_err(|error| Elsewhere::Failed(error.to_string()))
    }

    fn refusal(&self, reason: String) -> Refusal {
        Refusal::Failed { node: self.raft.id(), reason }
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<RaftId> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// The state of this node.
    #[must_use]
    pub fn status(&self) -> Status {
        let metrics = self.raft.metrics().borrow_watched().clone();
        Status {
            node: self.raft.id(),
            leader: metrics.current_leader,
            term: metrics.current_term,
            last: metrics.last_log_index.unwrap_or_default(),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            purged: metrics.purged.map_or(0, |id| id.index),
            voters: metrics.membership_config.voter_ids().collect(),
        }
    }
}
