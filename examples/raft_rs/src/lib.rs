//! A replicated list on [raft-rs](https://docs.rs/raft), with its messages between the members of a cluster.
//!
//! raft-rs has no network. It hands out messages, and wants to hear of two things: that a member is unreachable, and
//! how a snapshot has fared. The outcome of each message says both.

use std::time::Duration;

use cluster_manager::{Channel, Cluster, Context, HandlerError, Message, NodeId, Outcome, Received, message_fn};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use protobuf::Message as _;
use raft::eraftpb::{self, Entry, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode, SnapshotStatus};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

/// Any error that ends a replica.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

const CHANNEL: Channel = Channel(30);
const TICK: Duration = Duration::from_millis(100);

/// A message that has waited this long for a link is dropped: Raft would rather send a newer one.
const TIME_TO_LIVE: Duration = Duration::from_millis(500);

/// Messages that may wait for the replica. Further ones wait at their senders.
const INBOX_LEN: usize = 256;

/// Applied entries that stay in the log. A member that is further behind gets a snapshot.
const ENTRIES_KEPT: u64 = 20;

/// What a replica knows.
#[derive(Debug, Clone, Default)]
pub struct State {
    /// The committed items, in the same order everywhere.
    pub items: Vec<String>,
    /// Whether this replica takes itself for the leader.
    pub leads: bool,
    /// The members to which this replica, as the leader, streams entries without waiting for answers.
    pub streams_to: Vec<NodeId>,
    /// The members to which it has a snapshot in flight.
    pub snapshots_to: Vec<NodeId>,
}

/// Runs this node's replica until `proposals` is closed. All nodes must name the same voters, in the same order. A
/// proposal is lost if there is no leader, or if the leader changes.
///
/// # Errors
/// This node is not a voter or has a replica already, or the storage has failed.
pub async fn run(
    cluster: &Cluster,
    voters: &[NodeId],
    mut proposals: mpsc::Receiver<String>,
    state: &watch::Sender<State>,
) -> Result<(), Failure> {
    let id = id_of(voters, cluster.node()).ok_or("this node is not among the voters")?;
    // Each voter has its own election timeout. raft-rs would draw one, and a simulated run would not repeat.
    let ticks = 10 + 2 * usize::try_from(id)?;
    let config = Config { election_tick: ticks, max_election_tick: ticks + 1, pre_vote: true, ..Config::new(id) };
    let config = Config { check_quorum: true, max_size_per_msg: 1024 * 1024, ..config };
    let storage = MemStorage::new_with_conf_state((1..=voters.len() as u64, []));
    let raft = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
    let mut replica = Replica { cluster, voters, raft, state, sent: FuturesUnordered::new() };
    let (mut inbox, mut tick) = (listen(cluster, voters)?, tokio::time::interval(TICK));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let dropped = |error| tracing::debug!(%error, "Raft has dropped a message or a proposal");
    loop {
        tokio::select! {
            biased;
            _ = tick.tick() => { replica.raft.tick(); }
            Some(sent) = replica.sent.next() => replica.report(&sent),
            Some(message) = inbox.recv() => replica.raft.step(message).unwrap_or_else(dropped),
            proposal = proposals.recv() => match proposal {
                Some(item) => replica.raft.propose(Vec::new(), postcard::to_vec(&item)?).unwrap_or_else(dropped),
                None => return Ok(_ = cluster.router().remove(CHANNEL)),
            },
        }
        while replica.raft.has_ready() {
            replica.handle_ready()?;
        }
        replica.publish();
    }
}

/// raft-rs numbers its members from 1.
fn id_of(voters: &[NodeId], node: &NodeId) -> Option<u64> {
    (1..).zip(voters).find_map(|(id, voter)| (voter == node).then_some(id))
}

/// Receives the messages of the other voters. The certificate says who has sent one.
fn listen(cluster: &Cluster, voters: &[NodeId]) -> Result<mpsc::Receiver<eraftpb::Message>, Failure> {
    let ((inbox, messages), voters) = (mpsc::channel(INBOX_LEN), voters.to_vec());
    let handler = message_fn(move |context: Context, received: Received| {
        let (inbox, sender) = (inbox.clone(), id_of(&voters, context.node()));
        async move {
            let message = sender.and_then(|_| eraftpb::Message::parse_from_bytes(&received.body).ok());
            let message = message.filter(|message| Some(message.from) == sender);
            let message = message.ok_or_else(|| HandlerError::rejected("not a Raft message of this voter"))?;
            inbox.send(message).await.map_err(|_ended| HandlerError::rejected("the replica has ended"))
        }
    });
    cluster.router().on_message(CHANNEL, handler)?;
    Ok(messages)
}

/// What became of a message.
struct Sent {
    to: u64,
    is_snapshot: bool,
    delivered: bool,
}

struct Replica<'a> {
    cluster: &'a Cluster,
    voters: &'a [NodeId],
    raft: RawNode<MemStorage>,
    state: &'a watch::Sender<State>,
    /// No more than the queues of the peers hold.
    sent: FuturesUnordered<BoxFuture<'static, Sent>>,
}

impl Replica<'_> {
    /// Never waits: a member that is gone, or whose queue is full, is unreachable.
    fn send(&self, messages: Vec<eraftpb::Message>) -> Result<(), Failure> {
        for mut message in messages {
            let (to, is_snapshot) = (message.to, message.msg_type == MessageType::MsgSnapshot);
            if is_snapshot {
                // `MemStorage` only describes the snapshot: it ends at the last applied entry.
                message.mut_snapshot().data = postcard::to_vec(&self.state.borrow().items)?.into();
            }
            let message = Message::new(CHANNEL, message.write_to_bytes()?).with_time_to_live(TIME_TO_LIVE);
            let peer = self.cluster.peer(&self.voters[usize::try_from(to)? - 1]);
            let ticket = peer.ok().and_then(|peer| peer.try_send(message).ok());
            self.sent.push(Box::pin(async move {
                let Some(ticket) = ticket else { return Sent { to, is_snapshot, delivered: false } };
                Sent { to, is_snapshot, delivered: matches!(ticket.await, Outcome::Delivered { .. }) }
            }));
        }
        Ok(())
    }

    /// Without the first report, a leader streams entries into the void. Without the second, it never sends a lost
    /// snapshot again.
    fn report(&mut self, &Sent { to, is_snapshot, delivered }: &Sent) {
        if !delivered {
            self.raft.report_unreachable(to);
        }
        if is_snapshot {
            self.raft.report_snapshot(to, if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure });
        }
    }

    fn handle_ready(&mut self) -> Result<(), Failure> {
        let (mut ready, storage) = (self.raft.ready(), self.raft.store().clone());
        self.send(ready.take_messages())?;
        if !ready.snapshot().is_empty() {
            let items =
                postcard::from_bytes(&ready.snapshot().data).map_err(|e| format!("a damaged snapshot: {e:?}"))?;
            self.state.send_modify(|state| state.items = items);
            storage.wl().apply_snapshot(ready.snapshot().clone())?;
        }
        storage.wl().append(ready.entries())?;
        if let Some(hard) = ready.hs() {
            let applied = storage.rl().hard_state().commit;
            storage.wl().set_hardstate(eraftpb::HardState { commit: applied, ..hard.clone() });
        }
        self.send(ready.take_persisted_messages())?;
        self.apply(ready.take_committed_entries())?;
        let mut rest = self.raft.advance(ready);
        self.send(rest.take_messages())?;
        self.apply(rest.take_committed_entries())?;
        self.raft.advance_apply();
        Ok(())
    }

    fn apply(&self, entries: Vec<Entry>) -> Result<(), Failure> {
        for entry in entries {
            // A new leader's first entry is empty.
            if !entry.data.is_empty() {
                let item = postcard::from_bytes(&entry.data).map_err(|e| format!("a damaged entry: {e:?}"))?;
                self.state.send_modify(|state| state.items.push(item));
            }
            let mut storage = self.raft.store().wl();
            storage.mut_hard_state().commit = entry.index;
            storage.compact(entry.index.saturating_sub(ENTRIES_KEPT))?;
        }
        Ok(())
    }

    fn publish(&self) {
        let (raft, leads) = (&self.raft.raft, self.raft.raft.state == raft::StateRole::Leader);
        let those = |wanted| {
            let is = |id| leads && id != raft.id && raft.prs().get(id).is_some_and(|member| member.state == wanted);
            (1..).zip(self.voters).filter(|(id, _)| is(*id)).map(|(_, voter)| voter.clone()).collect()
        };
        let now = (leads, those(raft::ProgressState::Replicate), those(raft::ProgressState::Snapshot));
        self.state.send_modify(|state| (state.leads, state.streams_to, state.snapshots_to) = now);
    }
}
