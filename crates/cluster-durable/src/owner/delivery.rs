//! Runs the messages that the scheduler starts, each in a task of its own.
//!
//! A message is stored under its receiver's shard. Only that shard's owner reads it, after its fence, and deletes it in
//! the commit that applies it. So no sender ever repeats one, and a message needs no receipt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::Spawner;
use tokio::time::sleep;

use super::handler::{Cause, Handler, Input};
use super::inbox::Inbox;
use super::loaded::{Loaded, Registry, Staged};
use super::locks::Lock;
use super::monitor::Trouble;
use super::room::Claim;
use super::states::{States, Stored, Visit};
use crate::attempts;
use crate::entity::Entity;
use crate::format::Record;
use crate::journal::Effects;
use crate::planted::Bug;
use crate::scheduler::{Caution, Run};
use crate::store::{Message, Position};
use crate::wire::Refusal;

/// After an answer that was out of date.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Delivery<E> {
    pub(super) handler: Arc<Handler<E>>,
    pub(super) states: Arc<States>,
    pub(super) inbox: Arc<Inbox>,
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
    pub(super) async fn run(self: Arc<Self>, registry: Arc<Registry>, spawner: Arc<dyn Spawner>) {
        loop {
            let run = self.inbox.next_run().await;
            let loaded = registry.get(run.ticket.term).map(|loaded| (loaded.messages.token(), loaded));
            let delivery = Arc::clone(&self);
            spawner
                .spawn(Box::pin(async move { delivery.deliver(loaded.as_ref().map(|(_, loaded)| loaded), run).await }));
        }
    }

    /// If the term ends first, the message stays in the store for the next owner.
    async fn deliver(&self, loaded: Option<&Arc<Loaded>>, Run { message, caution, ticket }: Run) {
        let ended = async {
            let loaded = loaded?;
            loaded.stopping.run_until_cancelled(Box::pin(self.consume(loaded, &message, caution))).await?.ok()
        };
        let ended = if Bug::QueuesAllMessages.is(self.handler.bug) {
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
            self.report(&message, outcome);
        }
        self.inbox.handle_settled(ticket);
    }

    fn report(&self, Message { key, failures, .. }: &Message, outcome: Outcome) {
        let monitor = &self.inbox.database.monitor;
        match outcome {
            Outcome::Applied => monitor.count(|stats| stats.messages += 1),
            Outcome::Failed(words) => {
                let attempt = u64::from(*failures) + 1;
                let problem =
                    format!("a message for the key {key:?} failed in attempt {attempt}, and is tried again: {words}");
                monitor.report(Trouble::MessageFails, &problem);
            }
            Outcome::Crashed { pause_s } => {
                let problem = format!(
                    "a message for the key {key:?} was running when its process ended or lost the shard, and waits {pause_s} s: \
                     if that recurs, delete it, or look for a handler that aborts, or runs out of stack or memory"
                );
                monitor.report(Trouble::MessageCrashes(pause_s), &problem);
            }
        }
    }

    async fn consume(&self, loaded: &Arc<Loaded>, message: &Message, caution: Caution) -> Result<Ended, Refusal> {
        let key_lock = loaded.keys.get_for_message(message.key.as_bytes());
        let claim = Claim::of_message(message.position.due);
        let visit = &mut Visit { loaded, key: &message.key, claim, latest: None, ticket: None };
        if let Caution::Postpone { crashes } = caution {
            let now = self.inbox.database.now();
            let postponed = attempts::after_crash(message, crashes, now);
            let pause_s = (postponed.position.due - now.of(&postponed.position)) / 1_000;
            let staged = self.states.stage(visit, &key_lock, Effects::replacing(&message.position, postponed)).await?;
            return Ok(Ended { staged, outcome: Outcome::Crashed { pause_s } });
        }
        let mut stored_at = message.position.clone();
        if caution == Caution::Mark {
            let marked = attempts::marked(message);
            stored_at.due = marked.position.due;
            let staged = self.states.stage(visit, &key_lock, Effects::replacing(&message.position, marked)).await?;
            staged.committed().await?;
        }
        loop {
            match self.take_turn(visit, &key_lock, message, &stored_at).await {
                Err(Refusal::Again(_)) => sleep(PAUSE).await,
                ended => return ended,
            }
        }
    }

    async fn take_turn(
        &self,
        visit: &mut Visit<'_>,
        key_lock: &Lock<'_>,
        message: &Message,
        stored_at: &Position,
    ) -> Result<Ended, Refusal> {
        let mut room = None;
        let (_turn, admitted) = loop {
            let turn = key_lock.acquire_for_message().await;
            let record = match self.states.record(visit).await {
                Ok(record) => record,
                Err(failed @ Refusal::Failed(_)) => break (turn, Err(failed)),
                Err(other) => return Err(other),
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
        let unchanged = admitted.ok().filter(|_| effects.state.is_none());
        let kept = unchanged.iter().flatten().map(Bytes::len).sum::<usize>();
        room.iter_mut().for_each(|room| room.resize(effects.weight() + kept));
        let failure = outcome.err().map(Refusal::into_words);
        effects.consumed = Some(stored_at.clone());
        effects.postponed = failure.is_some().then(|| attempts::after_failure(message, self.inbox.database.now()));
        let staged = self.states.stage(visit, key_lock, effects).await?;
        // It may have been evicted, and the requests that have waited have little time left to read it.
        if let Some(record) = unchanged.filter(|_| key_lock.has_other_users()) {
            self.states.remember(visit, &record);
        }
        Ok(Ended { staged, outcome: failure.map_or(Outcome::Applied, Outcome::Failed) })
    }

    async fn run_handler(&self, message: &Message, record: Stored) -> (Effects, Result<Bytes, Refusal>) {
        let Message { position, key, failures, body } = message;
        let request = match Record::read(body).and_then(|body| body.check_version(E::VERSION).map(|()| body.value)) {
            Ok(request) => request,
            Err(words) => return (Effects::default(), Err(Refusal::Failed(words))),
        };
        // A timer's handler must see its time as reached, even if the clock has just been set back.
        let earliest = if position.is_plain() { 0 } else { position.due };
        let unix_ms = self.inbox.database.monitor.wall_clock_ms().max(earliest);
        let cause = Cause::Message { attempt: failures.saturating_add(1) };
        self.handler.run(Input { key, id: &position.id, record, request, unix_ms, cause }).await
    }
}
