//! A *turn* is one key's handling of one request or message, as in the actor model: lock the key, load its state, run the
//! handler, stage the effects, and unlock. Only the answer waits for the commit, so the turns of a key are pipelined.
//!
//! This file has the steps that all calls for a key share, and `ask` and `read` have the rest. Messages come from
//! `messages::delivery`, and use the same `key_access` and `handler`.
//!
//! A *request* has a caller that waits for the answer. A *message* was left in the store by a handler, and has no
//! caller. To *stage* is to add effects to the shard's next commit.

mod ask;
pub(super) mod handler;
pub(super) mod key_access;
pub(super) mod list_keys;
pub(super) mod read;
mod receipt;
mod request;

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use cluster_sites::planted;
use tokio::time::Instant;

use super::admission::deadlines::{Deadlines, Priority};
use super::context::GroupContext;
use super::health::monitor::Problem;
use super::shard::loaded::LoadedShard;
use crate::encoding::format;
use crate::wire::{Call, Operation, Refusal};
use key_access::KeyAccess;
use read::IfUnchanged;
use request::{Request, report_busy};

/// Answers a request or a read. Every answer that depends on the state waits for a commit, even a handler's error.
pub(super) async fn answer(
    group: &GroupContext,
    shard: &Arc<LoadedShard>,
    call: &Call,
    if_unchanged: IfUnchanged,
) -> Result<Bytes, Refusal> {
    let Call { key, patience_ms, operation } = call;
    format::check_len("the key", key).map_err(Refusal::Failed)?;
    if group.address.shards.shard_of(key) != shard.index() {
        return Err(Refusal::Failed("the key belongs to another shard".into()));
    }
    group.monitor.activity().handle_request(key);
    let turn = pin!(async {
        // The key's lock counts the bytes of the requests that wait for it.
        let len = match operation {
            Operation::Ask(ask) => ask.request.len() + ask.unread.len() * size_of::<u32>(),
            Operation::Read { .. } => 0,
        };
        let lock = &shard.keys.get(key.as_bytes(), len).inspect_err(|_full| report_busy(group, key))?;
        let deadlines = Deadlines::new(Instant::now(), *patience_ms);
        let access = KeyAccess::new(group, shard, key, lock, Priority::NewRequest(deadlines));
        let request = Request { access, deadlines };
        let answer = match operation {
            Operation::Ask(ask) => ask::run(request, ask).await,
            Operation::Read { unless } => Box::pin(read::run(request, *unless, if_unchanged)).await,
        };
        // If slow messages have delayed a refused request, the next message yields to the caller's retry.
        answer.inspect_err(|_refused| lock.note_refusal())
    });
    // A shard that stops cancels the turn only until it is staged. After that, the commit decides.
    let answer = shard.stopping.run_until_cancelled(turn).await.ok_or_else(Refusal::shard_moved)??;
    if let Err(Refusal::Failed(reason) | Refusal::Again(reason)) = &answer.outcome {
        group.monitor.report(Problem::KeyFails, &format!("a request for the key {key:?} failed: {reason}"));
    }
    if !(planted!(RevealsUncommitted) && matches!(operation, Operation::Read { .. })) {
        answer.staged.committed().await?;
    }
    answer.outcome
}
