//! Renews a node's *leases*, its rights to own shards: sends its heartbeats to the store, and passes on what follows
//! from the answers.
//!
//! A *heartbeat* renews the node's *row* in the store's membership table, and claims and releases shards for all
//! groups. Its answer is a *ruling*. The `Registration` decides what both mean, and this loop adds the I/O, the timers
//! and the back-off.
//!
//! Only one heartbeat is in flight at a time. The *terms*, this node's leases, count from the sending of the last one
//! that succeeded, so they expire before another node may evict the row.
//!
//! The others see each heartbeat that arrives, whether or not its answer does. So a node whose terms have expired
//! sends none until the store has answered a call without effect. Otherwise it would keep shards that it cannot serve.
//!
//! A term lasts for the *failure timeout*, the longest pause of a process that the cluster tolerates. The *session*
//! renews and ends all terms of a row together. `Ruling::previous` is the *beat*, a rising number, that the row had
//! before, and is `None` if the row is gone. A *life* is the id of one run of a process.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::failure::internal::Doubling;
use cluster_manager::internal::shards::{RenewalStart, ShardHost};
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::shards::ShardGroup;
use cluster_manager::types::State as MemberState;
use cluster_manager::{Cluster, MemberInfo};
use cluster_sites::planted;
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::claims::Lease;
use super::context::{ArbiterContext, State};
use super::departures::Departures;
use super::health::Cause;
use super::paths::Paths;
use super::registration::Loss;
use crate::store::calls::{bounded_by, check_count};
use crate::store::{Heartbeat, Ruling, Store};

/// A shutdown waits this long for the store. If the row stays, the others evict it on hearing that the node has left.
const DEREGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct HeartbeatLoop {
    context: Arc<ArbiterContext>,
    store: Arc<dyn Store>,
    /// The first group's host, which has the wall clock and tells when the node shuts down.
    host: Arc<ShardHost>,
    /// `None` unless the last heartbeat has failed.
    retry: Option<Retry>,
    /// When the terms expire, unless a heartbeat renews them.
    terms_end: Instant,
    /// Until when the last answer to a call without effect allows heartbeats after that.
    checked_until: Instant,
    /// When to read the node's health again, for the fingerprints of rotated tokens and for `announced`.
    health_due: Instant,
    /// Which shards the members said that they serve, until the next ruling has been compared with that.
    announced: Option<Vec<ShardGroup>>,
    departures: Departures,
}

#[derive(Clone, Copy)]
struct Retry {
    at: Instant,
    pause: Duration,
}

impl HeartbeatLoop {
    pub(super) fn new(context: Arc<ArbiterContext>, store: Arc<dyn Store>, host: Arc<ShardHost>) -> Self {
        let now = Instant::now();
        Self {
            departures: Departures::new(context.timing),
            context,
            store,
            host,
            retry: None,
            terms_end: now,
            checked_until: now,
            health_due: now,
            announced: None,
        }
    }

    /// Runs until a shutdown has moved all shards.
    pub(super) async fn run(mut self) {
        while self.until_due().await {
            self.maintain().await;
            if self.must_check() {
                self.check().await;
            } else if self.beat().await.is_none() {
                break;
            }
        }
        self.context.state().session.end();
        let last = self.context.state().registration.deregistration();
        if let Err(error) = bounded_by(DEREGISTRATION_TIMEOUT, self.store.arbitrate(&last)).await {
            tracing::warn!(node = %self.context.node, problem = display_chain(&error), "this node's row stays in the store");
        }
    }

    /// Waits until a heartbeat is due. Returns false instead once the node shuts down and has no shard left.
    async fn until_due(&self) -> bool {
        loop {
            let is_draining = self.host.draining().now_or_never().is_some();
            if is_draining && self.context.state().registration.claims.is_idle() {
                return false;
            }
            let due = self.retry.map_or_else(|| self.context.state().registration.next_heartbeat(), |retry| retry.at);
            // A timer would add a millisecond to each move.
            if due <= Instant::now() {
                return true;
            }
            tokio::select! {
                biased;
                () = self.host.draining(), if !is_draining => {}
                () = sleep_until(due) => return true,
                () = self.context.has_work.notified() => self.refresh(),
                never = self.watch_expiry() => never,
            }
        }
    }

    /// Reconciles between two heartbeats, so that one heartbeat can both evict an ended process and claim its shards.
    fn refresh(&self) {
        if let Some(cluster) = self.context.cluster.upgrade() {
            self.reconcile(&cluster, &mut self.context.state());
        }
    }

    /// Makes the node unready if its terms expire in the middle of a call or a pause. Never returns.
    async fn watch_expiry<T>(&self) -> T {
        sleep_until(self.terms_end).await;
        loop {
            let has_expired = !self.context.state().session.is_valid();
            if has_expired {
                self.refresh();
            }
            sleep(self.context.timing.short_interval()).await;
        }
    }

    /// Reads the node's health and forgets departed members, when either is due.
    async fn maintain(&mut self) {
        let Some(cluster) = self.context.cluster.upgrade() else { return };
        let now = Instant::now();
        if now >= self.health_due {
            self.health_due = now + self.context.timing.budget;
            let health = cluster.health().await;
            self.announced = Some(health.shards);
            self.context.state().registration.description.tokens = health.tokens;
        }
        let due = self.departures.update(now, &mut self.context.state().registration, || cluster.members());
        for member in due {
            // Forgetting fails if the member has just come back, and then it should stay.
            let _ = cluster.membership().forget(&member).await;
        }
    }

    async fn bounded<T>(&self, call: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::select! {
            biased;
            outcome = bounded_by(self.context.timing.call_timeout(), call) => outcome,
            never = self.watch_expiry() => never,
        }
    }

    fn must_check(&self) -> bool {
        let has_lapsed = self.retry.is_some() && Instant::now() >= self.terms_end.max(self.checked_until);
        has_lapsed && !planted!(KeepsUnservedShards)
    }

    /// Makes a call without effect. If the store answers in time, a heartbeat is due at once.
    async fn check(&mut self) {
        match self.bounded(self.store.arbitrate(&Heartbeat::default())).await {
            // This allows several heartbeats, or a store that fails every second call would fail them all.
            Ok(_) => self.checked_until = Instant::now() + self.context.timing.late(),
            Err(error) => {
                let context = Arc::clone(&self.context);
                self.handle_failure(&mut context.state(), &error);
                self.refresh();
            }
        }
    }

    /// Sends one heartbeat and handles its outcome. Returns `None` if the node is gone.
    async fn beat(&mut self) -> Option<()> {
        let context = Arc::clone(&self.context);
        let paths = Paths::now(&context.cluster.upgrade()?, &context.state().suspects);
        let heartbeat = context.state().registration.heartbeat(Instant::now(), self.host.wall_clock_ms(), &paths);
        let start = context.state().session.begin_renewal();
        let call = async { self.store.arbitrate(&heartbeat).await.and_then(|ruling| validate(&heartbeat, ruling)) };
        let sent = Instant::now();
        let outcome = self.bounded(call).await;
        if outcome.is_ok() {
            self.terms_end = sent + self.context.timing.budget;
        }
        let cluster = context.cluster.upgrade()?;
        let state = &mut *context.state();
        match outcome {
            Ok(ruling) => self.handle_ruling(state, &heartbeat, &ruling, start),
            Err(error) => self.handle_failure(state, &error),
        }
        self.reconcile(&cluster, state);
        if let Some(announced) = self.announced.take_if(|_| self.retry.is_none()) {
            report_strangers(&cluster, state, &announced);
        }
        Some(())
    }

    fn handle_ruling(&mut self, state: &mut State, sent: &Heartbeat, ruling: &Ruling, start: RenewalStart) {
        let now = Instant::now();
        self.retry = None;
        state.store_failure = None;
        // The session is renewed before a grant can begin a term. If the row turns out to be lost, all terms end below.
        if ruling.previous.is_some() {
            state.session.renew(start);
        }
        let grant = |token| Lease { session: Arc::clone(&state.session), token };
        match state.registration.handle_ruling(now, sent, ruling, grant) {
            Ok(gone) => {
                for description in gone {
                    tracing::info!(node = %self.context.node, member = description.name, "a node has left the store's rows");
                    self.departures.add(now, description.life);
                }
            }
            Err(loss) => self.replace_row(state, loss),
        }
    }

    fn handle_failure(&mut self, state: &mut State, error: &io::Error) {
        // The first pause is short, because only one connection may have failed.
        let backoff = Doubling::new(self.context.timing.least_interval(), self.context.timing.interval());
        let pause = backoff.after(self.retry.map_or(Duration::ZERO, |retry| retry.pause));
        self.retry = Some(Retry { at: Instant::now() + pause, pause });
        let problem = display_chain(error);
        if state.store_failure.replace(problem.clone()).is_none() {
            tracing::warn!(node = %self.context.node, problem, "a heartbeat has failed");
        }
    }

    fn replace_row(&self, state: &mut State, loss: Loss) {
        let cause = match loss {
            Loss::Evicted => "the other nodes have evicted it, because its heartbeat stood still",
            Loss::StoreWentBack => "the store has lost its last heartbeats",
            Loss::Partition => "it does not reach all other servers, and they go on without it",
            Loss::GroupTaken => "one of its groups has gone to voters or to another cluster",
        };
        tracing::warn!(node = %self.context.node, cause, "this node gives up all its shards, and applies again");
        std::mem::replace(&mut state.session, Arc::new(self.context.host.session())).end();
        state.registration.replace_row(Instant::now());
    }

    /// Decides what the row should say, and tells the groups, health and the loop that joins.
    fn reconcile(&self, cluster: &Cluster, state: &mut State) {
        let now = Instant::now();
        let paths = Paths::now(cluster, &state.suspects);
        let are_rows_current = self.retry.is_none() && state.session.is_valid();
        if are_rows_current && let Err(loss) = state.registration.decide(now, &paths) {
            self.replace_row(state, loss);
        }
        // A new row's session is invalid until the first answer, which is no fault of the store.
        let is_silent = state.store_failure.is_some() || !state.registration.is_new();
        let mut cause = (is_silent && !state.session.is_valid()).then(|| Cause::silent(state.store_failure.as_deref()));
        for (id, group) in &mut state.groups {
            let obstacle = state.registration.obstacle(*id, &paths);
            let refusal =
                obstacle.map(|obstacle| Cause::of(&obstacle, &group.name, state.join_failure.as_deref(), cluster));
            let has_access_changed = group.refusal.is_some() != refusal.is_some();
            group.refusal = refusal.as_ref().map(|cause| cause.text.clone());
            cause = cause.or(refusal);
            if has_access_changed {
                group.changed.notify_one();
            }
        }
        state.update_servers(cluster);
        state.health.show_obstacle(cause);
        state.health.show_outsider(state.registration.outsider(now, &paths), &state.registration.description);
        state.seeds = if are_rows_current { state.registration.seeds(&paths) } else { Vec::new() };
        if !state.seeds.is_empty() {
            self.context.has_seeds.notify_one();
        }
        state.diallers = state.registration.diallers(&paths);
        if !state.diallers.is_empty() {
            self.context.has_diallers.notify_one();
        }
    }
}

/// Tells health and the other members who serves one of this node's groups without being trusted. `announced` must be
/// older than the rows: a true server has its row before its first shard, so a newcomer is not mistaken for a stranger.
fn report_strangers(cluster: &Cluster, state: &mut State, announced: &[ShardGroup]) {
    let mut first = None;
    for group in state.groups.values().filter(|group| group.refusal.is_none() && !group.allowlist.is_replaced()) {
        let servers = announced.iter().filter(|it| it.name == group.name).flat_map(|it| &it.members);
        let owners = servers.filter(|it| it.owned > 0).filter_map(|it| cluster.member(it.node.as_str()));
        let is_stranger = |owner: &MemberInfo| owner.state == MemberState::Alive && !group.allowlist.trusts(owner);
        let strangers = Vec::from_iter(owners.filter(is_stranger));
        group.allowlist.announce_strangers(&strangers);
        first = first.or_else(|| Some((strangers.into_iter().next()?, group.name.as_str())));
    }
    state.health.show_stranger(first);
}

/// Turns a ruling that does not fit its heartbeat into an error, since the store may be a user's own.
fn validate(sent: &Heartbeat, ruling: Ruling) -> io::Result<Ruling> {
    // The row was evicted, so the store has done nothing else.
    if ruling.previous.is_none() && !sent.is_new {
        return Ok(ruling);
    }
    if ruling.previous.is_some_and(|previous| previous >= sent.beat) {
        return Err(io::Error::other("it has ignored a heartbeat, because the row has a later one"));
    }
    check_count(&ruling.tokens, sent.claimed.len())?;
    check_count(&ruling.arbiters, sent.asked.len())?;
    if sent.is_new && !ruling.rows.as_ref().is_some_and(|rows| rows.contains_key(&sent.id)) {
        return Err(io::Error::other("it has not returned the row of a new node"));
    }
    Ok(ruling)
}
