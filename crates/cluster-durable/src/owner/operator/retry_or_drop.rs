//! Runs or drops a message for an operator, in a turn of its key.
//!
//! Either consumes its row and withdraws its id, so the scheduler cannot run it too. A retry does not move the row to an earlier
//! time, because a read that is under way could then find it in both places.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use crate::encoding::format::{self, millis};
use crate::entity::Entity;
use crate::owner::admission::deadlines::Deadlines;
use crate::owner::messages::delivery::Delivery;
use crate::owner::scheduler::retries;
use crate::owner::shard::commit_queue::CommitQueue;
use crate::owner::shard::journal::{Effects, Withdrawal};
use crate::owner::shard::loaded::{LoadedShard, moved};
use crate::owner::turn::key_access::{KeyAccess, Stored};
use crate::store::calls::TIMEOUT;
use crate::store::{Message, Now, Position, Scan, Scans};
use crate::wire::Refusal;
use crate::wire::extension::{Mend, Mended, Remedy};

pub(crate) struct MessageAdmin<E> {
    pub(crate) delivery: Arc<Delivery<E>>,
    pub(crate) committer: Arc<CommitQueue>,
}

/// No id of a message lies between the result and this one.
fn just_before(id: &[u8]) -> Bytes {
    match id.split_last() {
        None => Bytes::new(),
        Some((0, rest)) => Bytes::copy_from_slice(rest),
        Some((last, rest)) => [rest, &[last - 1], &[u8::MAX; 64]].concat().into(),
    }
}

impl<E: Entity> MessageAdmin<E> {
    pub(crate) fn errors(&self, loaded: &LoadedShard, messages: Vec<(String, Bytes)>) -> Result<Bytes, Refusal> {
        let mut scheduler = self.delivery.inbox.scheduler();
        let failures = scheduler.failures(Instant::now());
        let errors = Vec::from_iter(messages.into_iter().map(|(key, id)| failures.error(&(loaded.index(), key, id))));
        format::encode("the errors", &errors, usize::MAX).map_err(Refusal::Rejected)
    }

    pub(crate) async fn answer(&self, loaded: &Arc<LoadedShard>, mend: &Mend) -> Result<Bytes, Refusal> {
        let mended = match loaded.stopping.run_until_cancelled(self.mend(loaded, mend)).await {
            // To the caller, `Failed` stands for an owner of 0.5.0.
            Some(Err(Refusal::Failed(reason))) => Mended::Failed(reason),
            Some(mended) => mended?,
            None => return Err(Refusal::Unknown(moved().into_reason())),
        };
        format::encode("the outcome", &mended, usize::MAX).map_err(Refusal::Rejected)
    }

    async fn mend(&self, loaded: &Arc<LoadedShard>, mend: &Mend) -> Result<Mended, Refusal> {
        let (Mend { key, id, remedy, .. }, Delivery { states, inbox, .. }) = (mend, &*self.delivery);
        let key_lock = loaded.keys.get(key.as_bytes(), 0)?;
        let mut patience = Deadlines::new(Instant::now(), millis(TIMEOUT));
        let busy = |_obstacle| Refusal::Again("the key's handler is busy".into());
        let turn = key_lock.acquire(&mut patience).await.map_err(busy)?;
        patience.admit();
        let Some(message) = self.find(loaded, mend).await? else { return Ok(Mended::NotThere) };
        let visit =
            &mut KeyAccess { loaded, key, priority: patience.priority(), latest: Some(patience.latest), ticket: None };
        let mut effects = Effects::default();
        if *remedy == Remedy::Retry {
            let record = states.record(visit).await?;
            let (record, _room) = states.admit(visit, record).await?;
            effects = match self.retry(&message, record, patience.latest).await {
                Ok(effects) => effects,
                Err(reason) => {
                    self.log(&message, "an operator has retried a message, which has failed again");
                    return Ok(Mended::Failed(reason));
                }
            };
        }
        effects.consumed = Some(message.position.clone());
        effects.withdrawn.get_or_insert_with(|| (key.clone(), Vec::new())).1.push(Withdrawal::Message(id.clone()));
        let staged = states.stage(visit, &key_lock, effects).await?;
        drop(turn);
        // Before the commit, which goes on if the caller gives up.
        match remedy {
            Remedy::Retry => self.log(&message, "an operator has retried a message, which is applied"),
            Remedy::Drop => self.log(&message, "an operator has dropped a message"),
        }
        staged.committed().await?;
        inbox.update(|scheduler| scheduler.handle_commit(loaded.term(), loaded.known().sequence));
        if *remedy == Remedy::Retry {
            inbox.database.monitor.count_message();
        }
        Ok(Mended::Done)
    }

    async fn retry(&self, message: &Message, record: Stored, latest: Instant) -> Result<Effects, String> {
        // A timer's handler is told no time before the timer's, and that of the next attempt lies ahead.
        let mut message = message.clone();
        message.position.due = retries::first_due(&message);
        let late = |_elapsed| "its handler takes longer than a retry may: leave it to its next attempt".to_owned();
        let (effects, outcome) = timeout_at(latest, self.delivery.run_handler(&message, record)).await.map_err(late)?;
        outcome.map(|_| effects).map_err(Refusal::into_reason)
    }

    /// Needs the key's turn, without which no row of the key moves or goes. The caller's own read had no proof.
    async fn find(
        &self,
        loaded: &Arc<LoadedShard>,
        Mend { key, due, id, .. }: &Mend,
    ) -> Result<Option<Message>, Refusal> {
        loaded.check_commits()?;
        self.committer.touch(loaded)?.committed().await.map_err(|refusal| Refusal::Again(refusal.into_reason()))?;
        let after = Position { shard: loaded.index(), due: *due, id: just_before(id) };
        let scans =
            Scans { scans: vec![Scan { after, limit: 1, ..Scan::default() }], now: Now::at(*due), ..Scans::default() };
        let mut pages = self.delivery.inbox.database.due(&[loaded.known()], &scans).await.map_err(Refusal::Again)?;
        let page = pages.pop().flatten().ok_or_else(|| Refusal::Again("the store's answer was out of date".into()))?;
        Ok(page.messages.into_iter().find(|message| message.position.id == *id && message.key == *key))
    }

    fn log(&self, Message { position, key, failures, .. }: &Message, what: &str) {
        let monitor = &self.delivery.inbox.database.monitor;
        let id = hex::encode(&position.id);
        tracing::warn!(target: "cluster_durable::owner::mender", node = %monitor.node, group = monitor.group, key, id, failures, "{what}");
    }
}
