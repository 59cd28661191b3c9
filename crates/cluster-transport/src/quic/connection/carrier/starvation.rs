//! Takes writes off a carrier that begins slowly although records wait.
//!
//! Linux sizes a connection's share of the interface's queue by its least round trip, so one that begins behind another
//! flow stays at a tenth of that flow's rate. UDP gets its full share, and costs little at such rates.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{BATCH_LEN, Carrier};

/// A writer has filled its carrier after so long.
const FILLED_AFTER: Duration = Duration::from_millis(50);
const WAITING_MAX: Duration = Duration::from_millis(200);

/// 32 Mbit/s over both spans.
const FAST_LEN: u64 = 1 << 20;

/// Each further attempt slows the writer again.
const AVOIDED_FOR: Duration = Duration::from_mins(1);

/// Bytes since the link began.
#[derive(Debug, Clone, Copy)]
struct Progress {
    sealed: u64,
    acknowledged: u64,
    over_udp: u64,
}

impl Progress {
    fn of(carrier: &Carrier) -> Self {
        let (sealed, acknowledged) = carrier.sender.lens();
        Self { sealed, acknowledged, over_udp: carrier.connection.stats().udp_tx.bytes }
    }
}

/// Returns if the carrier should end, which sends its records again over QUIC. The small requests of a shared link would
/// wait for those, so its records drain over TCP instead.
pub(super) async fn watch(carrier: &Carrier) {
    loop {
        until_starved(carrier).await;
        carrier.sender.avoid_for(AVOIDED_FOR);
        if carrier.is_transfer.load(Ordering::Relaxed) {
            return;
        }
        tracing::debug!(addr = %carrier.connection.remote_address(), "the carrier is starved: large writes go over UDP");
        carrier.all.tasks.sleep(AVOIDED_FOR).await;
    }
}

/// A stream may begin to write at any time. Once a carrier has been fast, it keeps its share.
async fn until_starved(carrier: &Carrier) {
    loop {
        let first = Progress::of(carrier);
        carrier.all.tasks.sleep(FILLED_AFTER).await;
        let filled = Progress::of(carrier);
        carrier.all.tasks.sleep(WAITING_MAX).await;
        let now = Progress::of(carrier);
        if now.acknowledged - first.acknowledged >= FAST_LEN {
            return std::future::pending().await;
        }
        if is_starved(first, filled, now) {
            return;
        }
    }
}

const fn is_starved(first: Progress, filled: Progress, now: Progress) -> bool {
    let has_backlog = filled.sealed - filled.acknowledged >= BATCH_LEN as u64 && filled.sealed > now.acknowledged;
    // The link's earlier writes may still be leaving over UDP, and take the path from their own carrier.
    let moved = (now.acknowledged - first.acknowledged) + (now.over_udp - first.over_udp);
    has_backlog && moved < FAST_LEN
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn kib(sealed: u64, acknowledged: u64, over_udp: u64) -> Progress {
        Progress { sealed: sealed << 10, acknowledged: acknowledged << 10, over_udp: over_udp << 10 }
    }

    #[test]
    fn only_a_carrier_that_is_slow_while_many_records_wait_is_starved() {
        let first = kib(0, 0, 0);
        assert!(is_starved(first, kib(800, 50, 0), kib(1_000, 250, 0)));
        assert!(!is_starved(first, kib(250, 0, 0), kib(500, 250, 0)), "its writer is slow");
        assert!(!is_starved(first, kib(1_500, 200, 0), kib(2_500, 1_024, 0)), "it has 32 Mbit/s");
        assert!(!is_starved(first, kib(800, 50, 200), kib(1_000, 250, 900)), "its own link fills the path");
        assert!(!is_starved(first, kib(64, 0, 0), kib(192, 0, 0)), "a few calls have met a pause");
    }
}
