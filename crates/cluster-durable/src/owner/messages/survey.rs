//! Tells the scheduler which messages of a new shard fail and which are held, so that their order outlasts an owner.
//!
//! A *lane* is the plain messages of one sender to one key. Its failing message is its *blocker*, and the later ones are
//! *held* in its *queue* (`scheduler::lanes`). A shard's *survey* has two *parts*: one lists the blockers, and the other
//! one message or more of each queue. Shards that are loaded together share both, so a takeover usually costs two calls.
//! A part that finds much or times out is halved, first by shards and then by time.
//!
//! An operator may delete a blocker with SQL, which its owner does not hear of. So this loop also looks for overdue ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::encoding::format::millis;
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::{HELD_END, Lane, Overdue};
use crate::owner::scheduler::retries;
use crate::owner::shard::loaded::LoadedShard;
use crate::store::calls::pause_after;
use crate::store::{Message, Selection};

/// The rows of a page. A part of several shards only has to find out whether they have few.
const ROWS_OF_ONE_SHARD: u32 = 512;
const ROWS_OF_SEVERAL: u32 = 16;
const BYTES_MAX: usize = 1024 * 1024;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const CHECKS_AT_ONCE: usize = 4;

/// A range of due times in some shards.
#[derive(Clone)]
struct Part {
    shards: Vec<Arc<LoadedShard>>,
    after: (u64, Bytes),
    due_by: u64,
}

pub(crate) async fn run(group: Arc<GroupContext>) {
    tokio::join!(biased; survey_new_shards(&group), check_overdue_blockers(&group));
}

async fn survey_new_shards(group: &GroupContext) {
    let mut parts = VecDeque::new();
    let mut failures = 0;
    loop {
        let terms = group.scheduler.next_survey(parts.is_empty()).await;
        let shards = Vec::from_iter(terms.into_iter().filter_map(|term| group.shards.get(term)));
        if !shards.is_empty() {
            // The last owner's clock may have been ahead.
            let last_retry = group.database.now().latest() + 2 * millis(retries::CRASH_PAUSE_MAX);
            parts.push_back(Part { shards: shards.clone(), after: (0, Bytes::new()), due_by: HELD_END - 1 });
            parts.push_back(Part { shards, after: (HELD_END, Bytes::new()), due_by: last_retry });
        }
        let taken = Vec::from_iter(parts.drain(..parts.len().min(2)));
        let mut has_failed = false;
        for rest in join_all(taken.iter().map(|part| read(group, part.clone()))).await {
            has_failed |= rest.is_err();
            parts.extend(rest.unwrap_or_else(|rest| rest));
        }
        for shard in taken.iter().flat_map(|part| &part.shards) {
            if !parts.iter().flat_map(|part| &part.shards).any(|other| Arc::ptr_eq(other, shard)) {
                group.scheduler.update(|scheduler| scheduler.end_survey(shard.term()));
                shard.surveyed.cancel();
            }
        }
        failures = if has_failed { failures + 1 } else { 0 };
        if has_failed {
            sleep(pause_after(failures + 1)).await;
        }
    }
}

/// Reads one page, and returns what is left of the part. That is an error if the call has failed.
async fn read(group: &GroupContext, mut part: Part) -> Result<Vec<Part>, Vec<Part>> {
    part.shards.retain(|shard| shard.is_open());
    if part.shards.is_empty() {
        return Ok(Vec::new());
    }
    let selection = Selection {
        shards: part.shards.iter().map(|shard| shard.index()).collect(),
        after: Some(part.after.clone()),
        due_by: Some(part.due_by),
        only_failing: part.after.0 >= HELD_END,
        limit: if part.shards.len() == 1 { ROWS_OF_ONE_SHARD } else { ROWS_OF_SEVERAL },
        bytes_max: Some(BYTES_MAX),
        ..Selection::default()
    };
    let known = Vec::from_iter(part.shards.iter().map(|shard| shard.known()));
    let messages = match group.database.select(&known, selection.clone()).await {
        Ok(Some(messages)) => messages,
        Err(error) if error.is_timeout => return Err(part.halves()),
        // One shard that another node has fenced must not keep the others waiting.
        Ok(None) if part.shards.len() > 1 => return Err(part.halves()),
        Ok(None) | Err(_) => return Err(vec![part]),
    };
    let last = messages.last().filter(|_| selection.is_full(&messages));
    if last.is_some() && part.shards.len() > 1 {
        return Ok(part.halves());
    }
    for message in &messages {
        if let Some(shard) = part.shards.iter().find(|shard| shard.index() == message.position.shard) {
            group.scheduler.update(|scheduler| scheduler.handle_surveyed(shard.term(), message));
        }
    }
    let Some(Message { key, position, .. }) = last else { return Ok(Vec::new()) };
    // One message shows a queue, so the rest of it is passed over.
    part.after = match Lane::holding(key, position) {
        Some(lane) => (lane.last_due() + 1, Bytes::new()),
        None => (position.due, position.id.clone()),
    };
    Ok(vec![part])
}

impl Part {
    fn halves(mut self) -> Vec<Self> {
        let mut second = self.clone();
        if self.shards.len() > 1 {
            second.shards = self.shards.split_off(self.shards.len() / 2);
        } else if self.after.0 < self.due_by {
            self.due_by = self.after.0.midpoint(self.due_by);
            second.after = (self.due_by + 1, Bytes::new());
        } else {
            return vec![self];
        }
        vec![self, second]
    }
}

async fn check_overdue_blockers(group: &GroupContext) {
    let mut has_found_one = false;
    loop {
        // Whoever has deleted one may have deleted many.
        if !std::mem::take(&mut has_found_one) {
            sleep(CHECK_INTERVAL).await;
        }
        let now = group.database.now().plain;
        let overdue = group.scheduler.lock().overdue_blockers(now, CHECKS_AT_ONCE);
        for (term, blocker) in overdue {
            let Some(shard) = group.shards.get(term) else { continue };
            if timeout(CHECK_INTERVAL, is_missing(group, &shard, &blocker)).await == Ok(Some(true)) {
                group.scheduler.update(|scheduler| scheduler.handle_missing_blocker(term, &blocker));
                has_found_one = true;
            }
        }
    }
}

async fn is_missing(group: &GroupContext, shard: &Arc<LoadedShard>, blocker: &Overdue) -> Option<bool> {
    // The turn that has postponed the blocker may not be committed yet.
    group.commit_queue.touch(shard).ok()?.committed().await.ok()?;
    let selection = Selection {
        key: Some(blocker.key.to_string()),
        shards: vec![shard.index()],
        after: Some((blocker.due, Bytes::new())),
        // The journal may have moved the row by a millisecond.
        due_by: Some(blocker.due + 1),
        only_failing: true,
        limit: ROWS_OF_ONE_SHARD,
        bytes_max: Some(BYTES_MAX),
        ..Selection::default()
    };
    let messages = group.database.select(&[shard.known()], selection.clone()).await.ok()??;
    let is_blocker = |message: &Message| Lane::of(&message.key, &message.position) == Some(blocker.lane);
    Some(!selection.is_full(&messages) && !messages.iter().any(is_blocker))
}
