//! Reads the messages that the scheduler asks for, one call at a time and at the set rate.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::owner::admission::batch_size::BatchSizer;
use crate::owner::database::freshness::KnownHead;
use crate::owner::health::monitor::Problem;
use crate::owner::scheduler::Unreadable;
use crate::owner::scheduler::handle::SchedulerHandle;
use crate::owner::shard::loaded::LoadedShards;
use crate::store::calls::pause_after;

/// A message may take 64 KiB.
const ROWS_FIRST: usize = 128;
const ROWS_MAX: usize = 512;

/// This much unused time counts towards later reads, so that those which find nothing do not lower the rate.
const CREDIT_MAX: Duration = Duration::from_millis(100);

pub(crate) async fn run(inbox: Arc<SchedulerHandle>, registry: Arc<LoadedShards>, rate: u32) {
    let database = &inbox.database;
    let mut sizer = BatchSizer::new(ROWS_FIRST, ROWS_MAX);
    // When the rate allows the next read.
    let mut paid_off = Instant::now();
    let mut failures = 0;
    loop {
        // New messages must have their turn several times a second.
        let read = inbox.next_read(sizer.limit().min(rate as usize / 8).max(1)).await;
        let known =
            read.terms().map(|term| registry.get(term).map_or(KnownHead::nothing(term), |loaded| loaded.known()));
        let (began, answers) = (Instant::now(), database.answers());
        match database.due(&Vec::from_iter(known), &read.scans).await {
            Ok(pages) => {
                let rows: usize = pages.iter().flatten().map(|page| page.messages.len()).sum();
                let size = read.size(rows);
                let (now, is_cut) = (Instant::now(), pages.iter().flatten().any(|page| page.stop.is_some()));
                let has_more = inbox.update(|scheduler| {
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
                    inbox.update(|scheduler| scheduler.handle_read_failure(read, answers, Instant::now()))
                {
                    name(&inbox, unreadable, &problem).await;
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

async fn name(inbox: &SchedulerHandle, unreadable: Unreadable, problem: &str) {
    let whose = match unreadable {
        Unreadable::Key(key) => format!("for the key {key:?}"),
        Unreadable::After(term, after) => match inbox.database.first(&after).await {
            Some(first) => {
                let whose = format!("for the key {:?}", first.1);
                inbox.update(|scheduler| scheduler.handle_unreadable(term, &after, first));
                whose
            }
            None => format!("in shard {}, the first that is due from {} ms on,", after.shard, after.due),
        },
    };
    inbox.database.monitor.report(Problem::MessageFails, &format!("a message {whose} is unreadable: {problem}"));
}
