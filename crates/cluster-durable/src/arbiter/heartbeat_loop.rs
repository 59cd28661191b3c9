//! Sends a node's heartbeats, one at a time, and passes on what follows from the answers.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::pool::in_words;
use cluster_manager::shards::{RenewalStart, ShardHost};
use cluster_manager::types::State as MemberState;
use cluster_manager::{Cluster, NodeId};
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::context::{ArbiterContext, State};
use super::description::Description;
use super::health::Cause;
use super::paths::Paths;
use super::registration::Loss;
use crate::store::calls::{bounded_by, check_count};
use crate::store::{Heartbeat, Ruling, Store};

/// Users' log filters name this target, so it does not follow the module's path.
const LOG_TARGET: &str = "cluster_durable::arbiter::heart";

/// A shutdown waits this long for the store. Without it, the others evict the row when they hear that the node has left.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);

/// A generated name never returns. So a failed member is forgotten this many pause budgets after its row has gone.
const BUDGETS_TO_FORGET: u32 = 10;

pub(super) struct HeartbeatLoop {
    context: Arc<ArbiterContext>,
    store: Arc<dyn Store>,
    /// That of any group.
    host: Arc<ShardHost>,
    /// When the last heartbeat failed, and the pause after it.
    outage: Option<(Instant, Duration)>,
    /// Unless a heartbeat renews them.
    terms_end: Instant,
    tokens_due: Instant,
    /// With the time at which each is forgotten.
    departed: VecDeque<(Instant, Description)>,
}

impl HeartbeatLoop {
    pub(super) fn new(context: Arc<ArbiterContext>, store: Arc<dyn Store>, host: Arc<ShardHost>) -> Self {
        let now = Instant::now();
        Self { context, store, host, outage: None, terms_end: now, tokens_due: now, departed: VecDeque::new() }
    }

    /// Runs until a shutdown has moved all shards.
    pub(super) async fn run(mut self) {
        while self.until_due().await {
            self.tidy().await;
            if self.beat().await.is_none() {
                break;
            }
        }
        let farewell = {
            let state = self.context.state();
            state.session.end();
            state.registration.farewell()
        };
        if let Err(error) = bounded_by(FAREWELL_TIMEOUT, self.store.arbitrate(&farewell)).await {
            tracing::warn!(target: LOG_TARGET, node = %self.context.node, problem = in_words(&error), "this node's row stays in the store");
        }
    }

    /// Returns false if the node is done instead.
    async fn until_due(&self) -> bool {
        loop {
            let is_draining = self.host.draining().now_or_never().is_some();
            let (due, is_idle) = {
                let registration = &self.context.state().registration;
                let due = self.outage.map_or_else(|| registration.next_heartbeat(), |(since, pause)| since + pause);
                (due, registration.claims.is_idle())
            };
            if is_idle && is_draining {
                return false;
            }
            // A timer would add a millisecond to each move.
            if due <= Instant::now() {
                return true;
            }
            tokio::select! {
                biased;
                () = self.host.draining(), if !is_draining => {}
                () = sleep_until(due) => return true,
                () = self.context.has_work.notified() => self.take_news(),
                never = self.show_lapse() => never,
            }
        }
    }

    /// Follows membership between two heartbeats, so that the shards of a process that has ended are claimed with its eviction.
    fn take_news(&self) {
        if let Some(cluster) = self.context.cluster.upgrade() {
            self.conclude(&cluster, &mut self.context.state());
        }
    }

    /// Terms run out in the middle of a call or a pause, and readiness must not wait for its end.
    async fn show_lapse<T>(&self) -> T {
        sleep_until(self.terms_end).await;
        loop {
            let has_lapsed = !self.context.state().session.is_valid();
            if has_lapsed {
                self.take_news();
            }
            sleep(self.context.timing.short_interval()).await;
        }
    }

    /// What needs no store, and is seldom due.
    async fn tidy(&mut self) {
        let Some(cluster) = self.context.cluster.upgrade() else { return };
        let now = Instant::now();
        // They change when a token is rotated.
        if now >= self.tokens_due {
            self.tokens_due = now + self.context.timing.budget;
            let tokens = cluster.health().await.tokens;
            self.context.state().registration.description.tokens = tokens;
        }
        let due = self.departed.partition_point(|(due, _)| *due <= now);
        for (_, Description { name, life, .. }) in Vec::from_iter(self.departed.drain(..due)) {
            let is_failed = |it: &cluster_manager::MemberInfo| it.life.get() == life && it.state == MemberState::Failed;
            let has_row = self.context.state().registration.peers.running().any(|peer| peer.description.life == life);
            if let Some(member) = cluster.member(&name).filter(|member| is_failed(member) && !has_row) {
                // It may just have come back.
                let _ = cluster.forget(&member.node).await;
            }
        }
    }

    /// `None` if the node is gone.
    async fn beat(&mut self) -> Option<()> {
        let (heartbeat, start) = {
            let (cluster, state) = (self.context.cluster.upgrade()?, &mut *self.context.state());
            let paths = Paths::now(&cluster, &state.doubts);
            (state.registration.heartbeat(Instant::now(), &|process| paths.to(process)), state.session.begin_renewal())
        };
        let call = async { self.store.arbitrate(&heartbeat).await.and_then(|ruling| checked(&heartbeat, ruling)) };
        let sent = Instant::now();
        let outcome = tokio::select! {
            biased;
            outcome = bounded_by(self.context.timing.call_timeout(), call) => outcome,
            never = self.show_lapse() => never,
        };
        if outcome.is_ok() {
            self.terms_end = sent + self.context.timing.budget;
        }
        let (context, cluster) = (Arc::clone(&self.context), self.context.cluster.upgrade()?);
        let state = &mut *context.state();
        match outcome {
            Ok(ruling) => self.handle_ruling(state, (&heartbeat, &ruling), start),
            Err(error) => self.handle_failure(state, &error),
        }
        self.conclude(&cluster, state);
        Some(())
    }

    fn handle_ruling(&mut self, state: &mut State, (sent, ruling): (&Heartbeat, &Ruling), start: RenewalStart) {
        let (now, session) = (Instant::now(), Arc::clone(&state.session));
        self.outage = None;
        state.store_failure = None;
        // Before a term can begin. If the row turns out to be lost, all terms end below.
        if ruling.previous.is_some() {
            session.renew(start);
        }
        match state.registration.handle_ruling(now, (sent, ruling), |token| (Arc::clone(&session), token)) {
            Ok(gone) => {
                let due = now + BUDGETS_TO_FORGET * self.context.timing.budget;
                for description in gone {
                    tracing::info!(target: LOG_TARGET, node = %self.context.node, member = description.name, "a node has left the store's rows");
                    self.departed.push_back((due, description));
                }
            }
            Err(loss) => self.begin_anew(state, loss),
        }
    }

    fn handle_failure(&mut self, state: &mut State, error: &io::Error) {
        let timing = self.context.timing;
        // The first failure may be that of one connection.
        let longer = |(_, pause): (Instant, Duration)| (2 * pause).min(timing.interval());
        self.outage = Some((Instant::now(), self.outage.map_or(timing.least_interval(), longer)));
        state.registration.handle_failure();
        let problem = in_words(error);
        if state.store_failure.replace(problem.clone()).is_none() {
            tracing::warn!(target: LOG_TARGET, node = %self.context.node, problem, "a heartbeat has failed");
        }
    }

    fn begin_anew(&self, state: &mut State, loss: Loss) {
        let cause = match loss {
            Loss::Evicted => "the other nodes have evicted it, because its heartbeat stood still",
            Loss::StoreWentBack => "the store has lost its last heartbeats",
            Loss::Partition => "it does not reach all other servers, and they go on without it",
            Loss::GroupTaken => "one of its groups has gone to voters or to another cluster",
        };
        tracing::warn!(target: LOG_TARGET, node = %self.context.node, cause, "this node gives up all its shards, and applies anew");
        std::mem::replace(&mut state.session, Arc::new(self.context.host.session())).end();
        state.registration.begin_anew(Instant::now());
    }

    /// Decides what the row should say, and tells the groups, health and the loop that joins.
    fn conclude(&self, cluster: &Cluster, state: &mut State) {
        let (now, paths) = (Instant::now(), Paths::now(cluster, &state.doubts));
        let path = |process: &Description| paths.to(process);
        let are_rows_current = self.outage.is_none() && state.session.is_valid();
        if are_rows_current && let Err(loss) = state.registration.decide(now, &path) {
            self.begin_anew(state, loss);
        }
        let is_silent = state.store_failure.is_some() || !state.registration.is_new();
        let mut cause = (is_silent && !state.session.is_valid()).then(|| Cause::silent(state.store_failure.as_deref()));
        for (id, group) in &mut state.groups {
            let obstacle = state.registration.obstacle(*id, &path);
            let refusal = obstacle.map(|obstacle| Cause::of(&obstacle, &group.name, state.join_failure.as_deref()));
            let has_access_changed = group.refusal.is_some() != refusal.is_some();
            group.refusal = refusal.as_ref().map(|cause| cause.text.clone());
            cause = cause.or(refusal);
            let servers = state.registration.servers(*id).filter_map(|name| name.parse::<NodeId>().ok());
            // Without the store, this node still passes requests on to those that say that they serve.
            let servers = state.session.is_valid().then(|| servers.collect());
            if std::mem::replace(&mut group.servers, servers) != group.servers || has_access_changed {
                group.changed.notify_one();
            }
        }
        state.health.show_obstacle(cause);
        state.health.show_outsider(state.registration.outsider(now, &path), &state.registration.description);
        state.seeds = if are_rows_current { state.registration.seeds(&path) } else { Vec::new() };
        if !state.seeds.is_empty() {
            self.context.has_seeds.notify_one();
        }
    }
}

fn checked(sent: &Heartbeat, ruling: Ruling) -> io::Result<Ruling> {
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
