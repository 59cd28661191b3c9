//! Runs the messages that the scheduler starts, each in a task of its own, with exactly-once effects.
//!
//! A *run* is one attempt at a message. Its *turn* locks the key, calls the handler, and *stages* the effects for the
//! next commit. A *term* is this node's ownership of one shard under one fencing token.
//!
//! A message is stored under its receiver's shard. Only that shard's owner reads it, and deletes it in the commit that
//! applies it. So no sender ever repeats one, and a message needs no receipt. If the handler fails, the commit replaces
//! the message's row by one that is due later. If this node loses the shard first, the row stays for the next owner.
//!
//! Only a message's own fault may postpone it or use an attempt. Its sender's later messages are then *held*: each one's
//! run only moves its row aside. For any other delay a message is *parked*: it gives up its slot, and stays ahead of its
//! key's other messages.
//!
//! A *slot* is the right to run, and a *mailbox* is a key's queue in the scheduler. The `CrashCheck` guards against a
//! message that ends its process: its row is *marked* before the run, and the next owner delays it if the mark is still
//! there. A *request* shares the key's lock, but is not stored, and has a caller that waits.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::pool::Spawner;
use cluster_sites::planted;
use tokio::time::{Instant, sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::outcome::{Outcome, report, report_crash};
use crate::entity::erased::{RunError, StateChange};
use crate::owner::admission::deadlines::Priority;
use crate::owner::admission::key_locks::MessageTurn;
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::Clearance;
use crate::owner::scheduler::retries::Mark;
use crate::owner::scheduler::{CrashCheck, Run, Scheduler, retries};
use crate::owner::shard::effects::Effects;
use crate::owner::shard::loaded::{LoadedShard, Staged};
use crate::owner::turn::handler;
use crate::owner::turn::key_access::KeyAccess;
use crate::store::Message;
use crate::wire::Refusal;

/// The pauses between the reads of a state that the store does not return.
const BACKOFF: Doubling = Doubling::new(Duration::from_millis(100), Duration::from_secs(5));

/// Why a turn has staged nothing.
enum Halt {
    /// The message was cancelled or erased, is still held, or this node has lost its shard.
    Gone,
    Parked(Wait),
}

/// What a parked message waits for.
enum Wait {
    /// The store has failed to return the key's current state.
    ReadableState,
    /// The process of an earlier run has ended, and should be back before the message runs again.
    CrashPause,
    /// The owner does not know yet whether an earlier message of the sender fails.
    Survey,
}

/// A message has no deadline, so only the end of its shard's term refuses it memory or a commit.
impl From<Refusal> for Halt {
    fn from(_: Refusal) -> Self {
        Self::Gone
    }
}

pub(crate) async fn run(group: Arc<GroupContext>, spawner: Arc<dyn Spawner>) {
    loop {
        let run = group.scheduler.next_run().await;
        let Some(shard) = group.shards.get(run.ticket.term) else {
            group.scheduler.handle_staged(&run.ticket);
            group.scheduler.handle_settled(run.ticket);
            continue;
        };
        let running = shard.messages.token();
        let group = Arc::clone(&group);
        spawner.spawn(Box::pin(async move { deliver(&group, &shard, run, running).await }));
    }
}

/// A node that shuts down moves only a few shards at a time. All stop starting messages at once, so that their running
/// ones end side by side.
pub(crate) async fn stop_when_draining(group: Arc<GroupContext>) {
    group.address.host.draining().await;
    group.scheduler.update(Scheduler::drain);
}

/// Whatever happens, the scheduler hears when the key's next message may start, and when this one has left memory.
/// A planned move waits until `running` is dropped.
async fn deliver(group: &GroupContext, shard: &Arc<LoadedShard>, mut run: Run, running: TaskTrackerToken) {
    let is_released_early = planted!(QueuesAllMessages);
    if is_released_early {
        group.scheduler.handle_staged(&run.ticket);
    }
    let ended = shard.stopping.run_until_cancelled(Box::pin(consume(group, shard, &mut run))).await;
    if ended.is_none() && group.scheduler.lock().is_draining() {
        Box::pin(clear_mark(group, shard, &run)).await;
    }
    match &ended {
        _ if is_released_early => {}
        Some(Err(Halt::Parked(wait))) => {
            drop(running);
            group.scheduler.update(|scheduler| scheduler.park(&mut run.ticket));
            // Unlike a pause, the wait for a state may never end. But a mark moves a timer's row behind the others of its
            // time, so only the mailbox knows that it is first.
            let is_marked_timer = !run.message.position.is_plain() && Mark::of(&run.message).is_some();
            if matches!(wait, Wait::ReadableState) && !is_marked_timer {
                group.scheduler.update(|scheduler| scheduler.evict(&mut run));
            }
            shard.stopping.run_until_cancelled(Box::pin(wait_parked(group, shard, &run, wait))).await;
            return group.scheduler.update(|scheduler| scheduler.unpark(run, Instant::now()));
        }
        _ => group.scheduler.handle_staged(&run.ticket),
    }
    if let Some(Ok((staged, outcome))) = ended
        && staged.committed().await.is_ok()
    {
        report(group, &run, outcome);
    }
    group.scheduler.handle_settled(run.ticket);
}

/// Takes back the mark of a run that a shutdown has cut short. If the shard closes first, the mark stays.
async fn clear_mark(group: &GroupContext, shard: &Arc<LoadedShard>, run: &Run) {
    // While a check remains, the mark is an earlier owner's, or the row is about to be replaced.
    let (CrashCheck::None, Some(Mark::Running(runs))) = (&run.crash_check, Mark::of(&run.message)) else { return };
    let Message { key, position, .. } = &run.message;
    let lock = shard.keys.get_for_message(key.as_bytes());
    let mut access = KeyAccess::new(group, shard, key, &lock, Priority::Message { due: position.due });
    if let Ok(staged) = replace_row(&mut access, run, retries::unmarked(&run.message, runs)).await {
        let _ = staged.committed().await;
    }
}

async fn wait_parked(group: &GroupContext, shard: &Arc<LoadedShard>, run: &Run, wait: &Wait) {
    let Message { key, position, .. } = &run.message;
    match wait {
        Wait::CrashPause => return sleep(retries::pause_left(&run.message, group.database.now())).await,
        Wait::Survey => return shard.surveyed.cancelled().await,
        Wait::ReadableState => {}
    }
    let lock = shard.keys.get_for_message(key.as_bytes());
    let mut access = KeyAccess::new(group, shard, key, &lock, Priority::Message { due: position.due });
    for failures in 0.. {
        sleep(BACKOFF.nth(failures)).await;
        if !matches!(check_readable(&mut access, run).await, Err(Halt::Parked(_))) {
            return;
        }
    }
}

/// Leaves in `run` the row as the store has it, and what remains of the crash check.
async fn consume(group: &GroupContext, shard: &Arc<LoadedShard>, run: &mut Run) -> Result<(Staged, Outcome), Halt> {
    let key = run.message.key.clone();
    let lock = shard.keys.get_for_message(key.as_bytes());
    let access = &mut KeyAccess::new(group, shard, &key, &lock, Priority::Message { due: run.message.position.due });
    match run.clearance {
        Clearance::Run => {}
        Clearance::Unknown => return Err(Halt::Parked(Wait::Survey)),
        Clearance::Stay => return Err(Halt::Gone),
        Clearance::Hold(lane) => {
            return Ok((replace_row(access, run, retries::held(&run.message, lane)).await?, Outcome::Held));
        }
    }
    let counts_crash = matches!(run.crash_check, CrashCheck::Wait | CrashCheck::Postpone { .. })
        && matches!(Mark::of(&run.message), Some(Mark::Running(_)));
    if counts_crash && group.database.identity.has_survivor(shard.index(), shard.inherited_sequence()) {
        run.crash_check = CrashCheck::Mark;
    }
    match run.crash_check {
        CrashCheck::None => {}
        // The row says that the message runs, so that the next owner knows if the run ends this process.
        CrashCheck::Mark => {
            // A message that cannot begin must not be found marked.
            check_readable(access, run).await?;
            shard.has_marked.store(true, Ordering::Relaxed);
            commit_mark(access, retries::marked(&run.message), run).await?;
            run.crash_check = CrashCheck::None;
        }
        CrashCheck::Wait => {
            if let Some(Mark::Running(_)) = Mark::of(&run.message) {
                commit_mark(access, retries::suspected(&run.message, group.database.now()), run).await?;
                report_crash(group, &key, retries::crash_pause(&run.message, 1).as_secs());
            }
            run.crash_check = CrashCheck::Mark;
            return Err(Halt::Parked(Wait::CrashPause));
        }
        CrashCheck::Postpone { crashes } => {
            let postponed = retries::after_crash(&run.message, crashes, group.database.now());
            let pause_s = retries::crash_pause(&run.message, crashes).as_secs();
            return Ok((replace_row(access, run, postponed).await?, Outcome::Crashed { pause_s }));
        }
    }
    take_turn(access, run).await
}

async fn check_readable(access: &mut KeyAccess<'_>, run: &Run) -> Result<(), Halt> {
    let _guard = lock_key(access, run).await?;
    access.state().await.map(drop).map_err(|_reported| Halt::Parked(Wait::ReadableState))
}

async fn commit_mark(access: &mut KeyAccess<'_>, row: Message, run: &mut Run) -> Result<(), Halt> {
    replace_row(access, run, row.clone()).await?.committed().await?;
    run.message = row;
    Ok(())
}

/// Only a turn of the key can withdraw the message, so the check holds for as long as the lock does.
async fn lock_key<'a>(access: &KeyAccess<'a>, run: &Run) -> Result<MessageTurn<'a>, Halt> {
    let guard = access.lock.acquire_for_message().await;
    if access.group.scheduler.lock().is_withdrawn(&run.ticket) { Err(Halt::Gone) } else { Ok(guard) }
}

async fn replace_row(access: &mut KeyAccess<'_>, run: &Run, row: Message) -> Result<Staged, Halt> {
    let _guard = lock_key(access, run).await?;
    stage(access, run, Effects::replacing(&run.message.position, row)).await
}

/// Stages a turn that deletes the message's row, and tells the scheduler whether the message still fails. The key must be
/// locked, so that no operator drops the message in between.
async fn stage(access: &mut KeyAccess<'_>, run: &Run, effects: Effects) -> Result<Staged, Halt> {
    let failing = effects.postponed.clone().filter(|row| row.failures > 0);
    let staged = access.stage(effects).await?;
    let scheduler = &access.group.scheduler;
    match failing {
        Some(row) => scheduler.update(|scheduler| scheduler.block(run.ticket.term, &row)),
        None if run.message.failures > 0 => {
            scheduler.update(|scheduler| scheduler.unblock(run.ticket.term, &run.message))
        }
        None => {}
    }
    Ok(staged)
}

async fn take_turn(access: &mut KeyAccess<'_>, run: &Run) -> Result<(Staged, Outcome), Halt> {
    let group = access.group;
    let mut memory = None;
    let (_guard, state) = loop {
        let guard = lock_key(access, run).await?;
        let state = match access.state().await {
            Ok(state) => state,
            Err(refusal) if planted!(CountsUnreadableState) && refusal != Refusal::stale_answer() => {
                drop(guard);
                let postponed = retries::after_failure(&run.message, group.database.now());
                return Ok((replace_row(access, run, postponed).await?, Outcome::Failed(refusal.into_reason())));
            }
            Err(_) => return Err(Halt::Parked(Wait::ReadableState)),
        };
        memory = memory.or_else(|| access.try_memory(&state));
        if memory.is_some() {
            break (guard, state);
        }
        // The wait for memory may last as long as many handlers, which the key's requests must not wait for.
        drop(guard);
        memory = Some(access.wait_for_memory(state).await?);
    };
    let result = handler::run_message(group, &run.message, state.clone(), handler::OnUnknownField::Wait).await;
    let (mut effects, error) = match result {
        Ok(effects) => (effects, None),
        Err(error) => (Effects::default(), Some(error)),
    };
    // The cache may have evicted the state, and the requests that have waited have little time left to read it.
    effects.pinned = (effects.state == StateChange::Keep && access.lock.has_other_users()).then_some(state);
    memory.iter_mut().for_each(|memory| memory.resize(effects.weight()));
    effects.consumed = Some(run.message.position.clone());
    effects.postponed = error.as_ref().map(|error| match error {
        // The message needs a newer program or a group that does not exist yet, so it uses no attempt.
        RunError::NotYet(_) => retries::after_wait(&run.message, group.database.now()),
        _ => retries::after_failure(&run.message, group.database.now()),
    });
    let outcome = error.map_or(Outcome::Applied, |error| Outcome::Failed(error.to_string()));
    Ok((stage(access, run, effects).await?, outcome))
}
