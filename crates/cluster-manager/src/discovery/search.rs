//! Queries the discoveries periodically, and has the node join through every new address.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig, Jitter};
use cluster_gossip::SharedNodeRegistry;
use cluster_pool::{Resolver, Spawner};
use cluster_types::{Claim, Seed as RandomSeed};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::unknown_addrs::UnknownAddresses;
use super::{Discovery, DiscoveryError};
use crate::clock::Clock;
use crate::driver::Command;
use crate::health::DiscoveryStatus;
use crate::join::Seed;

/// The timeout of one query.
const FIND_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for resolving a name in an answer. It does not affect the other names.
const NAME_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of names that one answer may contain, and of addresses in total.
const NAMES_MAX: usize = 256;
const ADDRESSES_MAX: usize = 4_096;

/// The shortest time between two queries.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// The first pause while the node is alone.
const ALONE_FIRST: Duration = Duration::from_secs(1);

/// What searches need from the node.
#[derive(Debug)]
pub(crate) struct SearchContext {
    pub(crate) own: Claim,
    /// The bound address, which may differ from the advertised one.
    pub(crate) bound: SocketAddr,
    pub(crate) registry: SharedNodeRegistry,
    pub(crate) resolver: Arc<dyn Resolver>,
    /// Weak, so that a search does not keep an abandoned node alive.
    pub(crate) commands: mpsc::WeakSender<Command>,
    pub(crate) spawner: Arc<dyn Spawner>,
    pub(crate) clock: Clock,
    pub(crate) seed: RandomSeed,
}

/// The searches of one node. Dropping this ends them.
#[derive(Debug)]
pub(crate) struct Searches {
    statuses: Vec<Arc<Mutex<DiscoveryStatus>>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for Searches {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Searches {
    /// Starts one search for each discovery.
    pub(crate) fn start(context: SearchContext, discoveries: Vec<Arc<dyn Discovery>>) -> Self {
        let (context, stop, tasks) = (Arc::new(context), CancellationToken::new(), TaskTracker::new());
        let begin = |(nth, discovery): (usize, Arc<dyn Discovery>)| {
            let status = DiscoveryStatus { what: discovery.describe(), ..DiscoveryStatus::default() };
            let status = Arc::new(Mutex::new(status));
            let (seed, until) = (context.seed.derive("search", nth as u64), stop.clone());
            let strangers = UnknownAddresses::new(context.seed.derive("strangers", nth as u64));
            let search = Search {
                context: Arc::clone(&context),
                discovery,
                status: Arc::clone(&status),
                strangers,
                offered: BTreeSet::new(),
            };
            context.spawner.spawn(Box::pin(tasks.track_future(async move {
                let search = search.run(seed);
                // A stop interrupts the search wherever it is.
                until.run_until_cancelled(search).await;
            })));
            status
        };
        let statuses = discoveries.into_iter().enumerate().map(begin).collect();
        Self { statuses, stop, tasks }
    }

    /// The state of each discovery.
    pub(crate) fn statuses(&self) -> Vec<DiscoveryStatus> {
        self.statuses.iter().map(|status| lock(status).clone()).collect()
    }

    /// Tells the searches to end.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until they have ended.
    pub(crate) async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

fn lock(status: &Mutex<DiscoveryStatus>) -> MutexGuard<'_, DiscoveryStatus> {
    status.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The addresses that an answer leads to.
struct Places {
    places: BTreeSet<SocketAddr>,
    /// The number of addresses skipped because there were too many.
    left_out: u64,
    /// The error of a name that could not be resolved.
    doubt: Option<String>,
}

struct Search {
    context: Arc<SearchContext>,
    discovery: Arc<dyn Discovery>,
    status: Arc<Mutex<DiscoveryStatus>>,
    strangers: UnknownAddresses,
    /// The addresses that the node may still be waiting for.
    offered: BTreeSet<SocketAddr>,
}

impl Search {
    async fn run(mut self, seed: RandomSeed) {
        let period = self.discovery.period().clamp(PERIOD_MIN, Duration::from_secs(24 * 60 * 60));
        let alone = BackoffConfig::new(ALONE_FIRST.min(period), period, Jitter::Equal);
        let mut alone = Backoff::new(alone.unwrap_or_else(|_| BackoffConfig::join()), seed);
        let mut draws = seed.derive("period", 0).stream();
        loop {
            self.look().await;
            let now = self.context.clock.now();
            let wait = if self.has_peers() {
                alone.reset();
                // Random, so that nodes that started together do not query together.
                period.mul_f64(0.75 + draws.fraction() / 2.0)
            } else {
                alone.note_failure(now)
            };
            tokio::time::sleep_until(self.context.clock.at(now + wait)).await;
        }
    }

    fn has_peers(&self) -> bool {
        let members = self.context.registry.snapshot();
        members.iter().any(|member| member.state().is_live() && *member.node() != self.context.own.node)
    }

    /// Sends one query and handles the answer.
    async fn look(&mut self) {
        let seeds = match self.ask().await {
            Ok(seeds) => seeds,
            Err(error) => return self.note_failure(&error),
        };
        let Places { places, left_out, doubt } = self.places(seeds).await;
        let now = self.context.clock.now();
        let unknown = self.unknown(&places);
        let offered = self.strangers.pick(now, &unknown);
        let is_complete = doubt.is_none();
        {
            let mut status = lock(&self.status);
            status.answers += 1;
            status.left_out = status.left_out.saturating_add(left_out);
            (status.found, status.strangers, status.last_error) = (places.len(), unknown.len(), doubt);
        }
        if !offered.is_empty() {
            tracing::debug!(?offered, "found by a discovery");
            self.offered.extend(&offered);
            self.send(Command::Discovered { seeds: offered.into_iter().map(Seed::Addr).collect() }).await;
        }
        let gone: Vec<Seed> = self.offered.difference(&places).copied().map(Seed::Addr).collect();
        // A name that could not be resolved may still stand for them.
        if !gone.is_empty() && (is_complete || gone.len() > ADDRESSES_MAX) {
            self.offered.retain(|addr| places.contains(addr));
            self.send(Command::Withdrawn { seeds: gone }).await;
        }
    }

    async fn send(&self, command: Command) {
        if let Some(commands) = self.context.commands.upgrade() {
            // The node may have stopped.
            let _ = commands.send(command).await;
        }
    }

    /// Queries the discovery. It is the user's code, so a panic in it counts as a failed query.
    async fn ask(&self) -> Result<Vec<Seed>, DiscoveryError> {
        let unavailable = |reason: String| DiscoveryError::Unavailable { what: self.what(), reason };
        let finding = AssertUnwindSafe(async { self.discovery.find().await }).catch_unwind();
        match tokio::time::timeout(FIND_TIMEOUT, finding).await {
            Ok(Ok(found)) => found,
            Ok(Err(_panic)) => Err(unavailable("it panicked".to_owned())),
            Err(_elapsed) => Err(unavailable(format!("no answer within {FIND_TIMEOUT:?}"))),
        }
    }

    fn what(&self) -> String {
        lock(&self.status).what.clone()
    }

    fn note_failure(&self, error: &DiscoveryError) {
        let words = error.to_string();
        let mut status = lock(&self.status);
        status.failures += 1;
        let is_news = status.last_error.as_ref() != Some(&words);
        status.last_error = Some(words);
        drop(status);
        if is_news {
            tracing::warn!(%error, "discovery failed; retrying");
        }
    }

    /// Returns all addresses in an answer. All names are resolved at the same time.
    async fn places(&self, seeds: Vec<Seed>) -> Places {
        let (mut places, mut names) = (BTreeSet::new(), BTreeSet::new());
        for seed in seeds {
            match seed {
                Seed::Addr(addr) => drop(places.insert(addr)),
                Seed::Name(name) => drop(names.insert(name)),
            }
        }
        let mut left_out = names.len().saturating_sub(NAMES_MAX) + self.discovery.take_left_out();
        let resolved = names.into_iter().take(NAMES_MAX).map(|name| async move {
            let lookup = tokio::time::timeout(NAME_TIMEOUT, self.context.resolver.resolve(&name)).await;
            let found = lookup.unwrap_or_else(|_elapsed| Err(format!("no answer within {NAME_TIMEOUT:?}")));
            found.map_err(|reason| format!("{name} cannot be resolved: {reason}"))
        });
        let mut doubt = None;
        for found in join_all(resolved).await {
            match found {
                Ok(found) => places.extend(found),
                Err(reason) => doubt = Some(reason),
            }
        }
        left_out += places.len().saturating_sub(ADDRESSES_MAX);
        Places { places: places.into_iter().take(ADDRESSES_MAX).collect(), left_out: left_out as u64, doubt }
    }

    /// Keeps the addresses that belong neither to a live member nor to this node.
    fn unknown(&self, places: &BTreeSet<SocketAddr>) -> BTreeSet<SocketAddr> {
        let members = self.context.registry.snapshot();
        let all_of = |claim: &Claim| [Some(claim.addr), claim.facts.also_at()].into_iter().flatten();
        let live = members.iter().filter(|member| member.state().is_live()).flat_map(|member| all_of(&member.claim));
        let mut known: BTreeSet<SocketAddr> = live.chain(all_of(&self.context.own)).collect();
        known.insert(self.context.bound);
        places.difference(&known).copied().collect()
    }
}
