//! Implements the `Arbiter` trait, through which the shards of one group claim their leases from the store.
//!
//! A *lease* is the right to own a shard while this node's heartbeats reach the store. A *term* is that ownership under
//! one fencing token, and a *succession* is a planned move of a shard to this node.
//!
//! Nothing here calls the store. Each method reads or changes the shared state, and the heartbeat loop acts on that.
//! Claims and successions are undone by drop guards, so a cancelled future leaves no shard claimed.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_manager::NodeId;
use cluster_manager::internal::shards::{Access, Arbiter, Grant, Succession};
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::allowlist::Allowlist;
use super::claims::{Key, Lease};
use super::context::{ArbiterContext, GroupStatus};
use super::health::{Cause, why_silent};
use crate::store::Group;

#[derive(Debug)]
pub(super) struct GroupArbiter {
    context: Arc<ArbiterContext>,
    group: u32,
    changed: Arc<Notify>,
}

/// Lives from a claim to the end of its term, and then releases the shard.
#[derive(Debug)]
struct ClaimGuard {
    context: Arc<ArbiterContext>,
    key: Key,
}

/// Lives while a shard moves to this node from the owner that has `token`.
struct SuccessionGuard {
    context: Arc<ArbiterContext>,
    key: Key,
    token: u64,
}

impl GroupArbiter {
    /// Adds the group to the shared state. Access is refused until the heartbeat loop says otherwise.
    pub(super) fn new(context: Arc<ArbiterContext>, name: &str, group: Group, allowlist: Allowlist) -> Self {
        let changed = Arc::new(Notify::new());
        let cause = Cause::starting(name);
        let status = GroupStatus {
            name: name.into(),
            refusal: Some(cause.text.clone()),
            allowlist,
            servers: Some(BTreeSet::new()),
            changed: Arc::clone(&changed),
        };
        context.update(|state| {
            state.registration.add(group);
            state.groups.entry(group.id).or_insert(status);
            state.health.show_obstacle(Some(cause));
        });
        Self { context, group: group.id, changed }
    }
}

impl Arbiter for GroupArbiter {
    /// Waits until the store grants the shard, however often it refuses. `None` means that the node stops. Dropping the
    /// future withdraws the claim, and dropping the grant's `hold` releases the shard.
    fn claim(&self, shard: u32) -> BoxFuture<'_, Option<Grant>> {
        Box::pin(async move {
            let hold = ClaimGuard { context: Arc::clone(&self.context), key: (self.group, shard) };
            let granted = self.context.update(|state| state.registration.claims.claim(Instant::now(), hold.key));
            let Lease { session, token } = tokio::select! {
                biased;
                () = self.context.host.stopped() => return None,
                granted = granted => granted.ok()?,
            };
            Some(Grant { session, token, hold: Box::new(hold) })
        })
    }

    /// Begins a succession to the owner that has `token`. This claims nothing, but while the result lives, this node
    /// does not release the shard between two of its terms.
    fn precedence(&self, shard: u32, token: u64) -> Box<dyn Succession> {
        let key = (self.group, shard);
        self.context.state().registration.claims.begin_succession(key);
        Box::new(SuccessionGuard { context: Arc::clone(&self.context), key, token })
    }

    /// Whether the store grants terms to this node. With `Refused`, the node leaves its share of the shards to the
    /// others. With `Silent`, it keeps that share, since the store may be down for all.
    fn access(&self) -> Access {
        let state = self.context.state();
        match &state.groups[&self.group].refusal {
            Some(why) => Access::Refused(why.clone()),
            None if state.session.is_valid() => Access::Granted,
            None => Access::Silent(why_silent(state.store_failure.as_deref())),
        }
    }

    /// The members that may get the group's shards and requests. `None` would allow all, and only a planted bug gives
    /// it.
    fn servers(&self) -> Option<BTreeSet<NodeId>> {
        let cluster = self.context.cluster.upgrade();
        let mut state = self.context.state();
        // A shutdown ends the session, and then the loops that notice when a name has a new process.
        if let Some(cluster) = cluster.as_ref().filter(|_| !state.session.is_valid()) {
            state.update_servers(cluster);
        }
        state.groups[&self.group].servers.clone()
    }

    /// Tells the shards to ask `access` and `servers` again, since either may have changed.
    fn changed(&self) -> &Notify {
        &self.changed
    }
}

impl Succession for SuccessionGuard {
    /// Takes the news that the last owner has stopped serving, and lets this node's claim replace it. The future is
    /// ready at once, because the store reserves no shard ahead of a claim.
    fn secure(&self) -> BoxFuture<'_, ()> {
        // The claim need not wait for the owner's release, so others have little time to come between.
        self.context.update(|state| state.registration.claims.take_over(Instant::now(), self.key, self.token));
        Box::pin(async {})
    }
}

impl Drop for SuccessionGuard {
    fn drop(&mut self) {
        self.context.update(|state| state.registration.claims.end_succession(self.key));
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        self.context.update(|state| state.registration.claims.withdraw(self.key));
    }
}
