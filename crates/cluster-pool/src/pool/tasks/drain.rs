//! Closes a data link without losing data, once it winds down.
//!
//! Both sides send reports as datagrams: how many streams each has opened and seen, and whether any is open.
//! [`crate::link::drain`] has the rule for them. This file sends the reports, repeats them with back-off, and gives up
//! on a peer that stays silent.
//!
//! The link's task runs [`run_drain`] for every link but a control link. The peer's reports arrive through the
//! heartbeat, which reads the link's datagrams. The first of them also winds this side down, so either side can begin.
//! While this side has an open stream, the drain waits for it for as long as it takes. A shutdown sets its own timeout,
//! and then closes the link.

use std::time::Duration;

use cluster_transport::ConnectionError;
use tokio::time::Instant;

use crate::link::Link;

/// A report is repeated after two round trips, but not sooner than this: datagrams can be lost.
const RESEND_MIN: Duration = Duration::from_millis(10);
/// The longest interval between repetitions, for links that stay in use for long.
const RESEND_MAX: Duration = Duration::from_secs(1);
/// If the peer says nothing about the end for this long, the link is closed without its agreement. This is twice the
/// default of `[membership] pause` on a LAN, the longest pause of a member that is tolerated, but does not follow it.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Returns when the link has ended. For most of a link's life this only waits for it to wind down. `kind` is the first
/// byte of a report's datagram.
pub(crate) async fn run_drain(link: &Link, kind: u8) -> ConnectionError {
    link.winding_down().await;
    let mut resend_after = RESEND_MIN.max(2 * link.rtt());
    let (mut heard_at, mut last_sent) = (Instant::now(), None);
    loop {
        // The application may still hold streams that have ended. They would count as open for ever, so this stops
        // counting them.
        link.release_ended();
        if link.close_if_drained() {
            return ended(link);
        }
        if heard_at.elapsed() >= SILENCE_MAX && link.active_streams() == 0 {
            cluster_sites::reachable!(crate::sites::ENDED_WITHOUT_A_WORD);
            link.close(link.drain_code());
            return ended(link);
        }
        // Sent when it has changed, and again after the interval. Answering every answer would never end.
        let own = link.drain_report();
        if last_sent != Some(own)
            && let Err(error) = link.send_datagram(own.encode(kind))
        {
            return error;
        }
        last_sent = Some(own);
        tokio::select! {
            biased;
            // A report that has arrived since the last wait is not missed: this then returns at once.
            () = link.drain_report_received() => heard_at = Instant::now(),
            // What this side says changes when its last stream ends. `wait_idle` waits for that, whatever leases
            // remain.
            () = link.wait_idle(), if link.active_streams() > 0 => {}
            () = tokio::time::sleep(resend_after) => {
                resend_after = (resend_after * 2).min(RESEND_MAX);
                last_sent = None;
            }
        }
    }
}

/// The result for a link that this side has closed.
fn ended(link: &Link) -> ConnectionError {
    ConnectionError::ClosedHere { code: link.drain_code() }
}
