//! Reports the agent's state to its supervisor, as systemd expects with `Type=notify` and `WatchdogSec=`. Without
//! `NOTIFY_SOCKET`, nothing is sent.

use cluster_manager::Cluster;
use sd_notify::NotifyState;

/// Reports a change of the agent's state.
fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(target: "cluster::notify", %error, "cannot send the agent's status to NOTIFY_SOCKET");
    }
}

pub(crate) fn ready() {
    send(&[NotifyState::Ready]);
}

pub(crate) fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Reports that the agent is reloading, until it reports that it is [`ready`].
pub(crate) fn reloading() {
    // Older versions of systemd accept the state without the time.
    let since = NotifyState::monotonic_usec_now().ok();
    let states: Vec<NotifyState<'_>> = [NotifyState::Reloading].into_iter().chain(since).collect();
    send(&states);
}

/// Feeds the watchdog twice per interval while the node works. The node's own loop must answer, not only this task.
/// Never returns.
pub(crate) async fn feed_watchdog(cluster: &Cluster) {
    let Some(span) = sd_notify::watchdog_enabled() else { return std::future::pending().await };
    let mut turns = tokio::time::interval(span / 2);
    loop {
        turns.tick().await;
        if cluster.health().await.is_live() {
            send(&[NotifyState::Watchdog]);
        }
    }
}
