//! What the handles, the watches and the task of member keys share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cluster_gossip::internal::keys::{KeyTable, MESSAGE_LEN_MAX, Replica, Writer};
use cluster_gossip::member_keys::{KeyError, Lack, TOTAL_SIZE_MAX};
use cluster_gossip::{Seal, SharedNodeRegistry};
use cluster_pool::Spawner;
use cluster_pool::pool::{InboundRequest, WeakPool};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, Life, NodeId};
use tokio::sync::Notify;

use super::MemberKeys;
use super::space::KeySpace;
use super::watchers::Watchers;
use crate::joining::first_join::FirstJoin;
use crate::machine::clock::Clock;

/// The messages that may wait for the task. A neighbour has one in flight, so only a seed that hundreds join through at
/// once gets this many. More are refused, and their senders begin again.
const REQUESTS_MAX: usize = 256;

/// What a node holds of the other members' keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct KeyStatus {
    /// Their size in bytes.
    pub size: usize,
    /// The members whose latest keys it lacks, and why.
    pub lacking: Vec<(NodeId, Lack)>,
    /// How many messages about keys could not be read, or had no valid signature.
    pub refused: u64,
}

/// The parts of a node that its keys need.
#[derive(Debug)]
pub(crate) struct KeyContext {
    pub(crate) space: KeySpace,
    pub(crate) own: NodeId,
    pub(crate) life: Life,
    pub(crate) seal: Arc<dyn Seal>,
    pub(crate) clock: Clock,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) first_join: Arc<FirstJoin>,
    pub(crate) pool: WeakPool,
    /// That of data links: hashes and signatures must not delay probes.
    pub(crate) spawner: Arc<dyn Spawner>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) context: KeyContext,
    /// Never locked while anything is hashed or signed.
    pub(super) state: Mutex<State>,
    /// Locked only by the task, before `state`. It is here to outlive a task whose runtime ends.
    pub(super) replica: Mutex<Replica>,
    /// Apart from `state`, so that the membership loop never waits for a writer. Locked only to push or to take.
    requests: Mutex<Vec<InboundRequest>>,
    pub(super) is_running: AtomicBool,
    /// Wakes the task.
    pub(super) wake: Notify,
    /// Wakes a shutdown that waits for [`State::confirmed`].
    pub(super) confirmation: Notify,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) writer: Writer,
    /// When the own keys last changed, and the version of them that all members are known to hold.
    pub(super) written_at: Instant,
    pub(super) confirmed: u64,
    pub(super) table: KeyTable,
    pub(super) watchers: Watchers,
    pub(super) size_max: usize,
    pub(super) status: KeyStatus,
    /// How many watches were begun, and how many of the first ones have caught up.
    pub(super) watches: u64,
    pub(super) caught_up: u64,
    /// How many watches exist that have not seen themselves caught up.
    pub(super) waiting: usize,
    pub(super) is_stopped: bool,
}

impl State {
    /// Replaces or removes the keys of a member, and wakes the watches of those that change.
    pub(super) fn put(&mut self, node: &NodeId, keys: Option<MemberKeys>) {
        self.watchers.wake_for(self.table.get(node.as_str()), keys.as_ref());
        self.table.put(node, keys);
    }
}

impl Shared {
    pub(super) fn new(context: KeyContext) -> Self {
        let state = State {
            writer: Writer::new(context.life),
            written_at: Instant::ORIGIN,
            confirmed: 0,
            table: KeyTable::default(),
            watchers: Watchers::default(),
            size_max: TOTAL_SIZE_MAX,
            status: KeyStatus::default(),
            watches: 0,
            caught_up: 0,
            waiting: 0,
            is_stopped: false,
        };
        let replica = Mutex::new(Replica::new(context.own.clone(), Arc::clone(&context.seal), context.space.hash));
        let (requests, is_running) = (Mutex::default(), AtomicBool::new(false));
        Self {
            context,
            state: Mutex::new(state),
            replica,
            requests,
            is_running,
            wake: Notify::new(),
            confirmation: Notify::new(),
        }
    }

    /// Lets `change` use the writer, and shows the result to this node's readers.
    pub(super) fn write<T>(
        &self,
        change: impl FnOnce(&mut Writer, Instant) -> Result<T, KeyError>,
    ) -> Result<T, KeyError> {
        let mut state = self.state.lock();
        if state.is_stopped {
            return Err(KeyError::Stopped);
        }
        let before = state.writer.keys().version();
        let now = self.context.clock.now();
        let outcome = change(&mut state.writer, now);
        if state.writer.keys().version() != before {
            state.written_at = now;
            let keys = state.writer.keys().clone();
            state.put(&self.context.own, Some(keys));
        }
        outcome
    }

    /// A request that is dropped fails at its sender.
    pub(super) fn queue(&self, request: InboundRequest) {
        let mut requests = self.requests.lock();
        if requests.len() < REQUESTS_MAX && request.frame.body.len() <= MESSAGE_LEN_MAX {
            requests.push(request);
        }
    }

    pub(super) fn take_requests(&self) -> Vec<InboundRequest> {
        std::mem::take(&mut self.requests.lock())
    }

    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        state.watchers.wake_all();
        let dropped = (std::mem::take(&mut state.table), self.take_requests());
        drop(state);
        drop(dropped);
        self.wake.notify_one();
    }
}
