//! Admission control for one attempt of a caller: waiting for a lock and for room in a commit, within its deadlines.
//!
//! A *turn* is one key's handling of one request or message, and is *staged* once its effects wait for a commit.
//!
//! Asks and reads share these steps. A refusal here has changed nothing, and tells the caller what to do: it retries
//! `Again`, retries `Busy` if it has the time, and gives up on `Full`.
//!
//! A request has two deadlines. Its waits end at `admit_by` until it is *admitted*, and then at the later `finish_by`.

use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::key_access::KeyAccess;
use crate::owner::admission::byte_budget::Permit;
use crate::owner::admission::deadlines::{Deadlines, Priority};
use crate::owner::admission::key_locks::{KeyLock, Obstacle};
use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::shard::effects::Effects;
use crate::owner::shard::loaded::Staged;
use crate::wire::Refusal;

pub(super) struct Request<'a> {
    pub(super) access: KeyAccess<'a>,
    pub(super) deadlines: Deadlines,
}

/// An answer that may be sent once its turn is committed.
pub(super) struct StagedAnswer {
    pub(super) staged: Staged,
    pub(super) outcome: Result<Bytes, Refusal>,
    /// A long answer counts as working memory while it waits.
    pub(super) _memory: Option<Permit>,
}

impl Request<'_> {
    /// From now on the request goes first in each queue, and has until its later deadline.
    pub(super) const fn admit(&mut self) {
        self.access.priority = Priority::AdmittedRequest(self.deadlines);
    }

    /// Takes the lock of the request's key or id.
    pub(super) async fn acquire<'a>(&mut self, lock: &'a KeyLock<'a>) -> Result<SemaphorePermit<'a>, Refusal> {
        if let Some(guard) = lock.try_acquire() {
            return Ok(guard);
        }
        let KeyAccess { group, key, .. } = self.access;
        self.access.reservation = None;
        // A caller allows an attempt more than the handler's timeout, unless it is about to give up.
        let may_have_more_time = self.deadlines.finish_by - Instant::now() > group.address.entity.timeout;
        let outcome = lock.acquire(&mut self.deadlines).await;
        // With only the earlier deadline, each request in the queue would begin a look-up and then give it up.
        self.admit();
        outcome.map_err(|obstacle| {
            if obstacle == Obstacle::Message {
                let problem =
                    format!("requests for the key {key:?} wait for a slow message: give slow calls keys of their own");
                group.monitor.report(Problem::KeyOverloaded, &problem);
            } else {
                report_busy(group, key);
            }
            match obstacle {
                Obstacle::Message if may_have_more_time => {
                    Refusal::Again("a message's handler keeps the key busy".into())
                }
                Obstacle::Message | Obstacle::Requests => Refusal::Busy,
                // The figure is `BYTES_MAX` in `admission::key_locks`.
                Obstacle::LongRequests => Refusal::Full("3 MB of requests wait for the key".into()),
            }
        })
    }

    /// Reserves room in a commit. Call it before any look-up, so that a request that is shed has cost the store nothing.
    pub(super) async fn reserve_commit(&mut self) -> Result<(), Refusal> {
        let KeyAccess { group, shard, priority, reservation, .. } = &mut self.access;
        if reservation.is_none() {
            // While the shard's commits fail, a refusal is better than an unknown outcome.
            shard.check_commits()?;
            let reserved = group.commit_queue.reserve(*priority).await;
            *reservation = Some(reserved.ok_or_else(|| group.database.overloaded())?);
        }
        Ok(())
    }

    /// Stages an empty turn. Its commit shows that all earlier turns count, and that this node was still the owner.
    pub(super) async fn confirm(&mut self) -> Result<Staged, Refusal> {
        self.reserve_commit().await?;
        self.access.stage(Effects::default()).await
    }
}

pub(super) fn report_busy(group: &GroupContext, key: &str) {
    let problem = format!("the key {key:?} has more requests than it can answer: look for a slow handler or store");
    group.monitor.report(Problem::KeyOverloaded, &problem);
}
