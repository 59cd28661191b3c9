//! Orders the application to scan its data, and sends each entry to the disks that gain its key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_manager::internal::PlacementInternals;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::{NodeId, Placement, Request, TypedRequest};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::Handoff;
use super::state::{RETRY_MAX, RETRY_MIN, State, Work};
use crate::error::CopyError;
use crate::health::PATIENCE;
use crate::protocol::fence::Fence;
use crate::protocol::id::DiskId;
use crate::protocol::layout::Layout;
use crate::request::send_fenced;

/// Enough for a receiver to commit many entries together, and little beside the requests that it serves meanwhile.
const IN_FLIGHT_MAX: usize = 64;

/// An eighth of what may be in flight to one member.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

const SEND_TIMEOUT: Duration = Duration::from_secs(10);
const RESEND_MIN: Duration = Duration::from_millis(10);
const RESEND_MAX: Duration = Duration::from_secs(1);

/// Sends a store's entries to the stores that gain them.
#[derive(Debug)]
pub struct Copier {
    layout: Layout,
    source: DiskId,
    window: mpsc::Sender<Entry>,
    /// The sends that have begun and are not confirmed. One that fails or is dropped stays in this count.
    unconfirmed: Arc<AtomicU64>,
    has_moved: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Entry {
    to: NodeId,
    fence: Fence,
    request: Request,
}

impl Copier {
    /// Sends the write that recreates one entry, if this store owns the key and another gains it. Give the same key as to
    /// [`Replicas::write`](crate::Replicas::write).
    ///
    /// It returns once the write is queued. Up to 64 writes or 4 MiB are under way at once, and each is repeated until it
    /// is confirmed. To slow a copy down, pause between calls.
    ///
    /// # Errors
    /// The request cannot be encoded, or the copy is no longer needed. The scan then does not count, whatever it returns.
    ///
    /// # Cancel safety
    /// If the future is dropped, the scan does not count, and is ordered again.
    pub async fn send<R: TypedRequest + Sync>(&self, key: impl AsRef<[u8]>, request: &R) -> Result<(), CopyError> {
        self.has_moved.store(true, Ordering::Relaxed);
        let hash = Placement::hash(key.as_ref());
        let targets = self.layout.copy_targets(self.source, hash);
        self.unconfirmed.fetch_add(targets.len() as u64, Ordering::Relaxed);
        if targets.is_empty() {
            // A scan of data in memory would otherwise never yield.
            tokio::task::coop::consume_budget().await;
            return Ok(());
        }
        let mut request = Request::of(request, SEND_TIMEOUT)?;
        // Copies need no order, and must not wait in the queue of the requests that do.
        request.order_key = None;
        for target in targets {
            let fence = Fence::new(&self.layout, target.disk, hash);
            let entry = Entry { to: target.name.clone(), fence, request: request.clone() };
            self.window.send(entry).await.map_err(|_closed| CopyError::Ended)?;
        }
        Ok(())
    }
}

pub(super) async fn run(state: Arc<State>) {
    while let Some(layout) = state.until(|| state.keeper.read().due_copy().cloned()).await {
        let version = layout.version();
        if state.during(version, copy_until_done(&state, &layout)).await.is_some() {
            state.update(|keeper| keeper.handle_copied(version));
        }
        state.report(Work::Copy, None);
    }
}

async fn copy_until_done(state: &State, layout: &Layout) {
    let mut pause = RETRY_MIN;
    while let Err(reason) = copy(state, layout).await {
        state.report(
            Work::Copy,
            Some(format!("this store cannot scan its data for a copy, and will try again: {reason}")),
        );
        sleep(pause).await;
        pause = RETRY_MAX.min(2 * pause);
    }
}

/// It also waits until the copier is dropped, in case the application has passed it to another task.
async fn copy(state: &State, layout: &Layout) -> Result<(), String> {
    let (window, entries) = mpsc::channel(IN_FLIGHT_MAX / 8);
    let unconfirmed = Arc::new(AtomicU64::new(0));
    let has_moved = Arc::<AtomicBool>::default();
    let copier = Copier {
        layout: layout.clone(),
        source: state.disk,
        window,
        unconfirmed: Arc::clone(&unconfirmed),
        has_moved: Arc::clone(&has_moved),
    };
    let sending = async {
        send_all(state, entries, &unconfirmed, &has_moved).await;
        Ok(())
    };
    let scan = async { tokio::try_join!(biased; state.hand_off(Handoff::Copy(copier)), sending) };
    state.watch(Work::Copy, &has_moved, scan).await?;
    match unconfirmed.load(Ordering::Relaxed) {
        0 => Ok(()),
        _ => Err("the handoff went on after a call of `Copier::send` had failed or was dropped".to_owned()),
    }
}

async fn send_all(state: &State, mut entries: mpsc::Receiver<Entry>, unconfirmed: &AtomicU64, has_moved: &AtomicBool) {
    let overdue = AtomicU64::new(0);
    let mut in_flight = FuturesUnordered::new();
    let mut bytes = 0;
    loop {
        let has_room = in_flight.len() < IN_FLIGHT_MAX && bytes < IN_FLIGHT_BYTES_MAX;
        tokio::select! {
            biased;
            Some(len) = in_flight.next() => {
                bytes -= len;
                has_moved.store(true, Ordering::Relaxed);
                unconfirmed.fetch_sub(1, Ordering::Relaxed);
                state.node.counts.copied.fetch_add(1, Ordering::Relaxed);
            }
            Some(entry) = entries.recv(), if has_room => {
                bytes += entry.request.body.len();
                in_flight.push(deliver(state, entry, &overdue));
            }
            else => return,
        }
    }
}

/// Returns the length of the entry once it is confirmed. `overdue` counts the entries that have been reported.
async fn deliver(state: &State, Entry { to, fence, request }: Entry, overdue: &AtomicU64) -> usize {
    let began = Instant::now();
    let mut pause = RESEND_MIN;
    let mut is_overdue = false;
    loop {
        let reason = match send_fenced(&state.node, &to, fence, request.clone()).await {
            Ok(Ok(_reply)) => break,
            Ok(Err(refusal)) => refusal.reason().to_owned(),
            Err(error) => display_chain(&error),
        };
        if began.elapsed() >= PATIENCE {
            overdue.fetch_add(u64::from(!is_overdue), Ordering::Relaxed);
            is_overdue = true;
            let abandon = format!("`cluster layout abandon --if-version {}`", fence.version);
            let text = format!("this store cannot copy to {to} ({reason}): restore {to}, or run {abandon}");
            state.report(Work::Copy, Some(text));
        }
        sleep(pause).await;
        pause = RESEND_MAX.min(2 * pause);
    }
    if is_overdue && overdue.fetch_sub(1, Ordering::Relaxed) == 1 {
        state.report(Work::Copy, None);
    }
    request.body.len()
}
