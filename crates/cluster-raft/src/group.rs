//! One Raft group, as seen by a node that takes part in it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_manager::{Channel, Cluster, MessageError, WeakCluster};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, RaftTypeConfig};
use tokio::sync::Notify;

use crate::hearing::Hearing;
use crate::traffic::Traffic;
use crate::{Encoding, RaftId};

/// What a builder sets beside openraft's own settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    /// Limit for sending snapshots, in bytes per second.
    pub(crate) snapshot_rate: Option<u64>,
    pub(crate) encoding: Encoding,
    pub(crate) early_elections: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self { snapshot_rate: None, encoding: Encoding::default(), early_elections: true }
    }
}

/// State shared by the sending and the receiving side.
#[derive(Debug)]
pub(crate) struct Group {
    /// A weak reference, because Raft's tasks hold the group and must not keep the node alive.
    pub(crate) cluster: WeakCluster,
    pub(crate) id: RaftId,
    pub(crate) channel: Channel,
    pub(crate) settings: Settings,
    /// How long a follower waits for its leader, at least.
    pub(crate) election_timeout_min: Duration,
    /// Openraft's `enable_elect`, which it does not let others read.
    pub(crate) may_stand: AtomicBool,
    /// Ends the task that follows the cluster's events, which holds the user's storage.
    pub(crate) stopped: Notify,
    pub(crate) traffic: Traffic,
    pub(crate) hearing: Hearing,
}

impl Group {
    pub(crate) fn new(
        (cluster, channel): (&Cluster, Channel),
        settings: Settings,
        election_timeout_min: Duration,
        may_stand: bool,
    ) -> Self {
        Self {
            cluster: cluster.downgrade(),
            id: RaftId::from(cluster.node()),
            channel,
            settings,
            election_timeout_min,
            may_stand: AtomicBool::new(may_stand),
            stopped: Notify::new(),
            traffic: Traffic::default(),
            hearing: Hearing::default(),
        }
    }

    pub(crate) fn enable_elect<C: RaftTypeConfig, M: RaftStateMachine<C>>(&self, raft: &Raft<C, M>, enabled: bool) {
        self.may_stand.store(enabled, Ordering::Relaxed);
        raft.runtime_config().elect(enabled);
    }

    /// Stops answering the other members.
    pub(crate) fn stop_serving(&self) {
        if let Ok(cluster) = self.cluster() {
            cluster.router().remove(self.channel);
        }
        self.stopped.notify_one();
    }

    pub(crate) fn cluster(&self) -> Result<Cluster, MessageError> {
        self.cluster.upgrade().ok_or(MessageError::ShuttingDown)
    }
}
