//! The handle of a group.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Cluster, MessageError, NodeId, WeakCluster};
use cluster_shards::ShardError;

use crate::caller::{Caller, Question};
use crate::entity::Entity;
use crate::error::DurableError;
use crate::format::{self, Record, VALUE_LEN_MAX};
use crate::owner::Opening;
use crate::settings::Settings;
use crate::store::Store;

/// A named group of keys, each with a state of `E`. Cheap to clone. It does not keep the node alive.
///
/// Keys and ids have 1 to 1,024 bytes, and are compared byte by byte.
#[doc(alias = "actor", alias = "grain")]
pub struct Durable<E> {
    cluster: WeakCluster,
    name: Arc<str>,
    count: u32,
    caller: Arc<Caller<E>>,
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
    /// Follows a group, which is enough for sending requests. Make it once on each node, and keep it.
    ///
    /// The store keeps the number of `shards`, and it cannot change. Choose about ten for each member that you expect
    /// ever to have: each shard in a commit costs one row.
    ///
    /// # Errors
    /// The name or the number of shards is invalid.
    pub fn new(cluster: &Cluster, name: &str, shards: u32) -> Result<Self, DurableError> {
        let caller = Arc::new(Caller::new(cluster, name, shards)?);
        Ok(Self { cluster: cluster.downgrade(), name: name.into(), count: shards, caller })
    }

    /// Serves this node's share of the keys from now on. All members that serve the group need the same database.
    ///
    /// # Errors
    /// The store fails for five seconds or has another number of shards, a setting is invalid, the channel has a handler
    /// already, or the node has stopped. With [`Settings::waits_for_store`], a store that is down is no error.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn serve(&self, entity: E, store: Arc<dyn Store>, settings: Settings) -> Result<(), DurableError> {
        let limits =
            [("messages_per_second", settings.messages_per_second), ("messages_at_once", settings.messages_at_once)];
        if let Some((name, _)) = limits.iter().find(|(_, limit)| *limit == 0) {
            return Err(DurableError::Invalid(format!("{name} must be at least 1")));
        }
        let cluster = self.cluster.upgrade().ok_or(ShardError::Request(MessageError::ShuttingDown))?;
        let (shards, name) = (self.caller.shards().clone(), Arc::clone(&self.name));
        Opening { shards, name, count: self.count, entity, store, settings }.serve(&cluster).await
    }

    /// Applies a request once, and returns its reply when that is committed. It repeats the request through crashes,
    /// moves and outages of the store until the timeout, for which the store also keeps its id. Concurrent requests have
    /// no order.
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
        let request = format::encode("the request", &request, VALUE_LEN_MAX).map_err(DurableError::Invalid)?;
        let reply = self.caller.call(key, Question::Ask { id, request }, timeout).await?;
        format::decode("the reply", &reply).map_err(DurableError::Unknown)
    }

    /// Returns the latest state of a key. With `unless`, it waits while the key has that [revision](Snapshot::revision),
    /// also across moves, and returns the unchanged state shortly before the timeout. Changes in between may be skipped.
    /// Once this node is stopping, it waits for a change for at most a quarter of a second.
    ///
    /// # Errors
    /// No owner answered in time, or the state cannot be decoded. A shard lets 1,024 readers wait, and a member 16,384.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn read(
        &self,
        key: &str,
        unless: Option<u64>,
        timeout: Duration,
    ) -> Result<Snapshot<E::State>, DurableError> {
        let bytes = self.caller.read(key, unless, timeout).await?;
        if bytes.is_empty() {
            return Ok(Snapshot { state: E::State::default(), revision: 0 });
        }
        let record = Record::read(&bytes).map_err(DurableError::Failed)?;
        let state = format::decode("the state", record.value).map_err(DurableError::Failed)?;
        Ok(Snapshot { state, revision: record.revision })
    }

    /// The member that serves a key, as far as this node knows.
    #[must_use]
    pub fn owner(&self, key: &str) -> Option<NodeId> {
        self.caller.shards().owner(key)
    }
}

impl<E> Clone for Durable<E> {
    fn clone(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            name: Arc::clone(&self.name),
            count: self.count,
            caller: Arc::clone(&self.caller),
        }
    }
}

impl<E> fmt::Debug for Durable<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Durable").field("name", &self.name).field("shards", &self.count).finish()
    }
}
