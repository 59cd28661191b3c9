//! The handle of a group, and the way of a request to its shard's owner.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::pool::CloseCode;
use cluster_manager::shards::SHARDS_MAX;
use cluster_manager::{Cluster, Context, Fate, MessageError, NodeId, PeerError, TypedRequest};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::assignment::shard_of;
use crate::error::ShardError;
use crate::group::Group;
use crate::planted::Bug;
use crate::service::Service;
use crate::wire::{Answer, Routed};

/// The pause between two attempts doubles up to this.
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// A named group with a fixed number of shards, which take requests of type `R`. Cheap to clone. It does not keep the
/// node alive, so a handler may hold it.
#[doc(alias = "sharding")]
pub struct Shards<R> {
    group: Arc<Group>,
    /// Ends the task that follows the group.
    following: Arc<DropGuard>,
    request: PhantomData<fn(R)>,
}

impl<R: TypedRequest + Sync> Shards<R> {
    /// Follows a group, which is enough for sending requests. Make it once on each node, and keep it.
    ///
    /// All members must give the same `count`, and your store depends on it, so choose about 50 for each member that
    /// you expect ever to have. One member serves at most 10,000 shards.
    ///
    /// # Errors
    /// The name or the count is invalid.
    pub fn new(cluster: &Cluster, name: &str, count: u32) -> Result<Self, ShardError> {
        let host = cluster.shard_host(name).map_err(|_invalid| ShardError::Name(name.chars().take(80).collect()))?;
        if !(1..=SHARDS_MAX).contains(&count) {
            return Err(ShardError::Count(count));
        }
        let group = Arc::new(Group::new(cluster, host, name, count));
        let dropped = CancellationToken::new();
        let following = Arc::new(dropped.clone().drop_guard());
        let followed = Arc::clone(&group);
        cluster.spawner().spawn(Box::pin(async move {
            dropped.run_until_cancelled(followed.follow()).await;
        }));
        Ok(Self { group, following, request: PhantomData })
    }

    /// Serves this node's share of the shards from now on, in proportion to `weight`. [`Cluster::shutdown`] first moves
    /// them to the other members.
    ///
    /// # Errors
    /// The channel of `R` has a handler already, or the node has stopped.
    pub fn serve(&self, service: impl Service<Request = R>, weight: u32) -> Result<(), ShardError> {
        crate::server::start(&self.cluster()?, Arc::clone(&self.group), Arc::clone(&self.following), service)?;
        self.set_weight(weight);
        Ok(())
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
        self.group.table().owner(shard).map(|owner| NodeId::clone(owner))
    }

    /// Asks the owner of a key's shard. While the shard moves or has no owner, this waits. The request is repeated only
    /// if it was certainly not handled. The key itself is not sent, and concurrent requests have no order.
    ///
    /// # Errors
    /// See [`ShardError::fate`] before you repeat a request.
    ///
    /// # Cancel safety
    /// If the future is dropped, the request may or may not be handled.
    pub async fn ask(&self, key: impl AsRef<[u8]>, request: R, timeout: Duration) -> Result<R::Reply, ShardError> {
        let began = Instant::now();
        let shard = self.shard_of(key);
        let mut routed = Routed { fingerprint: self.group.fingerprint, shard, is_rescue: false, request };
        let mut left = timeout;
        let mut pause = Duration::ZERO;
        loop {
            let missed = match self.attempt(&mut routed, left).await? {
                Ok(reply) => return Ok(reply),
                Err(missed) => missed,
            };
            let inherited = Context::current().and_then(|context| context.time_left()).unwrap_or(Duration::MAX);
            left = timeout.saturating_sub(began.elapsed()).min(inherited).saturating_sub(pause);
            // A last attempt without time for its answer would turn "not handled" into "unknown".
            if left <= pause.max(timeout.min(self.group.pause_budget) / 8) {
                let reason = self.group.table().obstacle(shard).unwrap_or(missed);
                return Err(ShardError::Unavailable { group: self.group.name.clone(), shard, timeout, reason });
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            pause = (pause * 2).clamp(Duration::from_millis(1), PAUSE_MAX);
        }
    }

    /// The inner error says why the request was not handled this time.
    async fn attempt(&self, routed: &mut Routed<R>, timeout: Duration) -> Result<Result<R::Reply, String>, ShardError> {
        let cluster = self.cluster()?;
        let Some(route) = self.group.table().route(routed.shard) else { return Ok(Err("no owner is known".into())) };
        routed.is_rescue = route.is_rescue;
        let error = match cluster.ask(&route.to, routed, timeout).await {
            Ok(Answer::Done(reply)) => return Ok(Ok(reply)),
            Ok(Answer::Elsewhere(owner)) => {
                let owner = owner.and_then(|owner| owner.parse().ok());
                self.group.table().handle_redirect(routed.shard, &route.to, owner.as_ref());
                return Ok(Err(format!("{} has not got its lease, or has not loaded it; see its health", route.to)));
            }
            Err(error) => error,
        };
        if matches!(
            error,
            MessageError::Peer(
                PeerError::Timeout { .. }
                    | PeerError::NotConnected { .. }
                    | PeerError::Unwritten { .. }
                    | PeerError::BreakerOpen { .. }
            )
        ) {
            self.group.table().handle_silence(routed.shard, &route.to);
        }
        let is_absent = error.is_unreachable()
            || matches!(
                error,
                MessageError::Peer(PeerError::Refused { code: CloseCode::UNSUPPORTED | CloseCode::DRAINING, .. })
            );
        if is_absent || (error.fate() == Fate::MaybeDelivered && self.group.has(Bug::RepeatsUnknown)) {
            self.group.table().handle_redirect(routed.shard, &route.to, None);
            return Ok(Err(error.to_string()));
        }
        Err(error.into())
    }

    fn cluster(&self) -> Result<Cluster, MessageError> {
        self.group.cluster.upgrade().ok_or(MessageError::ShuttingDown)
    }

    /// Plants a bug.
    #[cfg(feature = "planted")]
    #[doc(hidden)]
    pub fn plant(&self, bug: Bug) {
        self.group.bug.get_or_init(|| bug);
    }
}

impl<R> Clone for Shards<R> {
    fn clone(&self) -> Self {
        Self { group: Arc::clone(&self.group), following: Arc::clone(&self.following), request: PhantomData }
    }
}

impl<R> fmt::Debug for Shards<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards").field("name", &self.group.name).field("count", &self.group.count).finish()
    }
}
