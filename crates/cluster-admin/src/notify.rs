//! Reports the agent's state to its supervisor, as systemd expects with `Type=notify` and `WatchdogSec=`. Without
//! `NOTIFY_SOCKET`, nothing is sent.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_manager::Cluster;
use sd_notify::NotifyState;

/// Whether this crate has told the supervisor that the process is up. If not, a reload must not say so either.
static IS_RUNNING: AtomicBool = AtomicBool::new(false);

/// Reports a change of the agent's state.
fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = send_to_abstract(states).unwrap_or_else(|| sd_notify::notify(states)) {
        tracing::warn!(%error, "cannot send the agent's status to NOTIFY_SOCKET");
    }
}

/// `None` unless the socket is an abstract one, whose name begins with `@`. `sd_notify` would take that for a path.
#[cfg(target_os = "linux")]
fn send_to_abstract(states: &[NotifyState<'_>]) -> Option<io::Result<()>> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::{SocketAddr, UnixDatagram};

    let addr = SocketAddr::from_abstract_name(std::env::var("NOTIFY_SOCKET").ok()?.strip_prefix('@')?);
    let message = String::from_iter(states.iter().map(|state| format!("{state}\n")));
    Some(addr.and_then(|addr| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &addr).map(drop)))
}

#[cfg(not(target_os = "linux"))]
const fn send_to_abstract(_: &[NotifyState<'_>]) -> Option<io::Result<()>> {
    None
}

pub(crate) fn ready() {
    IS_RUNNING.store(true, Ordering::Relaxed);
    send(&[NotifyState::Ready]);
}

pub(crate) fn stopping() {
    IS_RUNNING.store(false, Ordering::Relaxed);
    send(&[NotifyState::Stopping]);
}

/// Reports that the agent is reloading, until it reports that it has [`reloaded`].
pub(crate) fn reloading() {
    if !IS_RUNNING.load(Ordering::Relaxed) {
        return;
    }
    // Older versions of systemd accept the state without the time.
    let since = NotifyState::monotonic_usec_now().ok();
    let states: Vec<NotifyState<'_>> = [NotifyState::Reloading].into_iter().chain(since).collect();
    send(&states);
}

pub(crate) fn reloaded() {
    if IS_RUNNING.load(Ordering::Relaxed) {
        send(&[NotifyState::Ready]);
    }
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
