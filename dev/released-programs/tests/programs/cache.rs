//! A cache of which every member holds a replica. A write goes to all live members, and a read fails over from one to
//! the next. A key's value never changes, as with a content hash, so the replicas cannot disagree.
//!
//! The code knows the cluster only through the traits [`NodeRegistry`], [`Messenger`] and [`MemberWatch`]. So the same
//! code runs on mocks, on test nodes and in a simulation, as its modules show.

mod mocked;
mod real_nodes;
mod simulated;
mod virtual_time;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_manager::cluster::traits::{MemberWatch, Messenger, MessengerExt, NodeRegistry};
use cluster_manager::{Change, Channel, NodeId, Outcome, Router, TypedMessage, TypedRequest};
use serde::{Deserialize, Serialize};

/// How long a read waits for one replica.
pub const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Stores an entry in a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The entry's key.
    pub key: String,
    /// Its value.
    pub value: String,
}

impl TypedMessage for Put {
    const CHANNEL: Channel = Channel(1);
}

/// Asks a replica for the value of a key.
#[derive(Debug, Serialize, Deserialize)]
pub struct Get(pub String);

impl TypedRequest for Get {
    const CHANNEL: Channel = Channel(2);
    type Reply = Option<String>;
}

/// Every replica has failed to answer.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("no replica of the cache answers: read from the origin, or retry later")]
pub struct Unavailable;

/// Reads and writes the replicas. A program passes its `Cluster` as both the registry and the messenger.
#[derive(Debug)]
pub struct Cache<R, M> {
    registry: R,
    messenger: M,
}

impl<R: NodeRegistry, M: Messenger> Cache<R, M> {
    /// A cache on the members of this registry.
    pub const fn new(registry: R, messenger: M) -> Self {
        Self { registry, messenger }
    }

    /// The value from the first replica that has it.
    ///
    /// # Errors
    /// No replica has answered.
    pub async fn get(&self, key: &str) -> Result<Option<String>, Unavailable> {
        let mut result = Err(Unavailable);
        for node in self.live_nodes() {
            match self.messenger.ask(&node, &Get(key.to_owned()), READ_TIMEOUT).await {
                Ok(Some(value)) => return Ok(Some(value)),
                Ok(None) => result = Ok(None),
                Err(_failed) => {}
            }
        }
        result
    }

    /// Writes to all live members, and returns how many have confirmed it.
    pub async fn put(&self, key: &str, value: &str) -> usize {
        let put = Put { key: key.to_owned(), value: value.to_owned() };
        let mut tickets = Vec::new();
        for node in self.live_nodes() {
            tickets.extend(self.messenger.tell(&node, &put).await.ok());
        }
        let mut copies = 0;
        for ticket in tickets {
            copies += usize::from(matches!(ticket.await, Outcome::Delivered { .. }));
        }
        copies
    }

    fn live_nodes(&self) -> Vec<NodeId> {
        let members = self.registry.list_members();
        members.iter().filter(|member| member.state().is_live()).map(|member| member.node().clone()).collect()
    }
}

/// One member's entries. It evicts none. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Replica(Arc<Mutex<BTreeMap<String, String>>>);

impl Replica {
    /// The handlers that serve this replica, for the node's builder.
    #[must_use]
    pub fn router(&self) -> Router {
        let (writer, reader) = (self.clone(), self.clone());
        let router = Router::builder()
            .on(move |_from, Put { key, value }| {
                writer.insert(key, value);
                async { Ok(()) }
            })
            .answer(move |_from, Get(key)| std::future::ready(Ok(reader.value(&key))));
        router.build().expect("each channel has one handler")
    }

    /// Stores an entry in this replica alone.
    pub fn insert(&self, key: impl Into<String>, value: impl Into<String>) {
        self.0.lock().unwrap().insert(key.into(), value.into());
    }

    /// The value that this replica has.
    #[must_use]
    pub fn value(&self, key: &str) -> Option<String> {
        self.0.lock().unwrap().get(key).cloned()
    }

    /// Sends all entries to each member that joins or returns, until the watch ends.
    pub async fn fill_newcomers(&self, mut watch: impl MemberWatch, messenger: impl Messenger) {
        while let Some(change) = watch.next_change().await {
            if let Change::Up(member) = change
                && member.node != *messenger.node()
            {
                self.fill(&member.node, &messenger).await;
            }
        }
    }

    async fn fill(&self, node: &NodeId, messenger: &impl Messenger) {
        let entries = self.0.lock().unwrap().clone();
        for (key, value) in entries {
            // A lost entry is only a miss at that member, so nothing waits for the ticket.
            if messenger.tell(node, &Put { key, value }).await.is_err() {
                return;
            }
        }
    }
}
