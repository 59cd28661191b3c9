//! The shutdown of a node: six phases, each with a time limit.

use std::net::SocketAddr;
use std::time::Duration;

use cluster_gossip::LeaveProgress;
use cluster_pool::internal::{PoolInternals, Renewal, anywhere};
use tokio::sync::oneshot;
use tokio::time::Instant as Moment;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

use super::Cluster;
use super::shutdown::{Phase, PhaseReport, ShutdownReport};
use crate::driver::Command;

/// The time that closing takes in addition to waiting for open streams. It is granted even if no time is left:
/// otherwise the peers would wait for the idle timeout, and the port would stay in use.
const CLOSING_GRACE: Duration = Duration::from_millis(500);

/// The time that a thread with nothing left to do needs to end.
const THREAD_GRACE: Duration = Duration::from_millis(100);

/// How long the voters get to confirm that this node's names are free. After that, the lease runs out by itself.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);

/// What the layers above do [before the node leaves](before_leaving).
#[derive(Debug, Default)]
pub(super) struct LastWork {
    is_due: CancellationToken,
    unfinished: TaskTracker,
}

/// # Stopping
impl Cluster {
    /// Leaves the cluster and ends everything, in six phases within `timeout`, plus up to 0.6 s for closing, which is
    /// always granted. A second call waits for the first and returns its report.
    ///
    /// Running handlers and open streams have all of `timeout` but its last half second, and senders learn the outcomes.
    /// So has the data of a stream that was finished, also if it has been dropped. If any of that is cut, the report is not
    /// clean. Queued messages go out first, and running handlers may call other members until they end.
    /// A stream that should not take so long can follow [`Context::winding_down`](cluster_pool::Context::winding_down).
    ///
    /// The shutdown waits until its timeout for a stream that the other end keeps open, or that has unread bytes. It
    /// also waits that long for a handler that goes on after its stream was finished and not cancelled.
    ///
    /// Call this before `std::process::exit`. Otherwise the others report the node as failed, and not as having left.
    /// A node that is still joining tells the seeds that it has reached, and waits for no other.
    ///
    /// First, this node's shards get up to half of `timeout` to move, a few at a time. In half of the rest, all
    /// remaining shards move at once, and the jobs that it [leads](Self::lead) end and hand their names over. So do not
    /// call this within such a job. A Raft leader hands over next, again in half of the rest. The shutdown also waits
    /// for handlers, so one that asks for it must spawn a task to do so.
    ///
    /// Then the [keys](Self::keys) that it has just written get up to a second to spread. Only linked members confirm
    /// them, so in a large cluster it waits until the last change is a second old.
    ///
    /// # Cancel safety
    /// Not safe: if the future is dropped half way, the rest is done when the handle is dropped.
    pub async fn shutdown(&self, timeout: Duration) -> ShutdownReport {
        self.end(timeout, None).await
    }

    /// As [`shutdown`](Self::shutdown), but the node will return within `back_within`, for example after an upgrade.
    /// Until then it keeps its place: the others report `away` instead of `left`, [`placement`](Self::placement) and
    /// [`watch`](Self::watch) treat it as present, and messages to it wait. If it is not back in time, it is declared
    /// failed.
    ///
    /// `back_within` is counted in whole seconds, at least one. A generous value costs nothing unless the node does not
    /// return.
    ///
    /// # Cancel safety
    /// As [`shutdown`](Self::shutdown).
    pub async fn shutdown_to_restart(&self, back_within: Duration, timeout: Duration) -> ShutdownReport {
        self.end(timeout, Some(back_within)).await
    }

    /// Waits until the node has ended: by its [`shutdown`](Self::shutdown), or by itself.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn stopped(&self) {
        self.0.held.commands.closed().await;
    }

    /// Waits until this node's name turns out to belong to another live process that had it first, and returns that
    /// process's address. Otherwise, waits for ever. Any number of callers may wait.
    ///
    /// This node then stays out of the cluster, even when the name becomes free: shut it down, and start a new one.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn name_lost(&self) -> SocketAddr {
        *self.0.name_lost.wait().await
    }

    async fn end(&self, timeout: Duration, back_within: Option<Duration>) -> ShutdownReport {
        let mut slot = self.0.shutdown.lock().await;
        if let Some(report) = &*slot {
            return report.clone();
        }
        let span = tracing::info_span!("shutdown", node = %self.0.held.own.node);
        let report = anywhere(std::pin::pin!(self.run_phases(timeout, back_within).instrument(span))).await;
        *slot = Some(report.clone());
        report
    }

    async fn run_phases(&self, timeout: Duration, back_within: Option<Duration>) -> ShutdownReport {
        // More than a year counts as a year, because some clocks would overflow.
        let deadline = Moment::now() + timeout.min(Duration::from_secs(365 * 24 * 60 * 60));
        self.0.held.pool.stopping().cancel();
        let cut_before = self.0.held.pool.cut_streams();
        let servers = &self.0.held.leading.servers;
        let dropped_before = servers.total(|stats| stats.states_dropped);
        let _ =
            tokio::time::timeout(deadline.saturating_duration_since(Moment::now()) / 2, self.0.held.leading.drain())
                .await;
        self.0.held.leading.stop();
        // A job that does not end keeps its name until the lease has run out.
        let half = deadline.saturating_duration_since(Moment::now()) / 2;
        let _ = tokio::time::timeout(half, self.0.held.leading.resigned()).await;
        let _ = tokio::time::timeout(RELEASE_TIMEOUT.min(half / 2), self.0.held.leading.released()).await;
        // After the shards and jobs, which may still have needed what it ends.
        let LastWork { is_due, unfinished } = &self.0.last_work;
        is_due.cancel();
        unfinished.close();
        let _ = tokio::time::timeout(deadline.saturating_duration_since(Moment::now()) / 2, unfinished.wait()).await;
        // Members take no more keys from a node that has left.
        let _ =
            tokio::time::timeout(deadline.saturating_duration_since(Moment::now()) / 2, self.0.held.keys.flush()).await;
        // Before the others learn that this node leaves: the state file must keep the members that are there now.
        self.0.held.peer_cache.finish();
        let shards_dropped = servers.total(|stats| stats.states_dropped + stats.states_held) - dropped_before;
        if shards_dropped > 0 {
            tracing::warn!(shards = shards_dropped, "the shutdown drops the state of shards");
        }
        let mut report = ShutdownReport { shards_dropped, ..ShutdownReport::default() };
        for phase in Phase::ALL {
            let started = Moment::now();
            let limit = phase.limit().map_or(deadline, |limit| deadline.min(started + limit));
            let (mut ok, acks) = self.run_phase(phase, limit, back_within).await;
            // Their links may have ended in an earlier phase.
            let streams = self.0.held.pool.cut_streams() - cut_before;
            if phase == Phase::Connections && streams > 0 {
                tracing::warn!(streams, "the data of finished streams may not have arrived before the shutdown ended");
                ok = false;
            }
            let took = started.elapsed();
            tracing::info!(phase = phase.as_str(), ?took, ok, "shutdown phase");
            report.phases.push(PhaseReport { phase, took, ok, acks });
        }
        report
    }

    async fn run_phase(
        &self,
        phase: Phase,
        limit: Moment,
        back_within: Option<Duration>,
    ) -> (bool, Option<(usize, usize)>) {
        match phase {
            Phase::Leave => {
                let (ok, progress) = self.announce_leave(limit, back_within).await;
                (ok, Some((progress.acknowledged, progress.asked)))
            }
            Phase::Gossip => {
                let (done, stopped) = oneshot::channel();
                self.0.held.searches.stop();
                self.0.held.renewal.iter().for_each(Renewal::stop);
                let stop = async {
                    if self.command(Command::Stop { done }).await.is_some() {
                        // An error means that the loop has already stopped.
                        let _ = stopped.await;
                    }
                };
                // At the same time: if a slow discovery delayed the stop command, the loop would run on.
                let renewal = async {
                    if let Some(renewal) = &self.0.held.renewal {
                        renewal.ended().await;
                    }
                };
                let both = async { tokio::join!(biased; stop, self.0.held.searches.ended(), renewal) };
                (tokio::time::timeout_at(limit, both).await.is_ok(), None)
            }
            // The health checker is part of the membership loop, which has already ended.
            Phase::Health => (true, None),
            Phase::Connections => (self.close_connections(limit).await, None),
            Phase::Registry => {
                self.0.held.registry.clear();
                (true, None)
            }
            Phase::Events => {
                self.0.held.registry.close();
                (true, None)
            }
        }
    }

    async fn announce_leave(&self, limit: Moment, back_within: Option<Duration>) -> (bool, LeaveProgress) {
        let (done, acknowledged) = oneshot::channel();
        let leave = async {
            self.command(Command::Leave { back_within, done }).await?;
            acknowledged.await.ok()
        };
        match tokio::time::timeout_at(limit, leave).await {
            Ok(Some(progress)) => (true, progress),
            Ok(None) => (true, LeaveProgress::default()),
            Err(_elapsed) => {
                cluster_sites::reachable!(crate::sites::LEAVE_CUT_SHORT);
                (false, self.leave_progress().await)
            }
        }
    }

    async fn leave_progress(&self) -> LeaveProgress {
        let (reply, progress) = oneshot::channel();
        let ask = async {
            self.command(Command::LeaveProgress { reply }).await?;
            progress.await.ok()
        };
        tokio::time::timeout(Duration::from_millis(100), ask).await.ok().flatten().unwrap_or_default()
    }

    /// Closes the links and ends the loop's thread.
    async fn close_connections(&self, limit: Moment) -> bool {
        let (pool, peers) = (self.0.held.pool.clone(), &self.0.held.peers);
        let now = Moment::now();
        let limit = limit.max(now + CLOSING_GRACE);
        let until = limit - CLOSING_GRACE;
        // A draining link takes nothing new, so the queues go first, for at most half of the time.
        peers.drain_own();
        let flushed = || async { tokio::join!(peers.own_flushed(), peers.flushed()) };
        let _in_time = tokio::time::timeout((until - now) / 2, flushed()).await;
        let queued = peers.totals().all.queued;
        let handled = async {
            pool.drain_inbound().await;
            peers.own_flushed().await;
            // Only for what handlers have sent meanwhile: the other messages have had their time.
            if peers.totals().all.queued > queued {
                peers.flushed().await;
            }
        };
        let _in_time = tokio::time::timeout_at(until, handled).await;
        let all_sent = peers.all().iter().all(|peer| !peer.is_connected() || peer.queue_size() == 0);
        peers.close_gracefully();
        // On the I/O thread, which runs the links' tasks.
        let (closed, closing) = oneshot::channel();
        self.0.held.spawner.spawn(Box::pin(async move {
            // The caller may have gone away; the pool closes all the same.
            let _ = closed.send(pool.close(until.saturating_duration_since(Moment::now())).await);
        }));
        // At the same time: a disk that hangs takes no time from the handlers.
        let (saved, handled, closed) = tokio::join!(
            tokio::time::timeout_at(limit, self.0.held.peer_cache.ended()),
            tokio::time::timeout_at(until, peers.own_flushed()),
            tokio::time::timeout_at(limit, closing),
        );
        peers.close();
        let ended = tokio::time::timeout_at(limit, peers.ended()).await;
        let clean = all_sent && saved.and(handled).and(ended).is_ok() && matches!(closed, Ok(Ok(true)));
        let taken = self.0.running.lock().take();
        let Some((release, running)) = taken else { return clean };
        // The loop may have already ended.
        let _ = release.send(());
        // The loop has nothing left to do, so it gets this time even if the limit is reached.
        let limit = limit.max(Moment::now() + THREAD_GRACE);
        clean & tokio::time::timeout_at(limit, running.ended()).await.unwrap_or(false)
    }
}

/// Returns a future that runs `work` during a shutdown, after the shards and jobs have ended, and while the node is
/// still a member. The shutdown waits for up to half of its remaining time until that future completes or is dropped.
pub fn before_leaving<F: Future>(cluster: &Cluster, work: F) -> impl Future<Output = F::Output> + use<F> {
    let is_due = cluster.0.last_work.is_due.clone();
    cluster.0.last_work.unfinished.track_future(async move {
        is_due.cancelled().await;
        work.await
    })
}
