//! Looks for the owner of a shard that is not served. One small probe stands for all requests that wait on this node, so
//! an outage does not multiply the load.

use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::pool::peer::PeerError;
use cluster_manager::pool::transport::CloseCode;
use cluster_manager::types::internal::sync::Mutex;
use cluster_manager::{MessageError, NodeId};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::group::Group;
use crate::wire::{self, Answer, ProbeError, Purpose, Routed};

/// The pause between two attempts doubles up to this.
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// Well above the time for which a member holds a probe while it expects the shard.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) fn next_pause(pause: Duration) -> Duration {
    Doubling::new(Duration::from_millis(1), PAUSE_MAX).after(pause)
}

/// The time for which requests to a shard are held back.
#[derive(Clone)]
pub(super) struct Outage {
    reason: Arc<Mutex<String>>,
    /// Wakes the requests in the order in which they began to wait.
    end: CancellationToken,
}

impl Outage {
    pub(super) fn has_ended(&self) -> bool {
        self.end.is_cancelled()
    }

    pub(super) async fn ended(&self) {
        self.end.cancelled().await;
    }

    pub(super) fn reason(&self) -> String {
        self.reason.lock().clone()
    }
}

/// Dropping it ends the outage.
pub(super) struct Search {
    shard: u32,
    reason: Arc<Mutex<String>>,
    _end: DropGuard,
}

pub(super) async fn run_all(group: Arc<Group>, mut requested: mpsc::Receiver<Search>) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = running.next() => {}
            Some(search) = requested.recv() => running.push(search.run(&group)),
            // The handles are gone, but a server may still follow the group.
            else => std::future::pending().await,
        }
    }
}

impl Search {
    pub(super) fn new(shard: u32, reason: String) -> (Self, Outage) {
        let outage = Outage { reason: Arc::new(Mutex::new(reason)), end: CancellationToken::new() };
        (Self { shard, reason: Arc::clone(&outage.reason), _end: outage.end.clone().drop_guard() }, outage)
    }

    async fn run(self, group: &Group) {
        let mut pause = Duration::ZERO;
        loop {
            let missed = tokio::select! {
                biased;
                missed = self.probe(group) => missed,
                () = self.rerouted(group) => continue,
            };
            let Some(missed) = missed else { return };
            *self.reason.lock() = missed;
            pause = next_pause(pause);
            sleep(pause).await;
            if !self.has_waiting_requests() {
                return;
            }
        }
    }

    /// Besides the requests, this search and the shard's queue hold the reason.
    fn has_waiting_requests(&self) -> bool {
        Arc::strong_count(&self.reason) > 2
    }

    async fn rerouted(&self, group: &Group) {
        let expected = || group.table.lock().expected(self.shard).cloned();
        let before = expected();
        while expected() == before {
            sleep(PAUSE_MAX).await;
        }
    }

    /// Why the shard is not served; `None` if it is, or if only the requests themselves can find out.
    async fn probe(&self, group: &Group) -> Option<String> {
        let shard = self.shard;
        let cluster = group.cluster.upgrade()?;
        let Some(route) = group.table.lock().route(shard) else { return Some("no owner is known".into()) };
        let routed = Routed { fingerprint: group.fingerprint, shard, is_rescue: route.is_rescue, request: () };
        match wire::probe(&cluster, &route.to, group.channel, &Purpose::Locate(routed), PROBE_TIMEOUT).await {
            Ok(Answer::Done(())) => {
                group.table.lock().handle_owner(shard, &route.to);
                None
            }
            Ok(Answer::Elsewhere(owner)) => Some(redirect(group, shard, &route.to, owner)),
            Err(ProbeError::NotOpened(error)) => note_error(group, shard, &route.to, &error).then(|| error.to_string()),
            Err(ProbeError::Timeout) => {
                group.table.lock().handle_silence(shard, &route.to);
                Some(format!("{} does not answer", route.to))
            }
            Err(ProbeError::Unanswered) => {
                let mut table = group.table.lock();
                // The next request has to ask for the rescue instead.
                if route.is_rescue
                    && let Some(owner) = table.expected(shard).cloned()
                {
                    table.handle_silence(shard, &owner);
                }
                None
            }
        }
    }
}

/// Tells the table that a member does not serve a shard, and returns that in words.
pub(super) fn redirect(group: &Group, shard: u32, from: &NodeId, owner: Option<String>) -> String {
    let owner = owner.and_then(|owner| owner.parse().ok());
    group.table.lock().handle_redirect(shard, from, owner.as_ref());
    format!("{from} has not got its lease, or has not loaded it; see its health")
}

/// Tells the table of an error, and returns whether the member was not there to take the request.
pub(super) fn note_error(group: &Group, shard: u32, from: &NodeId, error: &MessageError) -> bool {
    let is_silent = matches!(
        error,
        MessageError::Peer(
            PeerError::Timeout { .. }
                | PeerError::NotConnected { .. }
                | PeerError::Unwritten { .. }
                | PeerError::BreakerOpen { .. }
        )
    );
    if is_silent {
        group.table.lock().handle_silence(shard, from);
    }
    let is_absent = error.is_unreachable()
        || matches!(
            error,
            MessageError::Peer(PeerError::Refused { code: CloseCode::UNSUPPORTED | CloseCode::DRAINING, .. })
        );
    if is_absent {
        group.table.lock().handle_redirect(shard, from, None);
    }
    is_absent
}
