//! Reads the messages that the scheduler asks for, one call at a time and at the set rate.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::owner::admission::batch_size::BatchSizer;
use crate::owner::context::GroupContext;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::Unreadable;
use crate::owner::shard::freshness::KnownHead;
use crate::owner::shard::loaded::Term;
use crate::store::calls::pause_after;

/// A message may take 64 KiB.
const ROWS_FIRST: usize = 128;
const ROWS_MAX: usize = 512;

/// This much unused time counts towards later reads, so that those which find nothing do not lower the rate.
const CREDIT_MAX: Duration = Duration::from_millis(100);

pub(crate) async fn run(group: Arc<GroupContext>) {
    let rate = group.settings.messages_per_second;
    let database = &group.database;
    let mut sizer = BatchSizer::new(ROWS_FIRST, ROWS_MAX);
    // When the rate allows the next read.
    let mut paid_off = Instant::now();
    let mut failures = 0;
    loop {
        // New messages must have their turn several times a second.
        let read = group.scheduler.next_read(sizer.limit().min(rate as usize / 8).max(1), || database.time()).await;
        let known = read.terms().map(|term| known_head(&group, term));
        let (began, answers) = (Instant::now(), database.answers());
        match database.due(&Vec::from_iter(known), &read.scans).await {
            Ok(pages) => {
                let rows: usize = pages.iter().flatten().map(|page| page.messages.len()).sum();
                let size = read.size(rows);
                let (now, is_cut) = (Instant::now(), pages.iter().flatten().any(|page| page.stop.is_some()));
                let has_more = group.scheduler.update(|scheduler| {
                    scheduler.handle_pages(read, pages, now);
                    scheduler.wants_read(now)
                });
                sizer.handle_success(size, now - began, is_cut || has_more);
                paid_off +=
                    began.saturating_duration_since(paid_off + CREDIT_MAX) + Duration::from_secs(rows as u64) / rate;
                failures = 0;
            }
            Err(problem) => {
                sizer.handle_failure(read.scans.scans.iter().map(|scan| scan.limit as usize).sum(), began.elapsed());
                if let Some(unreadable) =
                    group.scheduler.update(|scheduler| scheduler.handle_read_failure(read, answers, Instant::now()))
                {
                    report_unreadable(&group, unreadable, &problem).await;
                }
                failures += 1;
                paid_off = paid_off.max(Instant::now() + pause_after(failures));
            }
        }
        // A timer would round even a short wait up to its next tick.
        if paid_off > Instant::now() {
            sleep_until(paid_off).await;
        }
    }
}

/// If the term has just ended, nobody takes its page, so any sequence will do.
fn known_head(group: &GroupContext, term: Term) -> KnownHead {
    let ended = KnownHead { shard: term.shard, token: term.token, sequence: 0 };
    group.shards.get(term).map_or(ended, |shard| shard.known())
}

async fn report_unreadable(group: &GroupContext, unreadable: Unreadable, problem: &str) {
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
    group.monitor.report(Problem::MessageFails, &format!("a message {whose} is unreadable: {problem}"));
}
