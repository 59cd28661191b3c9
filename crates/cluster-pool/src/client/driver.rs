//! Connects the table of hosts to the clock, the pool and the resolver, and runs its dials and look-ups as tasks.
//!
//! The table is pure, so every event goes through [`Driver::update`], which then starts what the table has asked for.
//! Callers that wait for a host ask the table again whenever `changed` is notified.
//!
//! A caller must create its `notified()` future before it asks the table, or it could miss a change in between. The
//! table's lock is never held across an await, or while a task is spawned.
//!
//! Each `handle_*` method of the table reports one event, and ignores a host that has left the table meanwhile. Each
//! `Output::Dial` must be answered with one `handle_dialled`, and each `Output::LookUp` with one `handle_looked_up`:
//! the table has no timer, and begins no other until then.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use cluster_transport::{LinkClass, Spawner};
use cluster_types::internal::sync::Mutex;
use cluster_types::{Instant, NodeId, Seed};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::config::ConnectionConfig;
use super::error::ClientError;
use super::further_links::FurtherLinks;
use super::lifeline;
use super::need::Need;
use super::report::{AvoidReason, HostHealth};
use super::table::{Choice, Chosen, Found, HostId, HostTable, MemberHost, Output};
use crate::link::Link;
use crate::link::lifeline::LifelineState;
use crate::pool::{ConnectionPool, Lease, WeakPool, close_if_silent};
use crate::resolver::Resolver;

/// Longer than the system's resolver takes to give up. Without it, one that hangs would prevent all later look-ups.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Driver {
    /// Locked for one event or decision.
    table: Mutex<HostTable>,
    /// The table counts time from here.
    origin: tokio::time::Instant,
    /// The configured hosts, as they are looked up.
    names: Vec<String>,
    /// Weak, so that the tasks do not keep the pool of a dropped client open.
    pool: WeakPool,
    resolver: Arc<dyn Resolver>,
    pub(super) spawner: Arc<dyn Spawner>,
    holds_lifelines: bool,
    pub(super) further_links: Option<Arc<FurtherLinks>>,
    /// Notified when a dial, a look-up or a process has ended, or the members have changed.
    changed: Notify,
    /// Ends all tasks and waits.
    pub(super) closed: CancellationToken,
}

/// Returns a host to the table when it is dropped. The table counts a caller as a user of each host that its `Choice`
/// names, also of one that the caller only waits for.
struct HostUse<'a> {
    driver: &'a Arc<Driver>,
    id: HostId,
}

impl Drop for HostUse<'_> {
    fn drop(&mut self) {
        self.driver.update(|table, now| table.handle_returned(now, self.id));
    }
}

impl Driver {
    /// Looks up the configured hosts, and makes the table from them. Nothing is dialled yet.
    pub(super) async fn start(
        pool: &ConnectionPool,
        config: &ConnectionConfig,
        resolver: Arc<dyn Resolver>,
        spawner: Arc<dyn Spawner>,
        seed: Seed,
    ) -> Result<Arc<Self>, ClientError> {
        let found = look_up(&*resolver, &config.hosts).await?;
        Ok(Arc::new(Self {
            table: Mutex::new(HostTable::new(Instant::ORIGIN, config.rules(), seed, found)),
            origin: tokio::time::Instant::now(),
            names: config.hosts.clone(),
            pool: pool.downgrade(),
            resolver,
            spawner,
            holds_lifelines: config.lifelines,
            further_links: FurtherLinks::new(config, pool.downgrade()),
            changed: Notify::new(),
            closed: CancellationToken::new(),
        }))
    }

    pub(super) fn now(&self) -> Instant {
        Instant::ORIGIN + self.origin.elapsed()
    }

    /// Gives the table an event or a question, and does what it then asks for.
    pub(super) fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut HostTable, Instant) -> T) -> T {
        let now = self.now();
        let (result, outputs) = {
            let mut table = self.table.lock();
            (change(&mut table, now), table.take_outputs())
        };
        for output in outputs {
            match output {
                Output::Dial((id, addr)) => self.spawn(Arc::clone(self).dial(id, addr)),
                Output::LookUp => self.spawn(Arc::clone(self).look_up()),
                Output::Changed(host) => log_change(&host),
            }
        }
        result
    }

    /// Runs a task until the client is closed or dropped. If its runtime ends first, that closes the client, whose
    /// calls would otherwise wait for the task for ever.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let closed = self.closed.clone();
        let unfinished = closed.clone().drop_guard();
        self.spawner.spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = closed.cancelled() => {}
                () = task => drop(unfinished.disarm()),
            }
        }));
    }

    /// Waits until the table has chosen a host with a link. The caller then counts as a user of that host, and must
    /// call `handle_returned` once, as dropping a `ManagedConnection` does.
    pub(super) async fn connect(
        self: &Arc<Self>,
        pool: &ConnectionPool,
        preferred: Option<&NodeId>,
        tried: &[HostId],
        need: Need,
        deadline: Option<tokio::time::Instant>,
    ) -> Result<(Lease, Chosen), ClientError> {
        // A caller that asks in a loop must let the dials run.
        tokio::task::coop::consume_budget().await;
        let used = |id| HostUse { driver: self, id };
        let time_left = deadline.map(|deadline| deadline.saturating_duration_since(tokio::time::Instant::now()));
        let mut search = None;
        while !pool.is_draining() {
            let changed = self.changed.notified();
            let choice = self.update(|table, now| {
                // The search remembers, across the waits, when this caller began and which dials have failed since.
                let search =
                    search.get_or_insert_with(|| table.begin_search(now, preferred, tried, time_left).needing(need));
                table.choose(now, search)
            });
            match choice {
                Choice::Use(chosen) => {
                    if let Some(lease) = pool.lease(&chosen.node) {
                        let is_full = !matches!(need, Need::Requests(_) | Need::Node) && lease.is_at_stream_limit();
                        if is_full && search.as_mut().is_some_and(|search| search.note_full(chosen.host)) {
                            drop(used(chosen.host));
                            continue;
                        }
                        return Ok((lease, chosen));
                    }
                    // The link has ended or is draining, and the table does not know it yet. `host` returns the use
                    // that `choose` has counted.
                    let host = used(chosen.host);
                    self.update(|table, now| table.handle_link_end(now, host.id));
                }
                Choice::Wait { host, until } => {
                    let _waiting = host.map(used);
                    tokio::select! {
                        biased;
                        () = self.closed.cancelled() => break,
                        () = changed => {}
                        () = sleep_until_some(until.map(|until| self.origin + until.since(Instant::ORIGIN))) => {}
                    }
                }
                Choice::AllFailed => return Err(self.update(|table, _| table.exhausted())),
            }
        }
        Err(ClientError::Closed)
    }

    /// Returns when no dial is running, or the client is closed.
    pub(super) async fn dials_ended(self: &Arc<Self>) {
        loop {
            let changed = self.changed.notified();
            if !self.update(|table, _| table.is_dialling()) || self.closed.run_until_cancelled(changed).await.is_none()
            {
                return;
            }
        }
    }

    pub(super) fn set_members(self: &Arc<Self>, members: &[MemberHost]) {
        self.update(|table, now| table.handle_members(now, members));
        self.changed.notify_waiters();
    }

    /// Returns when a lifeline reports the end of the link's process. With a `member`, it also returns when the process
    /// at that host has left the followed members, and another host can take its calls.
    pub(super) async fn departure(self: &Arc<Self>, link: &Link, member: Option<HostId>) {
        loop {
            let changed = self.changed.notified();
            let has_left = |id| self.update(|table, now| table.should_leave(now, id));
            let has_ended = matches!(link.lifeline(), LifelineState::ProcessEnded | LifelineState::EndConfirmed);
            if has_ended || member.is_some_and(has_left) {
                return;
            }
            changed.await;
        }
    }

    /// Dials a host, and then waits for the end of its link, or until it leaves the table.
    async fn dial(self: Arc<Self>, id: HostId, addr: SocketAddr) {
        // Without the pool the client is gone, so the table needs no answer.
        let Some(pool) = self.pool.upgrade() else { return };
        // The pool limits the time of the dial. The lease is dropped at once, so that the link can become idle.
        let leased = pool.get_or_create_at(addr).await.inspect(|lease| self.watch_process(lease, addr));
        let result = leased.map(|lease| (lease.node().clone(), lease.life()));
        drop(pool);
        self.update(|table, now| table.handle_dialled(now, id, result.clone()));
        self.changed.notify_waiters();
        let Ok((node, life)) = result else { return };
        // A dial of the node's other address may replace the link, so only the lack of any usable link to this process
        // counts as its end. A link that is winding down accepts no new calls. `connect` may have reported the end
        // already; the table ignores the report unless it takes the host to be connected.
        while let Some(link) = self.link_to(&node).filter(|link| link.life() == life) {
            let changed = self.changed.notified();
            if !self.update(|table, _| table.contains(id)) {
                return;
            }
            tokio::select! {
                biased;
                _error = link.closed() => {}
                () = link.winding_down() => {}
                () = changed => {}
            }
        }
        self.update(|table, now| table.handle_link_end(now, id));
    }

    /// Holds a lifeline for as long as the link lasts, if both sides want one and it has none yet.
    fn watch_process(self: &Arc<Self>, link: &Link, addr: SocketAddr) {
        let Some(keys) = self.holds_lifelines.then(|| link.claim_lifeline()).flatten() else { return };
        let (driver, link) = (Arc::clone(self), link.clone());
        self.spawn(async move {
            if lifeline::wait_for_exit(&link, addr, &keys).await {
                link.note_process_ended();
                driver.update(|table, now| table.handle_process_end(now, &(link.node().clone(), link.life())));
                driver.changed.notify_waiters();
                close_if_silent(&link).await;
            }
        });
    }

    /// Every host. The table does not know of lifelines, so this adds them.
    pub(super) fn report(self: &Arc<Self>) -> Vec<HostHealth> {
        let mut hosts = self.update(|table, now| table.report(now));
        let Some(pool) = self.pool.upgrade().filter(|_| self.holds_lifelines) else { return hosts };
        for host in &mut hosts {
            let link = host.node.as_ref().and_then(|node| pool.current(LinkClass::Data, node));
            host.has_lifeline = link.is_some_and(|link| link.lifeline() == LifelineState::Held);
        }
        hosts
    }

    fn link_to(&self, node: &NodeId) -> Option<Link> {
        self.pool.upgrade()?.current(LinkClass::Data, node).filter(Link::is_usable)
    }

    async fn look_up(self: Arc<Self>) {
        let found = look_up(&*self.resolver, &self.names).await.unwrap_or_else(|error| {
            tracing::debug!(target: "cluster_pool::client", %error, "the addresses of the last look-up stay in use");
            // The table takes a result without addresses as a failure, and removes no host.
            Found::default()
        });
        self.update(|table, now| table.handle_looked_up(now, found));
        self.changed.notify_waiters();
    }
}

/// Returns at that time, if there is one.
pub(super) async fn sleep_until_some(time: Option<tokio::time::Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Resolves all names at once. Fails only if none has an address. A name whose look-up has failed keeps its old hosts
/// (`unanswered`), while one that is answered with no address loses them.
async fn look_up(resolver: &dyn Resolver, names: &[String]) -> Result<Found, ClientError> {
    let answers = join_all(names.iter().map(|name| resolve(resolver, name))).await;
    let mut found = Found::default();
    let mut failures = Vec::new();
    for (name, answer) in names.iter().zip(answers) {
        match answer {
            Ok(addrs) if addrs.is_empty() => failures.push(format!("{name}: it has no address")),
            Ok(addrs) => found.addrs.extend(addrs.into_iter().map(|addr| (name.clone(), addr))),
            Err(reason) => {
                failures.push(format!("{name}: {reason}"));
                found.unanswered.push(name.clone());
            }
        }
    }
    if found.addrs.is_empty() {
        return Err(ClientError::NothingFound { failures });
    }
    for failure in &failures {
        tracing::warn!(target: "cluster_pool::client", %failure, "a host cannot be looked up");
    }
    Ok(found)
}

async fn resolve(resolver: &dyn Resolver, name: &str) -> Result<Vec<SocketAddr>, String> {
    if let Ok(addr) = name.parse() {
        return Ok(vec![addr]);
    }
    // A panic would end the task, and so close the client. The block also covers one before the future is returned.
    let answer = AssertUnwindSafe(async { resolver.resolve(name).await }).catch_unwind();
    match tokio::time::timeout(LOOK_UP_TIMEOUT, answer).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(_panic)) => {
            tracing::error!(target: "cluster_pool::client", host = name, "the resolver has panicked: this look-up fails");
            Err("the resolver has panicked".to_owned())
        }
        Err(_elapsed) => Err(format!("no answer within {LOOK_UP_TIMEOUT:?}")),
    }
}

/// Logs that a host is avoided or in use again. Only a fault of the host is a warning.
fn log_change(HostHealth { host, addr, avoided_because, dial_error, .. }: &HostHealth) {
    match avoided_because {
        None => tracing::info!(target: "cluster_pool::client", %host, %addr, "a host is in use again"),
        Some(reason @ (AvoidReason::Departed | AvoidReason::Unlisted | AvoidReason::Marked)) => {
            tracing::info!(target: "cluster_pool::client", %host, %addr, %reason, "a host is avoided");
        }
        Some(reason) => {
            tracing::warn!(target: "cluster_pool::client", %host, %addr, %reason, error = dial_error.as_deref(), "a host is avoided");
        }
    }
}
