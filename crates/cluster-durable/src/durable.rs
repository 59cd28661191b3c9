//! The public handle of a group: a typed facade. It encodes and decodes the user's values, and leaves the rest to the
//! `Caller` and to the node, which work on bytes. It is compiled for each entity type, so keep its methods thin.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::internal::ClusterInternals;
use cluster_manager::{Cluster, MessageError, NodeId, WeakCluster};
use cluster_shards::ShardError;

use crate::caller::Caller;
use crate::caller::shared_reads::SharedReads;
use crate::encoding::format;
use crate::encoding::record::Record;
use crate::entity::{Entity, EntityType, runner};
use crate::error::DurableError;
use crate::node::opening::Opening;
use crate::node::state::NodeState;
use crate::settings::Settings;
use crate::store::Store;
use crate::wire::extension::KeyRange;

/// A named group of keys, each with a state of `E`. Cheap to clone. It does not keep the node alive.
///
/// Keys and ids have 1 to 1,024 bytes, and are compared byte by byte.
///
/// ```
/// # use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn, store};
/// # use cluster_manager::Cluster;
/// # use std::time::Duration;
/// # struct Counters;
/// # impl Entity for Counters {
/// #     const CHANNEL: Channel = Channel(10);
/// #     type State = u64;
/// #     type Request = u64;
/// #     type Reply = u64;
/// #     async fn handle(&self, _: &mut Turn<Self>, count: &mut u64, amount: u64) -> Result<u64, HandlerError> {
/// #         *count += amount;
/// #         Ok(*count)
/// #     }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = Cluster::local("a", &Cluster::local_authority("demo")?).start().await?;
/// # let dir = tempfile::tempdir()?;
/// # let store = store::connect(&format!("sqlite:{}/a.db", dir.path().display())).await?;
/// # let mut settings = Settings::default();
/// # settings.arbiter = Some(store::Arbiter::Store);
/// let counters = Durable::new(&cluster, "counters", 32)?;
/// counters.serve(Counters, store, settings).await?;
///
/// let timeout = Duration::from_secs(30);
/// for _repeat in 0..2 {
///     assert_eq!(counters.ask_with_id("pages/home", Some("visit 1"), 5, timeout).await?, 5);
/// }
/// assert_eq!(counters.read("pages/home", None, timeout).await?.state, 5);
/// assert_eq!(counters.keys("pages/", None, 100, timeout).await?, ["pages/home"]);
/// # Ok(())
/// # }
/// ```
#[doc(alias = "actor", alias = "grain")]
pub struct Durable<E> {
    cluster: WeakCluster,
    caller: Arc<Caller>,
    reads: Arc<SharedReads>,
    entity: PhantomData<fn() -> E>,
}

/// The committed state of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot<S> {
    /// The state, or the default if the key has none.
    pub state: S,
    /// Rises with each change, though not by one. It is 0 while the key has no state.
    pub revision: u64,
}

impl<E: Entity> Durable<E> {
    /// Follows a group, which is enough for sending requests. Make it once on each node, and keep it. If groups
    /// [send messages to each other](crate::Turn::send_to), make all their handles before you serve the first.
    ///
    /// Choose about ten `shards` for each member that you expect ever to have, since each shard in a commit costs one row.
    /// The store keeps their number, and `cluster-durable move` changes it while the store is stopped.
    /// Fewer shards spread unevenly over the members.
    ///
    /// Another `name` is another group, which starts empty while the old group stays in the store. To rename a group,
    /// serve both groups, stop the writes to the old one, and let its messages finish. Then list the old group's keys,
    /// read each state, and send it to the new group in a request that you define for this purpose. That copies neither
    /// timers nor request ids.
    ///
    /// # Errors
    /// The name or the number of shards is invalid.
    pub fn new(cluster: &Cluster, name: &str, shards: u32) -> Result<Self, DurableError> {
        let caller = NodeState::of(cluster).add_caller(cluster, name, shards, EntityType::of::<E>())?;
        let reads = Arc::new(SharedReads::new(Arc::clone(&caller), cluster.stopping()));
        Ok(Self { cluster: cluster.downgrade(), caller, reads, entity: PhantomData })
    }

    /// Serves this node's share of the keys from now on. All members that serve the group need the same database.
    ///
    /// # New groups
    /// A node creates a missing group only in these two cases. Until one of them holds, this returns `Ok`, and the node is
    /// unready and says why.
    ///
    /// - `cluster-durable init` has been run on the database, and no group has arrived there since.
    /// - The node serves another group from a clone of this `store`. It may begin to do so later.
    ///
    /// Nodes for trials and tests create their groups in any database. Those are the nodes of `Cluster::local`, of
    /// `Cluster::builder` with `Profile::Local`, of `start` without a token, and of the testkit.
    ///
    /// # Errors
    /// The store fails for five seconds or has another number of shards, a setting is invalid, the channel has a handler
    /// already, or the node has stopped. With [`Settings::waits_for_store`], a store that is down is no error.
    ///
    /// # Cancel safety
    /// Safe. As after an error, the node goes on as a member that only calls the group.
    pub async fn serve(&self, entity: E, store: Arc<dyn Store>, settings: Settings) -> Result<(), DurableError> {
        settings.check().map_err(DurableError::Invalid)?;
        let cluster = self.cluster.upgrade().ok_or(ShardError::Request(MessageError::ShuttingDown))?;
        let address = Arc::clone(&self.caller.address);
        Opening { address, entity: Box::new(entity), store, settings }.serve(&cluster).await
    }

    /// Applies a request once, and returns its reply when that is committed. It repeats the request through crashes,
    /// moves and outages of the store until the timeout, for which the store also keeps its id. Concurrent requests have
    /// no order.
    ///
    /// A key's next request begins as soon as the handler returns, and only the reply waits for the commit. All keys of a
    /// node share commits, so one key can take many writes in each.
    ///
    /// A request waits at most 2 s for a busy key or for memory. It is then retried if `Entity::TIMEOUT` plus 4 s of
    /// its timeout remain, which is 9 s by default. Otherwise it fails with `DurableError::Overloaded`.
    ///
    /// # Errors
    /// After [`DurableError::Unknown`] the request may have been applied. After any other error it was not.
    ///
    /// # Cancel safety
    /// If the future is dropped, the request is applied once or not at all.
    pub async fn ask(&self, key: &str, request: E::Request, timeout: Duration) -> Result<E::Reply, DurableError> {
        self.ask_with_id(key, None, request, timeout).await
    }

    /// Like [`ask`](Self::ask), with the caller's own id if it has one, such as an HTTP idempotency key. For
    /// [a time](Settings::id_retention), the same id for the same key gets the first reply, on any node. Errors are not
    /// remembered.
    ///
    /// A retry must be serialized to the same bytes. The order within a `HashMap` or a `HashSet` does not count, unless
    /// serde merges its entries into another map, as `flatten` does.
    ///
    /// # Errors
    /// As for [`ask`](Self::ask), or the id is remembered with a request that has other bytes.
    ///
    /// # Cancel safety
    /// As for [`ask`](Self::ask).
    pub async fn ask_with_id(
        &self,
        key: &str,
        id: Option<&str>,
        request: E::Request,
        timeout: Duration,
    ) -> Result<E::Reply, DurableError> {
        let request = runner::encode_request::<E>(&request, id.is_some()).map_err(DurableError::Invalid)?;
        // An owner holds back a request with a field that it does not know, unless the caller never reads it either.
        let unread = runner::unread_fields::<E>(&request);
        let ask = self.caller.identify(key, id, request, unread).map_err(DurableError::Invalid)?;
        let reply = self.caller.ask(key, ask, timeout).await?;
        // The request has been applied by now, and any other error would say that it was not.
        format::decode("the reply", &reply).map_err(DurableError::Unknown)
    }

    /// Returns the latest state of a key. With `unless`, it waits while the key has that [revision](Snapshot::revision),
    /// also across moves, and returns the unchanged state shortly before the timeout. Changes in between may be skipped.
    /// Once this node is stopping, it waits for a change for at most a quarter of a second.
    ///
    /// A read waits for a commit, with which the store confirms that the key's owner is still its owner. So does a request
    /// that changes nothing. Concurrent reads share commits, also for different keys. For state that changes many times a
    /// second and may be lost, use `cluster-shards` instead.
    ///
    /// # Errors
    /// No owner answered in time, or the state cannot be decoded, or [has a renamed field](crate::UnknownFields). A handle
    /// and its clones let 1,024 readers wait for one key. Those share one call, of which a shard lets 1,024 wait, and a
    /// member 16,384.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read(
        &self,
        key: &str,
        unless: Option<u64>,
        timeout: Duration,
    ) -> Result<Snapshot<E::State>, DurableError> {
        format::check_len("the key", key).map_err(DurableError::Invalid)?;
        let bytes = match unless {
            Some(revision) => self.reads.wait(key, revision, timeout).await?,
            None => self.caller.read(key, timeout).await?,
        };
        if bytes.is_empty() {
            return Ok(Snapshot { state: E::State::default(), revision: 0 });
        }
        let record = Record::read_state(&bytes).map_err(DurableError::Failed)?;
        let state = runner::decode_for_reader::<E>(&record).map_err(DurableError::Failed)?;
        Ok(Snapshot { state, revision: record.revision })
    }

    /// Returns up to `limit` keys that begin with `prefix` and have a state, in the order of their bytes. For the next page,
    /// pass the last key as `after`. A page with fewer than `limit` is the last.
    ///
    /// Each page shows all changes that were committed before its call. Different pages are no snapshot.
    ///
    /// To list only some entities, such as the open orders, add a second group as an index. Each order sends a message
    /// to its own key in the index when it opens, and another when it closes. The index's handler stores a state on
    /// opening, and calls `Turn::delete` on closing. The index's keys are then the open orders, usually some
    /// milliseconds behind.
    ///
    /// # Errors
    /// The limit is not 1 to 1,000, `prefix` or `after` has over 1,024 bytes, the store cannot list keys, or no owner answered
    /// in time.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn keys(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: u32,
        timeout: Duration,
    ) -> Result<Vec<String>, DurableError> {
        let range = KeyRange { prefix: prefix.into(), after: after.map(str::to_owned), limit };
        format::decode("the keys", &self.caller.list(range, timeout).await?).map_err(DurableError::Failed)
    }

    /// The member that serves a key, as far as this node knows.
    #[must_use]
    pub fn owner(&self, key: &str) -> Option<NodeId> {
        self.caller.address.shards.owner(key)
    }
}

impl<E> Clone for Durable<E> {
    fn clone(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            caller: Arc::clone(&self.caller),
            reads: Arc::clone(&self.reads),
            entity: PhantomData,
        }
    }
}

impl<E> fmt::Debug for Durable<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.caller.address;
        f.debug_struct("Durable").field("name", &address.name).field("shards", &address.count).finish()
    }
}
