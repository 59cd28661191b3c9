//! One group's gateway to its store, which adds timeouts, reports to health, and the detection of stale reads.
//!
//! A *turn* is one key's handling of one request or message.
//!
//! A shard's *head* is its fencing token and the number of its last committed turn. A *proof* is the heads that the
//! answering server had during a read. Rows are discarded if their proof does not fit what the owner knows.
//!
//! A new call that serves requests or messages goes through `Database::call`, so that it ends and its failure is
//! reported. If the call reads a shard's rows, they also go through `Database::keep_current`.

pub(crate) mod call_slots;
pub(crate) mod clock_sync;
pub(crate) mod identity;
pub(crate) mod reader;
mod responsiveness;
pub(crate) mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use cluster_manager::Cluster;
use cluster_manager::internal::ClusterInternals;
use cluster_manager::pool::identity::internal::display_chain;
use cluster_manager::types::internal::sync::Mutex;
use cluster_sites::planted;
use tokio::time::Instant;

use super::health::monitor::{Monitor, Problem};
use super::scheduler::Time;
use super::shard::freshness::{Freshness, KnownHead};
use crate::encoding::format::millis;
use crate::settings::Settings;
use crate::store::calls::{TIMEOUT, bounded, check_count, is_timeout};
use crate::store::{
    Arbiter, Bytes, Commit, Found, Group, Head, Lookup, Message, Now, Page, Position, Proven, Scans, Selection, Store,
};
use crate::wire::Refusal;
use call_slots::CallSlot;
use clock_sync::ClockSync;
use identity::StoreIdentity;
use responsiveness::{LARGE_CALLS_FAIL, Responsiveness};

pub(crate) struct Database {
    store: Arc<dyn Store>,
    group: Group,
    pub(crate) identity: Arc<StoreIdentity>,
    /// Whether the cluster's voters grant the shards and their tokens. Otherwise the store does.
    has_voters: bool,
    answers: AtomicU64,
    /// The duration of the last call.
    latency_ms: AtomicU64,
    responsiveness: Mutex<Responsiveness>,
    clock: Arc<ClockSync>,
    monitor: Arc<Monitor>,
}

/// A failed call, which health shows already as a problem of the store.
pub(crate) struct CallError {
    pub(crate) problem: String,
    /// A locked table fails its own reads while other calls succeed, so no row may be blamed for a timeout.
    pub(crate) is_timeout: bool,
}

impl From<CallError> for String {
    fn from(error: CallError) -> Self {
        error.problem
    }
}

/// The heads that came with an answer, by shard.
type Heads = BTreeMap<u32, Head>;

/// Pairs an answer's heads with the shards that were asked for.
fn heads_of<T>(answer: &Proven<T>, shards: &[u32]) -> io::Result<Heads> {
    check_count(&answer.heads, shards.len())?;
    Ok(shards.iter().copied().zip(answer.heads.iter().copied()).collect())
}

impl Database {
    pub(crate) fn new(cluster: &Cluster, clock: Arc<ClockSync>, name: &str, group: Group, settings: &Settings) -> Self {
        let host = cluster.shard_host(name).expect("the shards have checked the name");
        Self {
            store: Arc::clone(clock.store()),
            clock,
            group,
            identity: Arc::new(StoreIdentity::announce(host, group.origin)),
            has_voters: settings.arbiter != Some(Arbiter::Store),
            answers: AtomicU64::new(0),
            latency_ms: AtomicU64::new(0),
            responsiveness: Mutex::new(Responsiveness::new(cluster.config().swim.budget.total())),
            monitor: Arc::new(Monitor::new(cluster, name)),
        }
    }

    pub(crate) fn monitor(&self) -> Arc<Monitor> {
        Arc::clone(&self.monitor)
    }

    pub(crate) const fn group(&self) -> Group {
        self.group
    }

    /// The bare store is for an operator's calls, whose failures and time say nothing of the group's health.
    pub(crate) fn store(&self) -> &dyn Store {
        &*self.store
    }

    /// Reads whole states for an operator. They have no proof, since this node need not own their shards.
    pub(crate) async fn unproven_states(&self, keys: &[String]) -> io::Result<Vec<Option<Bytes>>> {
        let lookups: Vec<_> = keys.iter().cloned().map(Lookup::State).collect();
        let found = self.store.read(self.group, &[], &lookups, usize::MAX).await?;
        Ok(found.rows.into_iter().map(Found::into_body).collect())
    }

    /// How many calls have succeeded. If the count rises between two failures, the store is not down.
    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub(crate) fn responsiveness(&self) -> MutexGuard<'_, Responsiveness> {
        self.responsiveness.lock()
    }

    /// Timers follow this node's wall clock. All other messages are *plain*, and follow the store's, which their
    /// senders share. The wall clock stands in for a store that does not tell its time.
    pub(crate) fn now(&self) -> Now {
        let timers = self.monitor.wall_clock_ms();
        Now { timers, plain: self.clock.read().unwrap_or(timers) }
    }

    pub(crate) fn time(&self) -> Time {
        let latency = Duration::from_millis(self.latency_ms.load(Ordering::Relaxed));
        Time { instant: Instant::now(), now: self.now(), latency }
    }

    /// Waits briefly until the store has room for a call. Gather the batch afterwards, and keep the slot during the call.
    pub(crate) async fn call_slot(&self) -> CallSlot {
        self.clock.call_slots.acquire().await
    }

    async fn call<T>(&self, what: &str, call: impl Future<Output = io::Result<T>>) -> Result<T, CallError> {
        let began = Instant::now();
        let outcome = bounded(call).await;
        let problem = self.note(what, began, outcome.as_ref().err());
        outcome.map_err(|error| CallError { problem: problem.unwrap_or_default(), is_timeout: is_timeout(&error) })
    }

    /// Records the end of a call. If the call has failed, this reports the problem and returns its text.
    pub(crate) fn note(&self, what: &str, began: Instant, error: Option<&io::Error>) -> Option<String> {
        self.latency_ms.store(millis(began.elapsed()), Ordering::Relaxed);
        let problem = error.map(|error| format!("the store cannot {what}: {}", display_chain(error)));
        self.responsiveness().handle_call(Instant::now(), began.elapsed(), problem.as_deref());
        if error.is_some_and(is_timeout) {
            self.responsiveness().doubt_large_calls();
        }
        let Some(problem) = problem else {
            self.answers.fetch_add(1, Ordering::Relaxed);
            return None;
        };
        self.monitor.report(Problem::StoreFails, &problem);
        Some(problem)
    }

    /// Whether the last call that has ended got no answer in time.
    pub(crate) fn is_silent(&self) -> bool {
        self.latency_ms.load(Ordering::Relaxed) >= millis(TIMEOUT)
    }

    /// Reports and refuses a request that has waited too long for a store that works.
    pub(crate) fn overloaded(&self) -> Refusal {
        let problem = "requests are refused, because more arrive than the store takes: see its load and its locks";
        self.monitor.report(Problem::Overloaded, problem);
        Refusal::Busy
    }

    pub(crate) fn report_lost_commits(&self) {
        let problem = "the store has lost commits that it had acknowledged, as after a restore or a fail-over to a lagging \
                       replica: check your data against the callers' records";
        self.monitor.report(Problem::StoreWentBack, problem);
    }

    /// A node must not date one message by its own clock and the next by the store's.
    async fn learn_clock(&self) -> Result<(), CallError> {
        if self.clock.read().is_none() {
            self.call("tell its time", self.clock.poll(&[], self.now())).await?;
        }
        Ok(())
    }

    /// Stores a new owner's fencing token, and returns the head as the last owner has left it.
    pub(crate) async fn fence(&self, shard: u32, token: u64) -> Result<Head, String> {
        if i64::try_from(token).is_err() {
            return Err(format!("the token {token} is too large for a store: the voters were given too high a floor"));
        }
        // The wrong database may be that of another cluster, whose owners the fence would stop.
        self.identity.check()?;
        let fence = self.call("record the new owner", self.store.fence(self.group, shard, token));
        let (found, learnt) = tokio::join!(biased; fence, self.learn_clock());
        let found = found.and_then(|found| learnt.map(|()| found))?;
        let group = &self.monitor.group;
        tracing::debug!(
            group,
            shard,
            token,
            former_token = found.token,
            sequence = found.sequence,
            "a shard is fenced"
        );
        if found.token >= token && !self.has_voters {
            return Err("the store knows a later owner".into());
        }
        if found.token >= token {
            return Err(format!(
                "the store is ahead of the voters; once no other cluster uses it, run `cluster recover` with \
                 `--token-floor {}`",
                self.highest_token().await.max(found.token)
            ));
        }
        self.identity.mark_in_use()?;
        Ok(found)
    }

    /// The highest token of all shards, since a lower floor would leave some down, or 0 if the call fails.
    async fn highest_token(&self) -> u64 {
        let shards = Vec::from_iter(0..self.group.shards);
        let answer = bounded(self.store.read(self.group, &shards, &[], 0)).await;
        answer.into_iter().flat_map(|answer| answer.heads).map(|head| head.token).max().unwrap_or(0)
    }

    /// Replaces each row whose shard's head is not current with `None`, and reconnects if the server is stale. `known`
    /// has an entry for each row, and `heads` one for each of their shards. Only a planted bug `trusts_all`.
    fn keep_current<T>(&self, rows: Vec<T>, known: &[KnownHead], heads: &Heads, trusts_all: bool) -> Vec<Option<T>> {
        let judge = |known: &KnownHead| if trusts_all { Freshness::Current } else { known.judge(heads[&known.shard]) };
        let all: Vec<_> = known.iter().map(judge).collect();
        if all.contains(&Freshness::Stale) {
            let problem = "a read was answered by a server that lacks acknowledged commits, and is repeated: look for a former \
                           primary that still runs, unless you have restored a backup";
            self.monitor.report(Problem::StoreStale, problem);
            self.store.reconnect();
        }
        rows.into_iter().zip(all).map(|(row, freshness)| (freshness == Freshness::Current).then_some(row)).collect()
    }

    /// Reads states and receipts. `known` has an entry for each look-up. An answer that is out of date is `None`. For a
    /// body of more than `len_max` bytes, the store may return only the length.
    pub(crate) async fn read(
        &self,
        known: &[KnownHead],
        lookups: &[Lookup],
        len_max: usize,
    ) -> Result<Vec<Option<Found>>, CallError> {
        let shards = Vec::from_iter(BTreeSet::from_iter(known.iter().map(|known| known.shard)));
        let read = async {
            let answer = self.store.read(self.group, &shards, lookups, len_max).await?;
            check_count(&answer.rows, lookups.len())?;
            Ok((heads_of(&answer, &shards)?, answer.rows))
        };
        let (heads, rows) = self.call("read", read).await?;
        Ok(self.keep_current(rows, known, &heads, planted!(TrustsStaleStates)))
    }

    /// Returns each shard's head afterwards, which shows whether its commit has applied.
    pub(crate) async fn commit(&self, commits: &[Arc<Commit>]) -> Result<Vec<Head>, String> {
        let commit = async {
            let heads = self.store.commit(self.group, commits).await?;
            check_count(&heads, commits.len()).map(|()| heads)
        };
        Ok(self.call("commit", commit).await?)
    }

    /// Reads due messages. `known` has an entry for each scan. A page that is out of date is `None`.
    pub(crate) async fn due(&self, known: &[KnownHead], scans: &Scans) -> Result<Vec<Option<Page>>, CallError> {
        let read = async {
            let answer = self.store.due(self.group, scans).await?;
            check_count(&answer.rows, known.len())?;
            Ok((heads_of(&answer, &Vec::from_iter(known.iter().map(|known| known.shard)))?, answer.rows))
        };
        let (heads, pages) = self.call("read messages", read).await?;
        Ok(self.keep_current(pages, known, &heads, planted!(TrustsStaleMessages)))
    }

    /// Lists messages of the shards in `known`. An answer that is out of date is `None`. A store of the user's own gives no
    /// proof here, and is trusted.
    pub(crate) async fn select(
        &self,
        known: &[KnownHead],
        selection: Selection,
    ) -> Result<Option<Vec<Message>>, CallError> {
        let selection = Selection { wants_heads: true, ..selection };
        // The call may wait behind an operator's, so its time says nothing of the store.
        let selected = bounded(self.store.messages(self.group, &selection)).await.map_err(|error| {
            let problem = format!("the store cannot list failing messages: {}", display_chain(&error));
            self.monitor.report(Problem::StoreFails, &problem);
            CallError { problem, is_timeout: is_timeout(&error) }
        })?;
        let Some(heads) = selected.heads else { return Ok(Some(selected.messages)) };
        let is_current = known.iter().all(|known| heads.contains_key(&known.shard))
            && !self.keep_current(vec![(); known.len()], known, &heads, planted!(TrustsStaleMessages)).contains(&None);
        Ok(is_current.then_some(selected.messages))
    }

    /// The position and key of the next message that is due, if the store can tell.
    pub(crate) async fn first(&self, after: &Position) -> Option<(Position, String)> {
        self.clock.poll(&[(self.group, after.clone())], self.now()).await.ok()?.first.pop()?
    }

    pub(crate) async fn find(&self, name: &str) -> Result<Option<Group>, String> {
        Ok(self.call("find a group", self.store.find(name)).await?.map(|(group, _)| group))
    }

    /// Lists keys. An answer that is out of date is `None`.
    pub(crate) async fn list(&self, known: KnownHead, from: &str, limit: u32) -> Result<Option<Vec<String>>, String> {
        let list = async {
            let answer = self.store.list(self.group, known.shard, from, limit).await?;
            Ok((heads_of(&answer, &[known.shard])?, answer.rows))
        };
        let (heads, keys) = self.call("list keys", list).await?;
        Ok(self.keep_current(vec![keys], &[known], &heads, planted!(TrustsStaleStates)).remove(0))
    }

    /// Makes a call only for its outcome to be recorded. Of the calls that write, this one needs no shard of one's own.
    pub(crate) async fn probe(&self) {
        let _recorded = self.call("write", self.store.expire(self.group, &[0], 1)).await;
    }

    /// If large calls are in doubt, probes them. That is not recorded as other calls are, since those stay prompt beside it.
    pub(crate) async fn probe_large_calls(&self) {
        if !self.responsiveness().poll_large_probe(Instant::now()) {
            return;
        }
        if bounded(self.store.probe_reads_and_commits(self.group)).await.is_ok() {
            self.responsiveness().handle_large_success();
        } else if self.responsiveness().loses_only_large_calls(Instant::now()) {
            self.monitor.report(Problem::StoreHindered, LARGE_CALLS_FAIL);
        }
    }

    /// Deletes up to `limit` expired receipts, which remember the outcomes of requests, and returns their count.
    pub(crate) async fn expire(&self, shards: &[u32], limit: u32) -> Result<u32, String> {
        Ok(self.call("delete old ids", self.store.expire(self.group, shards, limit)).await?)
    }
}
