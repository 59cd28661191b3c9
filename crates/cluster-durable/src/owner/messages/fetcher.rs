//! Reads the messages that the scheduler asks for, one call at a time and at the rate `messages_per_second`.
//!
//! The rate limit is a leaky bucket that is charged after each call, for the rows that it has returned. The size of a
//! call adapts to how the store answers. The scheduler must hear the outcome of each read before it is asked for the
//! next.
//!
//! A read has several *scans*, each of which returns a *page* of one shard's messages. A page has a `stop` if it was
//! cut short, and is `None` if it is out of date. A `Term` is a shard with this node's fencing token for it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::encoding::format::DEFAULT_MESSAGE_LEN_MAX;
use crate::owner::admission::batch_size::BatchSizer;
use crate::owner::context::GroupContext;
use crate::owner::database::CallError;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::{ROWS_MIN, Unreadable};
use crate::owner::shard::freshness::KnownHead;
use crate::owner::shard::loaded::Term;
use crate::store::calls::pause_after;

/// The rows of the first call and of the largest. Both are small, because each row may take
/// `DEFAULT_MESSAGE_LEN_MAX` (64 KiB), which makes 32 MiB for the largest call.
const ROWS_FIRST: usize = 128;
const ROWS_MAX: usize = 512;

/// This much unused time counts towards later reads, so that those which find nothing do not lower the rate.
const CREDIT_MAX: Duration = Duration::from_millis(100);

pub(crate) async fn run(group: Arc<GroupContext>) {
    let rate = group.settings.messages_per_second;
    let database = &group.database;
    let mut sizer = call_sizer(&group);
    let mut next_read_at = Instant::now();
    let mut failures = 0;
    loop {
        group.scheduler.until_read_is_wanted().await;
        let slot = database.call_slot().await;
        // A call takes an eighth of a second's rows at most, so that new messages have their turn several times a
        // second.
        let rows = sizer.limit().min(rate as usize / 8).max(1);
        let time = database.time();
        let Some(mut read) = group.scheduler.lock().next_read(rows, time) else { continue };
        for scan in &mut read.scans.scans {
            scan.bytes_max = Some(scan.limit as usize * DEFAULT_MESSAGE_LEN_MAX);
        }
        let known = read.terms().map(|term| known_head(&group, term));
        let began = Instant::now();
        // The count of successful calls lets the scheduler tell a bad row from an outage.
        let answers = database.answers();
        let outcome = database.due(&Vec::from_iter(known), &read.scans).await;
        drop(slot);
        match outcome {
            Ok(pages) => {
                let rows: usize = pages.iter().flatten().map(|page| page.messages.len()).sum();
                let size = read.size(rows);
                let now = Instant::now();
                let is_cut = pages.iter().flatten().any(|page| page.stop.is_some());
                let has_more = group.scheduler.update(|scheduler| {
                    scheduler.handle_pages(read, pages, now);
                    scheduler.wants_read(now)
                });
                sizer.handle_success(size, now - began, is_cut || has_more);
                let expired_credit = began.saturating_duration_since(next_read_at + CREDIT_MAX);
                next_read_at += expired_credit + Duration::from_secs(rows as u64) / rate;
                failures = 0;
            }
            Err(error) => {
                sizer.handle_failure(read.scans.scans.iter().map(|scan| scan.limit as usize).sum(), began.elapsed());
                if let Some(unreadable) =
                    group.scheduler.update(|scheduler| scheduler.handle_read_failure(read, answers, Instant::now()))
                {
                    report_unreadable(&group, unreadable, error).await;
                }
                failures += 1;
                next_read_at = next_read_at.max(Instant::now() + pause_after(failures));
            }
        }
        // A timer would round even a short wait up to its next tick.
        if next_read_at > Instant::now() {
            sleep_until(next_read_at).await;
        }
    }
}

/// Asks for fewer rows if the group allows long messages, so that those add at most 32 MiB to a call. A page exceeds its
/// bytes by at most one message.
fn call_sizer(group: &GroupContext) -> BatchSizer {
    // The scheduler gives each scan at least `ROWS_MIN` rows, unless the whole call has fewer.
    let divisor = group.address.entity.message_len_max.div_ceil(ROWS_MIN * DEFAULT_MESSAGE_LEN_MAX).max(1);
    BatchSizer::new(ROWS_FIRST / divisor, ROWS_MAX / divisor)
}

/// The last commit that a page must reflect. Nobody takes the page of a shard that this node has lost, so any sequence
/// will do.
fn known_head(group: &GroupContext, term: Term) -> KnownHead {
    let ended = KnownHead { shard: term.shard, token: term.token, sequence: 0 };
    group.shards.get(term).map_or(ended, |shard| shard.known())
}

/// Shows an unreadable message in health. If the store can still tell its key, the scans go on past the message.
async fn report_unreadable(group: &GroupContext, unreadable: Unreadable, error: CallError) {
    let whose = match unreadable {
        Unreadable::Key(key) => format!("for the key {key:?}"),
        Unreadable::After(term, after) => match group.database.first(&after).await {
            Some(first) => {
                let whose = format!("for the key {:?}", first.1);
                group.scheduler.update(|scheduler| scheduler.handle_unreadable(term, &after, first));
                whose
            }
            None => format!("in shard {}, the first that is due from {} ms on,", after.shard, after.due),
        },
    };
    if !error.is_timeout {
        group.monitor.report(Problem::MessageFails, &format!("a message {whose} is unreadable: {}", error.problem));
    }
}
