//! The seam for groups whose terms do not come from the voters.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use cluster_types::NodeId;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use super::ShardHost;
use crate::services::leading::{Leading, Precedence, Session};

/// Followed by the group's name and a NUL. A member has this key if it does not ask the voters for the group's shards.
const WITHOUT_VOTERS: &str = "unvoted/";

/// Decides which member holds each shard of one group.
pub trait Arbiter: Debug + Send + Sync {
    /// Waits until this node has a shard; `None` once it stops. Dropping the future withdraws the claim.
    fn claim(&self, shard: u32) -> BoxFuture<'_, Option<Grant>>;

    /// Lets this node's next term of a shard follow the one with this token, for as long as the result lives.
    fn precedence(&self, shard: u32, token: u64) -> Box<dyn Succession>;

    /// Whether it grants terms to this node.
    fn access(&self) -> Access;

    /// The members that the assignment counts; `None` if it cannot tell.
    fn servers(&self) -> Option<BTreeSet<NodeId>>;

    /// Has a permit when the last two may have changed.
    fn changed(&self) -> &Notify;
}

/// A node's place as the next holder of a shard.
pub trait Succession: Send + Sync {
    /// Says that the last holder has stopped serving, and completes when no other member should come between.
    fn secure(&self) -> BoxFuture<'_, ()>;
}

impl Succession for Precedence {
    fn secure(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.confirmed())
    }
}

/// Whether an arbiter grants terms to this node, or why not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// It does.
    Granted,
    /// It does not answer, which may be so for all members. The node keeps its share.
    Silent(String),
    /// It answers, but not with terms. The node leaves its share to the others.
    Refused(String),
}

/// The right to one term of a shard.
#[derive(Debug)]
pub struct Grant {
    /// Renews the term.
    pub session: Arc<Session>,
    /// Higher than that of every earlier term of the shard.
    pub token: u64,
    /// Dropping it releases the shard.
    pub hold: Box<dyn Debug + Send + Sync>,
}

/// What an arbiter needs of its node. It does not keep the node alive.
#[derive(Debug, Clone)]
pub struct ArbiterHost(Arc<Leading>);

impl ArbiterHost {
    /// Says that the host's group has an arbiter of its own. That then decides whether the node reaches enough members
    /// to be ready, and no voter misses its leases.
    #[must_use]
    pub fn replace_voters(host: &ShardHost) -> Self {
        host.leading.servers.has_arbiter.set(true);
        // It fails only once the node has stopped.
        let _ = host.leading.directory.keys().set(&key(&host.group), "");
        Self(Arc::clone(&host.leading))
    }

    /// A session without terms, which has not been renewed yet.
    #[must_use]
    pub fn session(&self) -> Session {
        Session::of(Arc::clone(&self.0))
    }

    /// Completes when no further term may begin.
    pub async fn stopped(&self) {
        self.0.stopped.cancelled().await;
    }
}

fn key(group: &str) -> String {
    format!("{WITHOUT_VOTERS}{group}\0")
}

pub(super) fn members_without_voters(leading: &Leading, group: &str) -> BTreeSet<NodeId> {
    leading.directory.keys().scan(&key(group)).into_iter().map(|entry| entry.node).collect()
}
