//! Linearizable reads of a key's state, and long polls that wait for its next change.
//!
//! The state in memory may be uncommitted, and another node may have taken the shard. So a read is answered only after a
//! commit that began after it had arrived. Usually it stages an empty *turn* for that: an entry in the next commit that
//! changes no key.

use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::key_access::KeyAccess;
use super::request::{Request, StagedAnswer, report_busy};
use crate::encoding::record::Record;
use crate::wire::Refusal;

/// What a long poll gets if its time is up, and the key still has the revision that it knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfUnchanged {
    /// The whole state, as for any other read.
    Record,
    /// A record without a value, since the caller will only ask again.
    Revision,
}

/// Answers with the key's state, but first waits while the key has the revision `unless`.
pub(super) async fn run(
    mut request: Request<'_>,
    mut unless: Option<u64>,
    if_unchanged: IfUnchanged,
) -> Result<StagedAnswer, Refusal> {
    let KeyAccess { group, shard, lock, priority, .. } = request.access;
    // A read uses its earlier deadline to wait for a change, so all its other waits get the later one.
    let poll_ends = std::mem::replace(&mut request.deadlines.admit_by, request.deadlines.finish_by);
    request.access.priority = priority.extended();
    let last_turn = || shard.journal(|journal| journal.last_turn());
    let arrived_after = last_turn()?;
    let mut memory = None;
    let state = loop {
        let changed = lock.changed().notified();
        // A state that is in memory does not wait for a running handler.
        let state = match request.access.state_in_memory()? {
            Some(state) => state,
            None => {
                let _guard = request.acquire(lock).await?;
                request.access.state().await?
            }
        };
        let revision = state.revision();
        if unless != Some(revision) {
            // The answer needs a permit for its bytes. A wait for that drops the state, so the loop reads it again.
            memory = memory.or_else(|| request.access.try_memory(&state));
            if memory.is_some() {
                break state;
            }
            memory = Some(request.access.wait_for_memory(state).await?);
            continue;
        }
        drop(state);
        let has_to_wait = poll_ends > Instant::now();
        let _permits = has_to_wait.then(|| permits_to_watch(&request.access)).transpose()?;
        match (timeout_at(poll_ends, changed).await, if_unchanged) {
            (Ok(()), _) => {}
            (Err(_), IfUnchanged::Record) => unless = None,
            (Err(_), IfUnchanged::Revision) => {
                let outcome = Ok(Record { version: 0, revision, value: &[] }.to_bytes());
                return Ok(StagedAnswer { staged: request.confirm().await?, outcome, _memory: None });
            }
        }
    };
    let outcome = group.entity.check_state(&state).map(|()| state.bytes()).map_err(Refusal::from);
    // A revision is the number of the turn that wrote it. If that turn came after the read, its commit is proof enough.
    let has_changed_since_arrival = state.revision() > arrived_after && state.revision() <= last_turn()?;
    let staged = match has_changed_since_arrival {
        true => shard.follow(state.revision(), group.commit_queue.budget.force(0))?,
        false => request.confirm().await?,
    };
    Ok(StagedAnswer { staged, outcome, _memory: memory })
}

/// Both the shard and the node bound their waiting readers.
fn permits_to_watch<'a>(access: &KeyAccess<'a>) -> Result<[SemaphorePermit<'a>; 2], Refusal> {
    let full = |_none| {
        report_busy(access.group, access.key);
        Refusal::Full("too many readers wait for changes in the key's shard or at its owner".into())
    };
    Ok([access.shard.watchers.try_acquire().map_err(full)?, access.group.watchers.try_acquire().map_err(full)?])
}
