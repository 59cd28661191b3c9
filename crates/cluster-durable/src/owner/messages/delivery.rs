//! Runs the messages that the scheduler starts, each in a task of its own.
//!
//! A message is stored under its receiver's shard. Only that shard's owner reads it, after its fence, and deletes it in
//! the commit that applies it. So no sender ever repeats one, and a message needs no receipt.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use cluster_manager::pool::Spawner;
use cluster_manager::pool::context::deadline_after;
use tokio::time::{Instant, sleep};

use crate::encoding::format::Record;
use crate::encoding::message_id::OF_0_5_0;
use crate::entity::Entity;
use crate::entity::runner::{Cause, Input};
use crate::owner::admission::byte_budget::Priority;
use crate::owner::admission::key_locks::{KeyLock, MessageTurn};
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::handle::SchedulerHandle;
use crate::owner::scheduler::retries;
use crate::owner::scheduler::{CrashCheck, Failure, Run, Term, Ticket};
use crate::owner::shard::journal::Effects;
use crate::owner::shard::loaded::{LoadedShard, LoadedShards, Staged};
use crate::owner::turn::handler::Handler;
use crate::owner::turn::key_access::{KeyAccess, States, Stored};
use crate::planted::Bug;
use crate::store::{Message, Position};
use crate::wire::Refusal;

/// After an answer that was out of date.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Delivery<E> {
    pub(crate) handler: Arc<Handler<E>>,
    pub(crate) states: Arc<States>,
    pub(crate) inbox: Arc<SchedulerHandle>,
}

/// Why a message has no outcome in this term.
enum Halt {
    /// A turn of its key has cancelled or erased it.
    Withdrawn,
    Refused(Refusal),
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A run whose outcome waits for its commit.
struct Ended {
    staged: Staged,
    outcome: Outcome,
}

enum Outcome {
    Applied,
    Failed(String),
    Crashed { pause_s: u64 },
}

impl<E: Entity> Delivery<E> {
    pub(crate) async fn run(self: Arc<Self>, registry: Arc<LoadedShards>, spawner: Arc<dyn Spawner>) {
        loop {
            let run = self.inbox.next_run().await;
            let loaded = registry.get(run.ticket.term).map(|loaded| (loaded.messages.token(), loaded));
            let delivery = Arc::clone(&self);
            spawner
                .spawn(Box::pin(async move { delivery.deliver(loaded.as_ref().map(|(_, loaded)| loaded), run).await }));
        }
    }

    /// If the term ends first, the message stays in the store for the next owner.
    async fn deliver(&self, loaded: Option<&Arc<LoadedShard>>, Run { message, crash_check, ticket }: Run) {
        let ended = async {
            let loaded = loaded?;
            loaded
                .stopping
                .run_until_cancelled(Box::pin(self.consume(loaded, (&message, &ticket), crash_check)))
                .await?
                .ok()
        };
        let ended = if Bug::QueuesAllMessages.is_planted() {
            self.inbox.handle_staged(&ticket);
            ended.await
        } else {
            let ended = ended.await;
            self.inbox.handle_staged(&ticket);
            ended
        };
        if let Some(Ended { staged, outcome }) = ended
            && staged.committed().await.is_ok()
        {
            self.report(ticket.term, &message, outcome);
        }
        self.inbox.handle_settled(ticket);
    }

    fn report(&self, term: Term, message: &Message, outcome: Outcome) {
        let Message { key, failures, .. } = message;
        let monitor = &self.inbox.database.monitor;
        let failure = match outcome {
            Outcome::Applied => {
                monitor.count_message();
                None
            }
            Outcome::Failed(reason) => {
                let attempt = u64::from(*failures) + 1;
                let problem = format!(
                    "a message for the key {key:?} failed in attempt {attempt}, and is tried again: {reason}; \
                     `cluster durable messages GROUP --failing` lists all that fail now"
                );
                monitor.report(Problem::MessageFails, &problem);
                Some(self.failure(message, retries::PAUSE_MAX, reason))
            }
            Outcome::Crashed { pause_s } => {
                const CRASHED: &str = "was running when its process ended or lost the shard";
                let problem = format!(
                    "a message for the key {key:?} {CRASHED}, and waits {pause_s} s: if that recurs, drop it, or look for a \
                     handler that aborts, or runs out of stack or memory"
                );
                monitor.report(Problem::MessageCrashes(pause_s), &problem);
                Some(self.failure(message, Duration::from_secs(pause_s), format!("it {CRASHED}")))
            }
        };
        if failure.is_some() || *failures > 0 {
            self.inbox.scheduler().handle_outcome(term, message, failure);
        }
    }

    fn failure(&self, message: &Message, pause: Duration, error: String) -> Failure {
        let at = Instant::now();
        let age = self.inbox.database.now().of(&message.position).saturating_sub(retries::first_due(message));
        let next_by = deadline_after(at, pause.saturating_add(E::MESSAGE_TIMEOUT));
        Failure { at, age: Duration::from_millis(age), next_by, error }
    }

    async fn consume(
        &self,
        loaded: &Arc<LoadedShard>,
        (message, ticket): (&Message, &Ticket),
        crash_check: CrashCheck,
    ) -> Result<Ended, Halt> {
        let key_lock = loaded.keys.get_for_message(message.key.as_bytes());
        let priority = Priority::of_message(message.position.due);
        let visit = &mut KeyAccess { loaded, key: &message.key, priority, latest: None, ticket: None };
        if let CrashCheck::Postpone { crashes } = crash_check {
            let now = self.inbox.database.now();
            let postponed = retries::after_crash(message, crashes, now);
            let pause_s = (postponed.position.due - now.of(&postponed.position)) / 1_000;
            let _turn = self.acquire(&key_lock, ticket).await?;
            let staged = self.states.stage(visit, &key_lock, Effects::replacing(&message.position, postponed)).await?;
            return Ok(Ended { staged, outcome: Outcome::Crashed { pause_s } });
        }
        let mut stored_at = message.position.clone();
        if crash_check == CrashCheck::Mark {
            let marked = retries::marked(message);
            stored_at.due = marked.position.due;
            let turn = self.acquire(&key_lock, ticket).await?;
            let staged = self.states.stage(visit, &key_lock, Effects::replacing(&message.position, marked)).await?;
            drop(turn);
            staged.committed().await?;
        }
        loop {
            match self.take_turn(visit, &key_lock, (message, ticket), &stored_at).await {
                Err(Halt::Refused(Refusal::Again(_))) => sleep(PAUSE).await,
                ended => return ended,
            }
        }
    }

    /// Even a mark needs the key's turn, or it would bring back a row that has been withdrawn.
    async fn acquire<'a>(&self, key_lock: &'a KeyLock<'a>, ticket: &Ticket) -> Result<MessageTurn<'a>, Halt> {
        let turn = key_lock.acquire_for_message().await;
        if self.inbox.is_withdrawn(ticket) { Err(Halt::Withdrawn) } else { Ok(turn) }
    }

    async fn take_turn<'a>(
        &self,
        visit: &mut KeyAccess<'_>,
        key_lock: &'a KeyLock<'a>,
        (message, ticket): (&Message, &Ticket),
        stored_at: &Position,
    ) -> Result<Ended, Halt> {
        let mut room = None;
        let (_turn, admitted) = loop {
            let turn = self.acquire(key_lock, ticket).await?;
            let record = match self.states.record(visit).await {
                Ok(record) => record,
                Err(failed @ Refusal::Failed(_)) => break (turn, Err(failed)),
                Err(other) => return Err(other.into()),
            };
            room = room.or_else(|| self.states.try_hold(visit, &record));
            if room.is_some() {
                break (turn, Ok(record));
            }
            // That may take the time of many handlers, which the key's requests must not wait for.
            drop(turn);
            room = Some(self.states.hold(visit, record).await?);
        };
        let (mut effects, outcome) = match admitted.clone() {
            Ok(record) => self.run_handler(message, record).await,
            Err(failed) => (Effects::default(), Err(failed)),
        };
        // The cache may not have it any more, and the requests that have waited have little time left to read it.
        let unchanged = admitted.ok().filter(|_| effects.state.is_none() && key_lock.has_other_users());
        effects.unchanged = unchanged.map(|record| (message.key.clone(), record));
        room.iter_mut().for_each(|room| room.resize(effects.weight()));
        effects.consumed = Some(stored_at.clone());
        effects.postponed = match outcome {
            Ok(_) => None,
            Err(Refusal::Again(_)) => Some(retries::after_wait(message, self.inbox.database.now())),
            Err(_) => Some(retries::after_failure(message, self.inbox.database.now())),
        };
        let failure = outcome.err().map(Refusal::into_reason);
        let staged = self.states.stage(visit, key_lock, effects).await?;
        Ok(Ended { staged, outcome: failure.map_or(Outcome::Applied, Outcome::Failed) })
    }

    pub(crate) async fn run_handler(&self, message: &Message, record: Stored) -> (Effects, Result<Bytes, Refusal>) {
        let Message { position, key, body, .. } = message;
        let body = match Record::read(body).and_then(|body| body.check_version(E::VERSION).map(|()| body)) {
            Ok(body) => body,
            Err(reason) => return (Effects::default(), Err(Refusal::Again(reason))),
        };
        // A timer's handler must see its time as reached, even if the clock has just been set back.
        let earliest = if position.is_plain() { 0 } else { position.due };
        let now = UNIX_EPOCH + Duration::from_millis(self.inbox.database.monitor.wall_clock_ms().max(earliest));
        // Under 0.5.0, a field could be removed without a new version.
        let may_be_newer = &|_| body.version == E::VERSION && position.id.first() != Some(&OF_0_5_0);
        let cause = Cause::Message { attempt: retries::attempt(message) };
        self.handler.run(Input { key, id: &position.id, record, request: body.value, may_be_newer, now, cause }).await
    }
}
