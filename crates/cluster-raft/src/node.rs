//! One node of a group: openraft's own handle, with what the cluster adds.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::pool::router::ChannelTaken;
use cluster_manager::{Channel, Cluster};
use openraft::error::{CheckIsLeaderError, Fatal, RaftError};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, LogId, Raft, RaftTypeConfig};

use crate::group::{Group, Settings};
use crate::hearing::is_majority;
use crate::network::Network;
use crate::runtime::{Place, Runtime};
use crate::traffic::TrafficReport;
use crate::{Encoding, RaftId, SnapshotData, serving};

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
/// # use raft_kv::{change::Types, store::Store};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let cluster = Cluster::local("db-1", &Cluster::local_authority("demo")?).start().await?;
/// # let (log, machine) = Store::open(dir.path())?.halves();
/// // With heartbeats this rare, the followers would hold an election before the next one arrives.
/// let too_rare = Config { heartbeat_interval: 1_000, ..config() };
/// let started = RaftBuilder::new(&cluster, Channel(20)).config(too_rare).start::<Types, _, _>(log, machine).await;
/// match started {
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
pub enum StartError {
    /// The group's channel already has a handler.
    #[error(transparent)]
    ChannelTaken(#[from] ChannelTaken),
    /// The settings of the group are invalid.
    #[error("invalid group settings")]
    Config(#[from] openraft::ConfigError),
    /// Raft could not start, for example because its storage could not be read.
    #[error(transparent)]
    Fatal(Box<Fatal<RaftId>>),
}

impl From<Fatal<RaftId>> for StartError {
    fn from(fatal: Fatal<RaftId>) -> Self {
        Self::Fatal(Box::new(fatal))
    }
}

impl RaftBuilder {
    /// For the group whose members use this channel.
    pub fn new(cluster: &Cluster, channel: Channel) -> Self {
        Self { cluster: cluster.clone(), channel, config: config(), settings: Settings::default() }
    }

    /// Uses these settings instead of [`config`].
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
    /// the default. Turn it off on all nodes if you read under a lease: such a report can be wrong.
    pub fn early_elections(self, enabled: bool) -> Self {
        Self { settings: Settings { early_elections: enabled, ..self.settings }, ..self }
    }

    /// Starts Raft with this storage. Requests from other members that arrive earlier are refused, and those members
    /// retry.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left running.
    ///
    /// # Cancel safety
    /// If the future is dropped, everything that it has started ends.
    #[expect(clippy::result_large_err, reason = "the signature is released")]
    pub async fn start<C, L, M>(self, mut log: L, machine: M) -> Result<RaftNode<C>, StartError>
    where
        C: RaftTypeConfig<NodeId = RaftId, AsyncRuntime = Runtime>,
        C::SnapshotData: SnapshotData,
        L: RaftLogStorage<C>,
        M: RaftStateMachine<C>,
    {
        let Self { cluster, channel, config, settings } = self;
        let config = Arc::new(config.validate()?);
        // Without its ticks, openraft never stands by itself.
        let may_stand = config.enable_elect && config.enable_tick;
        let soonest = Duration::from_millis(config.election_timeout_min);
        let group = Arc::new(Group::new((&cluster, channel), settings, soonest, may_stand));
        // Followers wait for the longest election timeout, and then for a random one. The leader gets as long.
        let election_timeout = Duration::from_millis(config.election_timeout_max + config.election_timeout_min);
        let start = async {
            let last_at_start = log.get_log_state().await?.last_log_id;
            let raft = Raft::new(group.id, config, Network(Arc::clone(&group)), log, machine).await?;
            Ok::<_, Fatal<RaftId>>((raft, last_at_start))
        };
        let (raft, last_at_start) = Place::of(&cluster).run(start).await?;
        let metrics = raft.server_metrics();
        let is_quorum = move |members: &[RaftId]| {
            is_majority(metrics.borrow().membership_config.membership().get_joint_config(), members)
        };
        group.hearing.begin(is_quorum, election_timeout);
        serving::begin(&cluster, &group, raft.clone()).await?;
        Ok(RaftNode { raft, group, last_at_start })
    }
}

/// Settings for members in one building: a heartbeat every 100 ms. A new leader is elected 1.0 to 1.2 s after the
/// former one's last heartbeat, or at once if that one has left or its process has ended. (Openraft's followers wait
/// for the longest election timeout, and then for a random one.) An operation that takes longer than a heartbeat
/// interval, such as sending a large entry over a slow link, gets the time it needs.
#[must_use]
pub fn config() -> Config {
    Config { heartbeat_interval: 100, election_timeout_min: 400, election_timeout_max: 600, ..Config::default() }
}

/// This node's part in its group. It dereferences to openraft's [`Raft`], which writes, reads, and changes who votes.
/// Cheap to clone.
///
/// You decide who votes: a member that fails is not removed, and a member that joins is not added. Membership can be
/// wrong for a while, and can differ between the sides of a partition; a group that followed it could end up with two
/// leaders.
#[derive(Clone)]
pub struct RaftNode<C: RaftTypeConfig> {
    raft: Raft<C>,
    group: Arc<Group>,
    /// The last entry of the log when this node started.
    last_at_start: Option<LogId<RaftId>>,
}

type Checked<T, C> = Result<T, RaftError<RaftId, CheckIsLeaderError<RaftId, <C as RaftTypeConfig>::Node>>>;

impl<C: RaftTypeConfig> fmt::Debug for RaftNode<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftNode").field("channel", &self.group.channel).finish_non_exhaustive()
    }
}

impl<C: RaftTypeConfig> Deref for RaftNode<C> {
    type Target = Raft<C>;

    fn deref(&self) -> &Raft<C> {
        &self.raft
    }
}

impl<C: RaftTypeConfig<NodeId = RaftId>> RaftNode<C> {
    /// This node's id in the group.
    #[must_use]
    pub fn id(&self) -> RaftId {
        self.group.id
    }

    /// The cluster handle of this node. `None` once all other handles are gone: a `RaftNode`, for example in a handler,
    /// does not keep the node alive.
    #[must_use]
    pub fn cluster(&self) -> Option<Cluster> {
        self.group.cluster.upgrade()
    }

    /// The network through which openraft reaches the other members.
    #[must_use]
    pub fn network(&self) -> Network {
        Network(Arc::clone(&self.group))
    }

    /// Returns once this node has confirmed that it leads, and has applied all that was acknowledged before the call.
    ///
    /// Use this in place of [`Raft::ensure_linearizable`]. A leader that restarts goes on in its old term, and openraft
    /// then takes the last applied entry for the last committed one. Unless the store has synced either, acknowledged
    /// writes are invisible until they are committed again. This also waits for that.
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    #[expect(clippy::result_large_err, reason = "openraft's own error")]
    pub async fn ensure_linearizable(&self) -> Checked<Option<LogId<RaftId>>, C> {
        loop {
            let read = self.raft.ensure_linearizable().await?;
            // Every entry of a later term is greater, too.
            if read >= self.last_at_start {
                return Ok(read);
            }
            let mut metrics = self.raft.metrics();
            let recovered = metrics.wait_for(|now| now.last_applied >= self.last_at_start || !now.state.is_leader());
            recovered.await.map_err(|_ended| Fatal::Stopped)?;
        }
    }

    /// As [`Raft::get_read_log_id`], and right after a restart as well: see
    /// [`ensure_linearizable`](Self::ensure_linearizable).
    ///
    /// # Errors
    /// This node does not lead, or cannot confirm that it does.
    ///
    /// # Cancel safety
    /// Safe.
    #[expect(clippy::result_large_err, reason = "openraft's own error")]
    pub async fn get_read_log_id(&self) -> Checked<(Option<LogId<RaftId>>, Option<LogId<RaftId>>), C> {
        let (read, applied) = self.raft.get_read_log_id().await?;
        Ok((read.max(self.last_at_start), applied))
    }

    /// Changes whether this node stands for election, after a timeout or early. Openraft's own
    /// `runtime_config().elect(..)` reaches only the first. A node that started without `enable_tick` then
    /// stands early, but not after a timeout.
    pub fn enable_elect(&self, enabled: bool) {
        self.group.may_stand.store(enabled, Ordering::Relaxed);
        self.raft.runtime_config().elect(enabled);
    }

    /// What this node has sent and received in the group.
    #[must_use]
    pub fn traffic(&self) -> TrafficReport {
        self.group.traffic.report()
    }

    /// Stops taking part in the group. This is not needed before the node itself [shuts down](Cluster::shutdown), as
    /// Raft ends with it. If the leader stops, the other members notice after an election timeout.
    ///
    /// # Cancel safety
    /// If the future is dropped, Raft still ends.
    pub async fn stop(&self) {
        self.group.stop_serving();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
    }
}
