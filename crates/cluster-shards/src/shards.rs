//! The handle of a group.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::internal::ClusterInternals;
use cluster_manager::internal::shards::Arbiter;
use cluster_manager::shards::SHARDS_MAX;
use cluster_manager::{Channel, Cluster, MessageError, NodeId, TypedRequest};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::assignment::{hash, shard_of};
use crate::caller::Caller;
use crate::error::ShardError;
use crate::filter::ServerFilter;
use crate::group::Group;
use crate::hold::RequestHold;
use crate::service::Service;

/// A named group with a fixed number of shards, which take requests of type `R`. Cheap to clone. It does not keep the
/// node alive, so a handler may hold it.
///
/// ```
/// # use cluster_manager::{Channel, Cluster, HandlerError, Roster, TypedRequest};
/// # use cluster_shards::{Service, Shard, Shards};
/// # use std::time::Duration;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Next;
/// # impl TypedRequest for Next {
/// #     const CHANNEL: Channel = Channel(1);
/// #     type Reply = (u64, u64);
/// # }
/// # struct Numbers;
/// # impl Service for Numbers {
/// #     type Request = Next;
/// #     type State = u64;
/// #     async fn load(&self, _: &Shard, _: Option<Vec<u8>>) -> Result<u64, HandlerError> { Ok(0) }
/// #     async fn handle(&self, shard: &Shard, count: &mut u64, _: Next) -> Result<(u64, u64), HandlerError> {
/// #         *count += 1;
/// #         Ok((shard.token(), *count))
/// #     }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// cluster.set_roster(Roster::new(["a"])?)?;
/// let numbers = Shards::new(&cluster, "numbers", 64)?;
/// // `Numbers` is the example of `Service`. A member that only asks leaves this out.
/// numbers.serve(Numbers, 1)?;
///
/// let first = numbers.ask("invoices", Next, Duration::from_secs(20)).await?;
/// assert!(numbers.ask("invoices", Next, Duration::from_secs(20)).await? > first);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "sharding")]
pub struct Shards<R> {
    group: Arc<Group>,
    caller: Arc<Caller>,
    /// Ends the task that follows the group.
    following: Arc<DropGuard>,
    request: PhantomData<fn(R)>,
}

impl<R: TypedRequest + Sync> Shards<R> {
    /// Follows a group, which is enough for sending requests. Make it once on each node, and keep it.
    ///
    /// All members must give the same `count`, and your store depends on it, so choose about ten for each member that
    /// you expect ever to have. One member serves at most 10,000 shards.
    ///
    /// The count is fixed, and at most 65,536. The limit of 10,000 covers all leases that a member holds or waits for,
    /// which includes its locks and its shards of every group.
    ///
    /// # Errors
    /// The name or the count is invalid.
    pub fn new(cluster: &Cluster, name: &str, count: u32) -> Result<Self, ShardError> {
        Self::on_channel(cluster, name, count, R::CHANNEL)
    }

    /// Serves this node's share of the shards from now on, in proportion to `weight`. [`Cluster::shutdown`] first moves
    /// them to the other members. If the node has shards to load, it is not ready until it has loaded one.
    ///
    /// No member gets more than 125 % of its share. With few shards, one may get much less: four members can divide 32
    /// shards into 10, 4, 10 and 8.
    ///
    /// # Readiness
    /// `Cluster::ready` does not wait for the first load, so [`Service::load`] may depend on it. A node that has served
    /// stays ready when its database or the voters are down, and so does one that waits for the voters. To take the
    /// minority of a partition out of service, set `Readiness::Majority`.
    ///
    /// In a rollout, poll a new member's readiness only after it has called this method. Abort the rollout if the
    /// member is not ready within a time that you choose.
    ///
    /// # Shutdown
    /// An owner serves a shard until its successor can begin the load, and moves up to 16 shards at a time. A shutdown
    /// does that for half of its timeout, and moves all remaining shards at once in the next quarter.
    /// So measure how long a member takes to save all its shards, and give the shutdown at least four times that.
    ///
    /// If a shard was not saved in time, or no member took its state, the report is not clean, and `shards_dropped`
    /// counts the shard. That also happens to the last server of a group, if its `save` returns state.
    /// Only state in memory is dropped, and the data in your database is not affected.
    ///
    /// Shards are spread by weight, and not by load or zone. A rolling restart moves most shards twice or more, even if
    /// it is announced, so keep loading and saving cheap.
    ///
    /// # Errors
    /// The channel of `R` has a handler already, or the node has stopped.
    pub fn serve(&self, service: impl Service<Request = R>, weight: u32) -> Result<(), ShardError> {
        self.serve_under(None, service, weight)
    }

    /// Changes the weight with which this node serves. At 0 it gives all its shards away.
    pub fn set_weight(&self, weight: u32) {
        self.group.weight.store(weight, Ordering::Relaxed);
        self.group.changed.notify_one();
    }

    /// The shard of a key. It depends only on the key and the number of shards, in every release.
    #[must_use]
    pub fn shard_of(&self, key: impl AsRef<[u8]>) -> u32 {
        shard_of(key.as_ref(), self.group.count)
    }

    /// The member that serves a key, as far as this node knows.
    #[must_use]
    pub fn owner(&self, key: impl AsRef<[u8]>) -> Option<NodeId> {
        let shard = self.shard_of(key);
        self.group.table.lock().owner(shard).map(|owner| NodeId::clone(owner))
    }

    /// Asks the owner of a key's shard. While the shard moves or has no owner, this waits. The request is repeated only
    /// if it was certainly not handled. The key itself is not sent, and concurrent requests have no order.
    /// An owner that could not answer in time refuses it as [overloaded](ShardError::is_overloaded). For a while, it does the
    /// same if requests of this key and variant have just made its handler fail twice in a row.
    ///
    /// Nothing checks that `key` is the key in the request, so take both from one value. The wait for an owner ends an
    /// eighth of `timeout` early, and at most an eighth of the failure timeout, so that the request's fate is known.
    ///
    /// Requests are not forwarded, so the caller must reach the owner itself.
    ///
    /// # Errors
    /// See [`ShardError::fate`] before you repeat a request.
    ///
    /// # Cancel safety
    /// If the future is dropped, the request may or may not be handled.
    pub async fn ask(&self, key: impl AsRef<[u8]>, request: R, timeout: Duration) -> Result<R::Reply, ShardError> {
        let (shard, key) = (self.shard_of(&key), hash(key.as_ref()));
        self.caller.ask(shard, Some(key), request, timeout).await
    }

    /// Like [`ask`](Self::ask), for the shard with this [number](crate::Shard::index).
    ///
    /// # Errors
    /// As for [`ask`](Self::ask), or the group has no such shard.
    ///
    /// # Cancel safety
    /// As for [`ask`](Self::ask).
    pub async fn ask_shard(&self, shard: u32, request: R, timeout: Duration) -> Result<R::Reply, ShardError> {
        if shard >= self.group.count {
            return Err(ShardError::NoSuchShard { shard, count: self.group.count });
        }
        self.caller.ask(shard, None, request, timeout).await
    }
}

impl<R> Clone for Shards<R> {
    fn clone(&self) -> Self {
        Self {
            group: Arc::clone(&self.group),
            caller: Arc::clone(&self.caller),
            following: Arc::clone(&self.following),
            request: PhantomData,
        }
    }
}

impl<R> fmt::Debug for Shards<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards").field("name", &self.group.name).field("count", &self.group.count).finish()
    }
}

/// What `cluster-durable` needs of [`Shards`].
pub trait ShardsInternals<R: TypedRequest + Sync> {
    /// Like `new`, for a request type that several groups share, each on a channel of its own.
    fn on_channel(cluster: &Cluster, name: &str, count: u32, channel: Channel) -> Result<Self, ShardError>
    where
        Self: Sized;

    /// Like `on_channel`, with a filter for the time in which this node only calls.
    fn with_server_filter(
        cluster: &Cluster,
        name: &str,
        count: u32,
        channel: Channel,
        filter: Option<Box<dyn ServerFilter>>,
    ) -> Result<Self, ShardError>
    where
        Self: Sized;

    /// As `serve`, with terms from this arbiter. `None` stands for the voters.
    fn serve_under(
        &self,
        arbiter: Option<Arc<dyn Arbiter>>,
        service: impl Service<Request = R>,
        weight: u32,
    ) -> Result<(), ShardError>;

    /// Holds back the requests that a filter would route. Those of a node that serves the group go on.
    fn hold_requests(&self) -> RequestHold;

    /// Leaves this node's share to the other servers, or ends that. Unlike a weight of 0, this does not make a node ready
    /// that has never served.
    fn set_yielding(&self, is_yielding: bool);

    /// From now on, this node needs a first shard to be ready only while another member owns one.
    fn await_first_shard_only_if_served(&self);

    /// Whether another member says that it serves a shard, even one that this node would not call.
    #[must_use]
    fn has_other_owner(&self) -> bool;

    /// Whether the assignment counts a member, and it has a weight.
    #[must_use]
    fn takes_shards(&self, member: &NodeId) -> bool;
}

impl<R: TypedRequest + Sync> ShardsInternals<R> for Shards<R> {
    fn on_channel(cluster: &Cluster, name: &str, count: u32, channel: Channel) -> Result<Self, ShardError> {
        Self::with_server_filter(cluster, name, count, channel, None)
    }

    fn with_server_filter(
        cluster: &Cluster,
        name: &str,
        count: u32,
        channel: Channel,
        filter: Option<Box<dyn ServerFilter>>,
    ) -> Result<Self, ShardError> {
        let host = cluster.shard_host(name).map_err(|_invalid| ShardError::Name(name.chars().take(80).collect()))?;
        if !(1..=SHARDS_MAX).contains(&count) {
            return Err(ShardError::Count(count));
        }
        let group = Arc::new(Group::new(cluster, host, name, count, channel, filter));
        let dropped = CancellationToken::new();
        let following = Arc::new(dropped.clone().drop_guard());
        let followed = Arc::clone(&group);
        let (caller, searches) = Caller::new(Arc::clone(&group));
        cluster.spawner().spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = dropped.cancelled() => {}
                () = followed.follow() => {}
                () = searches => {}
            }
        }));
        Ok(Self { group, caller: Arc::new(caller), following, request: PhantomData })
    }

    fn serve_under(
        &self,
        arbiter: Option<Arc<dyn Arbiter>>,
        service: impl Service<Request = R>,
        weight: u32,
    ) -> Result<(), ShardError> {
        let cluster = self.group.cluster.upgrade().ok_or(MessageError::ShuttingDown)?;
        let (group, following) = (Arc::clone(&self.group), Arc::clone(&self.following));
        Ok(crate::server::start(&cluster, group, following, arbiter, service, weight)?)
    }

    fn hold_requests(&self) -> RequestHold {
        RequestHold(self.group.hold_requests().then(|| Arc::clone(&self.group)))
    }

    fn set_yielding(&self, is_yielding: bool) {
        self.group.is_yielding.store(is_yielding, Ordering::Relaxed);
        self.group.changed.notify_one();
    }

    fn await_first_shard_only_if_served(&self) {
        self.group.is_ready_unserved.store(true, Ordering::Relaxed);
        self.group.changed.notify_one();
    }

    fn has_other_owner(&self) -> bool {
        self.group.table.lock().has_other_owner()
    }

    fn takes_shards(&self, member: &NodeId) -> bool {
        self.group.table.lock().takes_shards(member)
    }
}
