//! One node of a group: openraft's own handle, with what the cluster adds.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use cluster_manager::pool::router::ChannelTaken;
use cluster_manager::{Channel, Cluster};
use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, RaftError};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, ConfigError, Raft, RaftTypeConfig};

use crate::answering::Answering;
use crate::group::{Group, Settings};
use crate::network::Network;
use crate::runtime::{Place, Runtime};
use crate::transfer::Receiver;
use crate::{Encoding, RaftId, SnapshotData, TrafficReport, handover, hearing, serving};

/// Starts this node's part in a Raft group. If a cluster has several groups, each one needs its own channel.
#[derive(Debug, Clone)]
#[must_use]
pub struct RaftBuilder {
    cluster: Cluster,
    channel: Channel,
    config: Config,
    settings: Settings,
}

/// Why a node could not take part in a group.
///
/// ```
/// use cluster_manager::{Channel, Cluster};
/// use cluster_raft::openraft::Config;
/// use cluster_raft::{RaftBuilder, StartError, config};
/// # use raft_kv::store::Store;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let cluster = Cluster::local("db-1", &Cluster::local_authority("demo")?).start().await?;
/// # let (log, machine) = Store::open(dir.path())?.halves();
/// # let receiving = machine.clone();
/// # let room = move || receiving.room();
/// // With heartbeats this rare, the followers would hold an election before the next one arrives.
/// let too_rare = Config { heartbeat_interval: 1_000, ..config() };
/// match RaftBuilder::new(&cluster, Channel(20)).config(too_rare).start(log, machine, room).await {
///     Err(StartError::Config(error)) => println!("{error}"),
///     Err(StartError::ChannelTaken(error)) => println!("another group has this channel: {error}"),
///     Err(error) => return Err(error.into()),
///     Ok(_raft) => unreachable!("the settings make no sense"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError<C: RaftTypeConfig> {
    /// The group's channel already has a handler.
    #[error(transparent)]
    ChannelTaken(#[from] ChannelTaken),
    /// The settings of the group are invalid.
    #[error("invalid group settings")]
    Config(#[from] ConfigError),
    /// Raft could not start, for example because its storage could not be read.
    #[error(transparent)]
    Fatal(Box<Fatal<C>>),
}

impl RaftBuilder {
    /// For the group whose members use this channel.
    pub fn new(cluster: &Cluster, channel: Channel) -> Self {
        Self { cluster: cluster.clone(), channel, config: config(), settings: Settings::default() }
    }

    /// Uses these settings instead of [`config`].
    ///
    /// `enable_leader_restore` is off unless it is `Some(true)`. It makes a leader that restarts stand at once, even
    /// without `enable_elect`.
    pub fn config(self, config: Config) -> Self {
        Self { config, ..self }
    }

    /// Limits the rate at which snapshots are sent, in bytes per second for each receiving member. The minimum is 1.
    pub fn snapshot_rate(self, bytes_per_second: u64) -> Self {
        Self { settings: Settings { snapshot_rate: Some(bytes_per_second.max(1)), ..self.settings }, ..self }
    }

    /// How this node encodes the entries that it sends, and the data about members in a snapshot's description.
    pub fn encoding(self, encoding: Encoding) -> Self {
        Self { settings: Settings { encoding, ..self.settings }, ..self }
    }

    /// Whether this node stands for election as soon as the cluster reports that the leader has ended or left, which is
    /// the default. Such a report can be wrong, so `ReadPolicy::LeaseRead` then [asks a majority](RaftNode#reads) too.
    /// Give all nodes the same value.
    pub fn early_elections(self, enabled: bool) -> Self {
        Self { settings: Settings { early_elections: enabled, ..self.settings }, ..self }
    }

    /// Starts Raft with this storage. `room` makes an empty place for each snapshot that arrives, such as a temporary
    /// file. Requests from other members that arrive earlier are refused, and those members retry.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running.
    ///
    /// # Cancel safety
    /// If the future is dropped, everything that it has started ends.
    pub async fn start<C, M, F>(
        self,
        log: impl RaftLogStorage<C>,
        machine: M,
        room: impl Fn() -> F + Send + Sync + 'static,
    ) -> Result<RaftNode<C, M>, StartError<C>>
    where
        C: RaftTypeConfig<NodeId = RaftId, AsyncRuntime = Runtime>,
        M: RaftStateMachine<C, SnapshotData: SnapshotData>,
        F: Future<Output = io::Result<M::SnapshotData>> + Send + 'static,
    {
        let Self { cluster, channel, mut config, settings } = self;
        config.enable_leader_restore.get_or_insert(false);
        let config = Arc::new(config.validate()?);
        let soonest = Duration::from_millis(config.election_timeout_min);
        // Followers wait for the longest election timeout, and then for a random one. The leader gets as long.
        let election_timeout = soonest + Duration::from_millis(config.election_timeout_max);
        let group = Arc::new(Group::new((&cluster, channel), settings, soonest, config.enable_elect));
        let network = Network::new(Arc::clone(&group));
        let start = async {
            let raft = Raft::build(group.id, config, network.clone(), log, machine).await?;
            network.own_role.get_or_init(|| raft.server_metrics());
            network.own_log.get_or_init(|| raft.data_metrics());
            let metrics = raft.server_metrics();
            let is_quorum =
                move |members: &[RaftId]| hearing::is_quorum::<C>(&metrics.borrow_watched().membership_config, members);
            group.hearing.begin(is_quorum, election_timeout);
            raft.run();
            Ok(raft)
        };
        let raft = Place::of(&cluster).run(start).await.map_err(|error| match error {
            RaftError::APIError(invalid) => StartError::Config(invalid),
            RaftError::Fatal(fatal) => StartError::Fatal(Box::new(fatal)),
        })?;
        let answering = Answering::new(raft.clone(), Arc::clone(&group), Arc::clone(&network.handovers));
        let snapshots = Receiver::new(Box::new(move || room().boxed()));
        serving::begin(&cluster, &group, raft.clone(), answering, snapshots).await?;
        Ok(RaftNode { raft, network })
    }
}

/// Settings for members in one building: a heartbeat every 100 ms. A new leader is elected within 1.2 s of the former
/// one's last heartbeat, or at once if that one has left or its process has ended. An operation that takes longer than
/// a heartbeat interval, such as sending a large entry over a slow link, gets the time it needs.
///
/// Pre-vote is on, so a member that was cut off does not depose the leader when it returns. A leader that restarts must
/// be elected again.
#[must_use]
pub fn config() -> Config {
    Config {
        heartbeat_interval: 100,
        election_timeout_min: 400,
        election_timeout_max: 600,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        ..Config::default()
    }
}

/// This node's part in its group. It dereferences to openraft's [`Raft`], whose writes and reads it checks. Cheap to
/// clone.
///
/// You decide who votes: a member that fails is not removed, and a member that joins is not added. Membership can be
/// wrong for a while, and can differ between the sides of a partition; a group that followed it could end up with two
/// leaders.
///
/// Openraft's conflict hints are not sent, so a leader finds the end of a follower's log by bisection.
pub struct RaftNode<C: RaftTypeConfig, M: RaftStateMachine<C>> {
    raft: Raft<C, M>,
    network: Network<C, M::SnapshotData>,
}

impl<C: RaftTypeConfig, M: RaftStateMachine<C>> Clone for RaftNode<C, M> {
    fn clone(&self) -> Self {
        Self { raft: self.raft.clone(), network: self.network.clone() }
    }
}

impl<C: RaftTypeConfig, M: RaftStateMachine<C>> fmt::Debug for RaftNode<C, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode").field("channel", &self.network.group.channel).finish_non_exhaustive()
    }
}

impl<C: RaftTypeConfig, M: RaftStateMachine<C>> Deref for RaftNode<C, M> {
    type Target = Raft<C, M>;

    fn deref(&self) -> &Raft<C, M> {
        &self.raft
    }
}

impl<C: RaftTypeConfig<NodeId = RaftId>, M: RaftStateMachine<C>> RaftNode<C, M> {
    /// This node's id in the group.
    #[must_use]
    pub fn id(&self) -> RaftId {
        self.network.group.id
    }

    pub(crate) fn encoding(&self) -> Encoding {
        self.network.group.settings.encoding
    }

    pub(crate) fn has_early_elections(&self) -> bool {
        self.network.group.settings.early_elections
    }

    /// The cluster handle of this node. `None` once all other handles are gone: a `RaftNode`, for example in a handler,
    /// does not keep the node alive.
    #[must_use]
    pub fn cluster(&self) -> Option<Cluster> {
        self.network.group.cluster.upgrade()
    }

    /// The network through which openraft reaches the other members.
    #[must_use]
    pub fn network(&self) -> Network<C, M::SnapshotData> {
        self.network.clone()
    }

    /// Changes whether this node stands for election: after a timeout, early, or when a leader
    /// [hands over](Self::hand_over). Openraft's own `runtime_config().elect(..)` reaches only the first.
    pub fn enable_elect(&self, enabled: bool) {
        self.network.group.enable_elect(&self.raft, enabled);
    }

    /// What this node has sent and received in the group.
    #[must_use]
    pub fn traffic(&self) -> TrafficReport {
        self.network.group.traffic.report()
    }

    /// If this node leads, passes that role to the voter with the longest log that may stand, and returns the new
    /// leader. It takes at most three times `election_timeout_min`.
    ///
    /// `None` if this node does not lead, or goes on leading: no voter would follow it, or a majority is unreachable or
    /// knows no handover, like nodes of 0.9.0 on openraft 0.9. Also `None` if the successor fails meanwhile; the others
    /// then elect a leader after a timeout.
    ///
    /// # Cancel safety
    /// If the future is dropped, a handover that has begun goes on.
    pub async fn hand_over(&self) -> Option<RaftId> {
        handover::hand_over(&self.raft, &self.network.group).await
    }

    /// Stops taking part in the group; a leader [hands over](Self::hand_over) first. The node's
    /// [shutdown](Cluster::shutdown) does the same, but does not wait until Raft has let go of its storage.
    ///
    /// # Cancel safety
    /// If the future is dropped during the handover, Raft runs on and does not stand. Later, it still ends.
    pub async fn stop(&self) {
        handover::retire(&self.raft, &self.network.group).await;
        self.network.group.stop_serving();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}
