//! Retries or drops a stored message for an operator, at the owner of its key.
//!
//! Either is a turn of that key, which deletes the message's row and withdraws its id, so that the scheduler cannot run it
//! too. A retry runs the handler here. It does not just make the row due, because a read that is under way could then find
//! the message at both its old and its new time.
//!
//! A *turn* holds the key's lock, and *stages* its `Effects` for the next commit. `inspector::messages` sends the
//! `Mend`, which names the message and the `Remedy`, and words the answer. After `Refusal::Again` nothing has changed,
//! and after `Refusal::Unknown` the change may have been made.
//!
//! Both wait for a running handler of the key. A retry fails if that handler and its own take over 45 s in all.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use crate::encoding::format::{self, millis};
use crate::encoding::record::StoredState;
use crate::owner::admission::deadlines::{Deadlines, Priority};
use crate::owner::context::GroupContext;
use crate::owner::scheduler::retries;
use crate::owner::shard::effects::{Effects, Withdrawal};
use crate::owner::shard::loaded::LoadedShard;
use crate::owner::turn::handler::{self, OnUnknownField};
use crate::owner::turn::key_access::KeyAccess;
use crate::store::calls::TIMEOUT;
use crate::store::{Message, Now, Position, Scan, Scans};
use crate::wire::Refusal;
use crate::wire::extension::{Mend, Mended, Remedy};

/// The last error of each message, which is named by its key and id. Only the owner knows those: no row holds them.
pub(crate) fn last_errors(
    group: &GroupContext,
    shard: &LoadedShard,
    messages: Vec<(String, Bytes)>,
) -> Result<Bytes, Refusal> {
    let mut scheduler = group.scheduler.lock();
    let failures = scheduler.failures(Instant::now());
    let errors = Vec::from_iter(messages.into_iter().map(|(key, id)| failures.error(&(shard.index(), key, id))));
    format::encode("the errors", &errors, usize::MAX).map_err(Refusal::Rejected)
}

pub(crate) async fn answer(group: &GroupContext, shard: &Arc<LoadedShard>, mend: &Mend) -> Result<Bytes, Refusal> {
    let outcome = match shard.stopping.run_until_cancelled(take_turn(group, shard, mend)).await {
        // A refusal tells the operator to try again, which would not help.
        Some(Err(Refusal::Failed(reason))) => Mended::Failed(reason),
        Some(outcome) => outcome?,
        None => return Err(Refusal::Unknown(Refusal::shard_moved().into_reason())),
    };
    format::encode("the outcome", &outcome, usize::MAX).map_err(Refusal::Rejected)
}

async fn take_turn(group: &GroupContext, shard: &Arc<LoadedShard>, mend: &Mend) -> Result<Mended, Refusal> {
    let Mend { key, id, remedy, .. } = mend;
    let lock = shard.keys.get(key.as_bytes(), 0)?;
    let mut deadlines = Deadlines::new(Instant::now(), millis(TIMEOUT));
    let busy = |_obstacle| Refusal::Again("the key's handler is busy".into());
    let guard = lock.acquire(&mut deadlines).await.map_err(busy)?;
    let Some(message) = find(group, shard, mend).await? else { return Ok(Mended::NotThere) };
    let mut access = KeyAccess::new(group, shard, key, &lock, Priority::AdmittedRequest(deadlines));
    let mut effects = Effects::default();
    if *remedy != Remedy::Drop {
        let state = access.state().await?;
        let (state, _memory) = access.with_memory(state).await?;
        effects = retry(group, message.clone(), state, *remedy, deadlines.finish_by).await.map_err(|reason| {
            log(group, mend, &message, "an operator has retried a message, which has failed again");
            Refusal::Failed(reason)
        })?;
    }
    effects.consumed = Some(message.position.clone());
    effects.withdrawn.push(Withdrawal::Message(id.clone()));
    let staged = access.stage(effects).await?;
    if message.failures > 0 {
        group.scheduler.update(|scheduler| scheduler.unblock(shard.term(), &message));
    }
    drop(guard);
    // The line is logged before the commit, which goes on even if the operator gives up.
    match remedy {
        Remedy::Retry => log(group, mend, &message, "an operator has retried a message, which is applied"),
        Remedy::RetryIgnoringUnknownFields => {
            log(group, mend, &message, "an operator has retried a message, which is applied without its unknown fields")
        }
        Remedy::Drop => log(group, mend, &message, "an operator has dropped a message"),
    }
    staged.committed().await?;
    // The row is gone, so the scheduler may forget the withdrawal.
    group.scheduler.update(|scheduler| scheduler.handle_commit(shard.term(), shard.known().sequence));
    if *remedy != Remedy::Drop {
        group.monitor.count_message();
    }
    Ok(Mended::Done)
}

async fn retry(
    group: &GroupContext,
    mut message: Message,
    state: StoredState,
    remedy: Remedy,
    by: Instant,
) -> Result<Effects, String> {
    // A timer's handler sees its row's time as reached, and the row has that of the next attempt, which lies ahead.
    message.position.due = retries::first_due(&message);
    let on_unknown_field =
        if remedy == Remedy::RetryIgnoringUnknownFields { OnUnknownField::Ignore } else { OnUnknownField::Wait };
    match timeout_at(by, handler::run_message(group, &message, state, on_unknown_field)).await {
        Ok(outcome) => outcome.map_err(|error| error.to_string()),
        Err(_elapsed) => Err("its handler takes longer than a retry may: leave it to its next attempt".into()),
    }
}

/// Reads the message again, since the operator's listing may be stale. The key must be locked, so that the row stays.
async fn find(group: &GroupContext, shard: &Arc<LoadedShard>, mend: &Mend) -> Result<Option<Message>, Refusal> {
    // An earlier turn of the key may have consumed the row, so the read follows the commit of an empty turn.
    shard.check_commits()?;
    group.commit_queue.touch(shard)?.committed().await.map_err(|refusal| Refusal::Again(refusal.into_reason()))?;
    let after = Position { shard: shard.index(), due: mend.due, id: just_before(&mend.id) };
    let scan = Scan { after, limit: 1, ..Scan::default() };
    let scans = Scans { scans: vec![scan], now: Now::at(mend.due), ..Scans::default() };
    let mut pages =
        group.database.due(&[shard.known()], &scans).await.map_err(|error| Refusal::Again(error.problem))?;
    let page = pages.pop().flatten().ok_or_else(Refusal::stale_answer)?;
    Ok(page.messages.into_iter().find(|message| message.position.id == mend.id && message.key == mend.key))
}

/// A scan begins after a position. No id of a message, which has under 64 bytes, lies between the result and `id`.
fn just_before(id: &[u8]) -> Bytes {
    match id.split_last() {
        None => Bytes::new(),
        Some((0, rest)) => Bytes::copy_from_slice(rest),
        Some((last, rest)) => [rest, &[last - 1], &[u8::MAX; 64]].concat().into(),
    }
}

fn log(
    GroupContext { monitor, .. }: &GroupContext,
    mend: &Mend,
    Message { position, key, failures, .. }: &Message,
    what: &str,
) {
    let id = hex::encode(&position.id);
    let operator = mend.operator.as_deref();
    tracing::warn!(node = %monitor.node, group = monitor.group, key, id, failures, operator, "{what}");
}
