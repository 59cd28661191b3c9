//! Tells the scheduler which messages of a new shard fail and which are held, so that their order outlasts an owner.
//!
//! A *lane* is the plain messages of one sender to one key. Its failing message is its *blocker*, and the later ones are
//! *held* in its *queue* (`scheduler::lanes`). A shard's *survey* has two *parts*: one lists the blockers, and the other
//! one message or more of each queue. Shards that are loaded together share both, so a takeover usually costs two calls.
//! A part that finds much is halved by shards.
//!
//! No index has the failing rows, so the store passes over a shard's whole backlog to find them. If that times out, each
//! shard goes on alone, in calls that begin short and grow (`Step`). Halving the time instead would cost a timeout for
//! each halving, of which it takes about 18 to get from 2004 to the last hour.
//!
//! An operator may delete a blocker with SQL, which its owner does not hear of. So this loop also looks for overdue ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::encoding::format::millis;
use crate::owner::context::GroupContext;
use crate::owner::scheduler::lanes::{BlockerId, HELD_END, Lane, Overdue};
use crate::owner::scheduler::retries;
use crate::owner::shard::loaded::LoadedShard;
use crate::store::calls::pause_after;
use crate::store::{Message, Selection};

/// The rows of a page. A part of several shards only has to find out whether they have few.
const ROWS_OF_ONE_SHARD: u32 = 512;
const ROWS_OF_SEVERAL: u32 = 16;
const BYTES_MAX: usize = 1024 * 1024;

/// A window that was read within this time doubles, which leaves it well below the call's timeout.
const QUICK_CALL: Duration = Duration::from_secs(1);

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const CHECKS_AT_ONCE: usize = 4;

/// A range of due times in some shards.
#[derive(Clone)]
struct Part {
    shards: Vec<Arc<LoadedShard>>,
    after: (u64, Bytes),
    due_by: u64,
    step: Step,
}

/// What the next call of a part asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The failing rows of the whole range.
    Failing,
    /// The first rows, failing or not. That passes over none, and shows where they begin and how dense they are.
    Rows,
    /// The failing rows of the next so many milliseconds.
    Window(u64),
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
            let part = |from, due_by, step| Part { shards: shards.clone(), after: (from, Bytes::new()), due_by, step };
            parts.extend([part(0, HELD_END - 1, Step::Rows), part(HELD_END, last_retry, Step::Failing)]);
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
    let due_by = match part.step {
        Step::Window(ms) => part.due_by.min(part.after.0 + ms),
        Step::Failing | Step::Rows => part.due_by,
    };
    let selection = Selection {
        shards: part.shards.iter().map(|shard| shard.index()).collect(),
        after: Some(part.after.clone()),
        due_by: Some(due_by),
        only_failing: part.step != Step::Rows,
        limit: if part.shards.len() == 1 { ROWS_OF_ONE_SHARD } else { ROWS_OF_SEVERAL },
        bytes_max: Some(BYTES_MAX),
        ..Selection::default()
    };
    let known = Vec::from_iter(part.shards.iter().map(|shard| shard.known()));
    let began = Instant::now();
    let messages = match group.database.select(&known, selection.clone()).await {
        Ok(Some(messages)) => messages,
        Err(error) if error.is_timeout && part.step == Step::Rows => return Err(part.halves()),
        Err(error) if error.is_timeout => return Err(part.rows_of_each_shard()),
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
    part.after = match last {
        None if due_by == part.due_by => return Ok(Vec::new()),
        None => (due_by + 1, Bytes::new()),
        Some(Message { key, position, .. }) => match Lane::holding(key, position) {
            // One message shows a queue, so the rest of it is passed over.
            Some(lane) => (lane.last_due() + 1, Bytes::new()),
            None => (position.due, position.id.clone()),
        },
    };
    part.step = match (part.step, messages.get(messages.len() / 2).map(|middle| middle.position.due)) {
        // The first window is as long as the page's second half, because a few old rows say nothing of the backlog.
        (Step::Rows, Some(middle)) if (HELD_END..part.after.0).contains(&middle) => Step::Window(part.after.0 - middle),
        (Step::Window(ms), _) if last.is_none() && began.elapsed() < QUICK_CALL => Step::Window(2 * ms),
        (step, _) => step,
    };
    Ok(vec![part])
}

impl Part {
    fn rows_of_each_shard(self) -> Vec<Self> {
        let Self { shards, after, due_by, .. } = self;
        let alone = |shard| Self { shards: vec![shard], after: after.clone(), due_by, step: Step::Rows };
        shards.into_iter().map(alone).collect()
    }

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
    let is_blocker = |message: &Message| BlockerId::of(message) == Some(blocker.id);
    Some(!selection.is_full(&messages) && !messages.iter().any(is_blocker))
}
