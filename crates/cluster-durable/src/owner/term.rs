//! The life cycle of a *term*, which is this node's ownership of one shard under one fencing token.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit. The
//! `lease` is the handle that `cluster-shards` gives out for the term.
//!
//! 1. It begins with a fence in the store, after which no commit of an earlier owner applies.
//! 2. Before a planned move it winds down: running messages end, no others start, and requests go on.
//! 3. When it stops, all turns that have not been staged are cancelled. Those that have are still committed.
//!    A node that shuts down cannot vouch for itself later, so it also clears the marks of the runs that it has cut short.
//! 4. When it ends, whoever still waits for a commit is told that the outcome is unknown. The node announces that it
//!    has survived the term, so that no later owner takes the runs that were cut short for crashes.
//!
//! A shard's *head* in the store has its owner's `token`, or 0 if it never had one, and the number of its last
//! committed turn as `sequence`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_shards::Shard;
use cluster_shards::internal::handed_over_by;
use tokio::time::timeout;

use super::context::GroupContext;
use super::scheduler::Predecessor;
use super::shard::loaded::{LoadedShard, Term};
use crate::store::calls::TIMEOUT;
use crate::wire::Refusal;

pub(super) async fn begin(group: &Arc<GroupContext>, lease: &Shard) -> Result<Arc<LoadedShard>, String> {
    let found = group.database.fence(lease.index(), lease.token()).await?;
    // `found` is the head before the fence. `last` is the head at the end of this process's previous term, if any.
    let last = group.shards.take_last_head(lease.index());
    if last.is_some_and(|last| last.sequence > found.sequence) {
        group.database.report_lost_commits();
    }
    // The sequence would not show an owner in between that died before its first commit.
    let was_own = last.is_some_and(|last| last.token == found.token);
    let was_handed_over = handed_over_by(lease) == Some(found.token);
    let may_have_crashed = found.token > 0 && !was_own && !was_handed_over;
    // After `Other`, the scheduler suspects the shard's messages of having crashed that owner.
    let predecessor = if may_have_crashed { Predecessor::Other } else { Predecessor::Survived };
    let time = group.database.time();
    let shard = Arc::new(LoadedShard::new(lease.clone(), found, time.now.timers));
    group.shards.insert(Arc::clone(&shard));
    group.scheduler.update(|scheduler| scheduler.open(shard.term(), predecessor, time));
    // A message fails or is held only by a commit of its own shard.
    if found.sequence == 0 {
        group.scheduler.update(|scheduler| scheduler.end_survey(shard.term()));
        shard.surveyed.cancel();
    } else {
        group.scheduler.request_survey(shard.term());
    }
    lease.spawn(TermGuard { group: Arc::clone(group), shard: Arc::clone(&shard) }.run());
    Ok(shard)
}

/// Starts no further message of the shard, and waits until the store has the outcome of those that run.
pub(super) async fn wind_down(group: &GroupContext, lease: &Shard) {
    let term = Term { shard: lease.index(), token: lease.token() };
    group.scheduler.update(|scheduler| scheduler.close(term));
    if let Some(shard) = group.shards.get(term) {
        shard.messages.close();
        shard.messages.wait().await;
    }
}

/// In a shutdown, keeps a term that has stopped open until its runs have cleared their marks, or for the time of one call.
pub(super) async fn await_cleared_marks(group: &GroupContext, lease: &Shard) {
    let Some(shard) = group.shards.get(Term { shard: lease.index(), token: lease.token() }) else { return };
    if shard.has_marked.load(Ordering::Relaxed) && group.scheduler.lock().is_draining() {
        shard.messages.close();
        let _ = timeout(TIMEOUT, shard.messages.wait()).await;
    }
}

/// Lives in a task of the shard, which is dropped when the term ends.
struct TermGuard {
    group: Arc<GroupContext>,
    shard: Arc<LoadedShard>,
}

impl TermGuard {
    async fn run(self) {
        self.shard.stopping.run_until_cancelled(self.shard.lease.term().stopping()).await;
        self.stop();
        // The guard must live until the term ends, so that staged turns can still be committed.
        std::future::pending().await
    }

    fn stop(&self) {
        let Self { group, shard } = self;
        group.scheduler.update(|scheduler| scheduler.close(shard.term()));
        if !shard.stopping.is_cancelled() && !shard.messages.is_empty() {
            group.monitor.log_cut_messages(shard.index(), shard.messages.len());
        }
        shard.stopping.cancel();
    }

    /// The announcement is bounded, so it has only the terms that may leave their own marks, or an earlier survivor's.
    fn announce_survival(&self) {
        let Self { group, shard } = self;
        let identity = &group.database.identity;
        if shard.has_marked.load(Ordering::Relaxed) || identity.has_survivor(shard.index(), shard.inherited_sequence())
        {
            identity.announce_survival(shard.index(), shard.last_commits());
        }
    }
}

impl Drop for TermGuard {
    fn drop(&mut self) {
        self.stop();
        self.group.shards.remove(&self.shard);
        self.shard.close(&Refusal::Unknown("the owner lost the key's shard before its commit ended".into()));
        self.announce_survival();
    }
}
