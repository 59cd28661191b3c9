//! Runs the messages that the scheduler starts, each in a task of its own, with exactly-once effects.
//!
//! A message is stored under its receiver's shard. Only that shard's owner reads it, and deletes it in the commit that
//! applies it. So no sender ever repeats one, and a message needs no receipt. If the handler fails, the commit replaces
//! the message's row by one that is due later. If this node loses the shard first, the row stays for the next owner.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::Spawner;
use cluster_manager::pool::context::deadline_after;
use tokio::time::{Instant, sleep};

use crate::entity::erased::{RunError, StateChange};
use crate::owner::admission::deadlines::Priority;
use crate::owner::admission::key_locks::MessageTurn;
use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::{CrashCheck, Failure, Run, Scheduler, retries};
use crate::owner::shard::effects::Effects;
use crate::owner::shard::loaded::{LoadedShard, Staged};
use crate::owner::turn::handler;
use crate::owner::turn::key_access::KeyAccess;
use crate::planted::Bug;
use crate::store::{Message, Position};
use crate::wire::Refusal;

/// The pause before a state is read again, after an answer that was out of date.
const PAUSE: Duration = Duration::from_millis(100);

/// What the commit of a message's turn records.
enum Outcome {
    Applied,
    Failed(String),
    /// An earlier run may have ended its process, so the message is postponed without a run.
    Crashed {
        pause_s: u64,
    },
}

/// Why a turn has staged nothing.
enum Halt {
    /// Another turn of the key has cancelled or erased the message.
    Withdrawn,
    Refused(Refusal),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

pub(crate) async fn run(group: Arc<GroupContext>, spawner: Arc<dyn Spawner>) {
    loop {
        let run = group.scheduler.next_run().await;
        let shard = group.shards.get(run.ticket.term);
        // A planned move waits for this token.
        let running = shard.as_ref().map(|shard| shard.messages.token());
        let group = Arc::clone(&group);
        spawner.spawn(Box::pin(async move {
            deliver(&group, shard.as_ref(), run).await;
            drop(running);
        }));
    }
}

/// A node that shuts down moves only a few shards at a time. All stop starting messages at once, so that their running
/// ones end side by side.
pub(crate) async fn stop_when_draining(group: Arc<GroupContext>) {
    group.address.host.draining().await;
    group.scheduler.update(Scheduler::drain);
}

/// Whatever happens, the scheduler hears when the key's next message may start, and when this one has left memory.
async fn deliver(group: &GroupContext, shard: Option<&Arc<LoadedShard>>, run: Run) {
    let mut unstaged = Some(&run.ticket);
    if let Some(ticket) = unstaged.take_if(|_| Bug::QueuesAllMessages.is_planted()) {
        group.scheduler.handle_staged(ticket);
    }
    let ended = match shard {
        Some(shard) => shard.stopping.run_until_cancelled(Box::pin(consume(group, shard, &run))).await,
        None => None,
    };
    unstaged.inspect(|ticket| group.scheduler.handle_staged(ticket));
    if let Some(Ok((staged, outcome))) = ended
        && staged.committed().await.is_ok()
    {
        report(group, &run, outcome);
    }
    group.scheduler.handle_settled(run.ticket);
}

async fn consume(group: &GroupContext, shard: &Arc<LoadedShard>, run: &Run) -> Result<(Staged, Outcome), Halt> {
    let Message { key, position, .. } = &run.message;
    let lock = shard.keys.get_for_message(key.as_bytes());
    let access = &mut KeyAccess::new(group, shard, key, &lock, Priority::Message { due: position.due });
    let mut stored_at = position.clone();
    match run.crash_check {
        CrashCheck::None => {}
        // The row says that the message runs, so that the next owner knows if the run ends this process.
        CrashCheck::Mark => {
            let marked = retries::marked(&run.message);
            stored_at.due = marked.position.due;
            replace_row(access, run, marked).await?.committed().await?;
        }
        CrashCheck::Postpone { crashes } => {
            let now = group.database.now();
            let postponed = retries::after_crash(&run.message, crashes, now);
            let pause_s = (postponed.position.due - now.of(&postponed.position)) / 1_000;
            return Ok((replace_row(access, run, postponed).await?, Outcome::Crashed { pause_s }));
        }
    }
    loop {
        match take_turn(access, run, &stored_at).await {
            Err(Halt::Refused(Refusal::Again(_))) => sleep(PAUSE).await,
            ended => return ended,
        }
    }
}

/// Only a turn of the key can withdraw the message, so the check holds for as long as the lock does.
async fn lock_key<'a>(access: &KeyAccess<'a>, run: &Run) -> Result<MessageTurn<'a>, Halt> {
    let guard = access.lock.acquire_for_message().await;
    if access.group.scheduler.lock().is_withdrawn(&run.ticket) { Err(Halt::Withdrawn) } else { Ok(guard) }
}

async fn replace_row(access: &mut KeyAccess<'_>, run: &Run, row: Message) -> Result<Staged, Halt> {
    let _guard = lock_key(access, run).await?;
    Ok(access.stage(Effects::replacing(&run.message.position, row)).await?)
}

async fn take_turn(access: &mut KeyAccess<'_>, run: &Run, stored_at: &Position) -> Result<(Staged, Outcome), Halt> {
    let group = access.group;
    let mut memory = None;
    let (_guard, state) = loop {
        let guard = lock_key(access, run).await?;
        let state = match access.state().await {
            Err(Refusal::Failed(reason)) => break (guard, Err(reason)),
            state => state?,
        };
        memory = memory.or_else(|| access.try_memory(&state));
        if memory.is_some() {
            break (guard, Ok(state));
        }
        // The wait for memory may last as long as many handlers, which the key's requests must not wait for.
        drop(guard);
        memory = Some(access.wait_for_memory(state).await?);
    };
    let result = match state.clone() {
        Ok(state) => handler::run_message(group, &run.message, state).await,
        Err(reason) => Err(RunError::Failed(reason)),
    };
    let (mut effects, error) = match result {
        Ok(effects) => (effects, None),
        Err(error) => (Effects::default(), Some(error)),
    };
    // The cache may have evicted the state, and the requests that have waited have little time left to read it.
    effects.pinned = state.ok().filter(|_| effects.state == StateChange::Keep && access.lock.has_other_users());
    memory.iter_mut().for_each(|memory| memory.resize(effects.weight()));
    effects.consumed = Some(stored_at.clone());
    effects.postponed = error.as_ref().map(|error| match error {
        RunError::NotYet(_) => retries::after_wait(&run.message, group.database.now()),
        _ => retries::after_failure(&run.message, group.database.now()),
    });
    let outcome = error.map_or(Outcome::Applied, |error| Outcome::Failed(error.to_string()));
    Ok((access.stage(effects).await?, outcome))
}

/// Shows a committed outcome in health and the metrics, and keeps the list of failing messages for operators.
fn report(group: &GroupContext, Run { message, ticket, .. }: &Run, outcome: Outcome) {
    let Message { key, failures, .. } = message;
    let failure = match outcome {
        Outcome::Applied => {
            group.monitor.count_message();
            None
        }
        Outcome::Failed(reason) => {
            let attempt = u64::from(*failures) + 1;
            let problem = format!(
                "a message for the key {key:?} failed in attempt {attempt}, and is tried again: {reason}; \
                 `cluster durable messages GROUP --failing` lists all that fail now"
            );
            group.monitor.report(Problem::MessageFails, &problem);
            Some(failure(group, message, retries::PAUSE_MAX, reason))
        }
        Outcome::Crashed { pause_s } => {
            const CRASHED: &str = "was running when its process ended or lost the shard";
            let problem = format!(
                "a message for the key {key:?} {CRASHED}, and waits {pause_s} s: if that recurs, drop it, or look for a \
                 handler that aborts, or runs out of stack or memory"
            );
            group.monitor.report(Problem::MessageCrashes(pause_s), &problem);
            Some(failure(group, message, Duration::from_secs(pause_s), format!("it {CRASHED}")))
        }
    };
    if failure.is_some() || *failures > 0 {
        group.scheduler.lock().handle_outcome(ticket.term, message, failure);
    }
}

fn failure(group: &GroupContext, message: &Message, pause: Duration, error: String) -> Failure {
    let at = Instant::now();
    let age = group.database.now().of(&message.position).saturating_sub(retries::first_due(message));
    let next_by = deadline_after(at, pause.saturating_add(group.address.entity.message_timeout));
    Failure { at, age: Duration::from_millis(age), next_by, error }
}
