//! Queries the discoveries periodically, and has the node join through every new address.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use cluster_failure::{Backoff, BackoffConfig, Jitter};
use cluster_pool::identity::internal::display_chain;
use cluster_types::Seed;
use cluster_types::internal::sync::Mutex;
use futures_util::FutureExt;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::context::{ADDRESSES_MAX, Places, SearchContext};
use super::seed_watch::SeedWatch;
use super::unknown_addrs::UnknownAddresses;
use super::{Discovery, DiscoveryError};
use crate::driver::{Command, Whereabouts};
use crate::joining::join::{JoinSeed, Watched};
use crate::report::health::{DiscoveryStatus, NameFailure};

/// The timeout of one query.
const FIND_TIMEOUT: Duration = Duration::from_secs(10);

/// The shortest time between two queries.
const PERIOD_MIN: Duration = Duration::from_millis(100);

/// The first pause while the node is alone.
const ALONE_FIRST: Duration = Duration::from_secs(1);

/// The longest pause while the node is alone and its name has never resolved. A name that is made together with the nodes
/// often does so only after half a minute. Other failures may come from overload, so their pauses grow further.
const UNANSWERED_MAX: Duration = Duration::from_secs(3);

/// For how long [`UNANSWERED_MAX`] holds, so that a mistyped name does not load the name servers for ever.
const NEW_NAME_PERIOD: Duration = Duration::from_secs(120);

/// The searches of one node. Dropping this ends them.
#[derive(Debug)]
pub(crate) struct Searches {
    statuses: Vec<Arc<Mutex<DiscoveryStatus>>>,
    seeds: Arc<Watched>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Drop for Searches {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Searches {
    /// Starts one search for each discovery, and one for the seeds.
    pub(crate) fn start(context: SearchContext, discoveries: Vec<Arc<dyn Discovery>>, told: Whereabouts) -> Self {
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
        let seeds = Arc::clone(&told.seeds);
        let watch = stop.clone().run_until_cancelled_owned(SeedWatch::new(Arc::clone(&context), told).run());
        context.spawner.spawn(Box::pin(tasks.track_future(watch.map(drop))));
        Self { statuses, seeds, stop, tasks }
    }

    /// Looks at these seeds again from now on.
    pub(crate) fn watch(&self, seeds: &[JoinSeed]) {
        self.seeds.add(seeds.iter().cloned());
    }

    /// The state of each discovery.
    pub(crate) fn statuses(&self) -> Vec<DiscoveryStatus> {
        self.statuses.iter().map(|status| status.lock().clone()).collect()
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

struct Search {
    context: Arc<SearchContext>,
    discovery: Arc<dyn Discovery>,
    status: Arc<Mutex<DiscoveryStatus>>,
    strangers: UnknownAddresses,
    /// The addresses that the node may still be waiting for.
    offered: BTreeSet<SocketAddr>,
}

impl Search {
    async fn run(mut self, seed: Seed) {
        let period = self.discovery.period().clamp(PERIOD_MIN, Duration::from_secs(24 * 60 * 60));
        let backoff_to = |max: Duration| {
            let config = BackoffConfig::new(ALONE_FIRST.min(max), max, Jitter::Equal);
            Backoff::new(config.unwrap_or_else(|_| BackoffConfig::join()), seed)
        };
        let (mut alone, mut unanswered) = (backoff_to(period), backoff_to(period.min(UNANSWERED_MAX)));
        let mut draws = seed.derive("period", 0).stream();
        let mut is_first = true;
        let mut was_answered = false;
        let new_until = self.context.clock.now() + NEW_NAME_PERIOD;
        loop {
            self.look().await;
            if !was_answered {
                let is_answered = self.status.lock().last_error.is_none();
                self.context.send(Command::Queried { is_first, is_answered }).await;
                is_first = false;
                was_answered = is_answered;
            }
            let now = self.context.clock.now();
            let may_be_new = !was_answered && now < new_until;
            let wait = if self.context.has_peers() {
                alone.reset();
                // Random, so that nodes that started together do not query together.
                period.mul_f64(0.75 + draws.fraction() / 2.0)
            } else if may_be_new && self.status.lock().last_error.as_deref().and_then(NameFailure::of).is_some() {
                unanswered.note_failure(now)
            } else {
                alone.note_failure(now)
            };
            tokio::time::sleep_until(self.context.clock.at(now + wait)).await;
        }
    }

    /// Sends one query and handles the answer.
    async fn look(&mut self) {
        let seeds = match self.ask().await {
            Ok(seeds) => seeds,
            Err(error) => return self.note_failure(&error),
        };
        let Places { places, left_out, doubt } = self.context.places(seeds).await;
        let left_out = left_out.saturating_add(self.discovery.take_left_out() as u64);
        let now = self.context.clock.now();
        let unknown = self.context.unknown(&places);
        let offered = self.strangers.pick(now, &unknown);
        let is_complete = doubt.is_none();
        {
            let mut status = self.status.lock();
            status.answers += 1;
            status.left_out = status.left_out.saturating_add(left_out);
            (status.found, status.strangers, status.last_error) = (places.len(), unknown.len(), doubt);
        }
        if !offered.is_empty() {
            tracing::debug!(?offered, "found by a discovery");
            self.offered.extend(&offered);
            self.context.send(Command::Discovered { seeds: offered.into_iter().map(JoinSeed::Addr).collect() }).await;
        }
        let gone: Vec<JoinSeed> = self.offered.difference(&places).copied().map(JoinSeed::Addr).collect();
        // A name that could not be resolved may still stand for them.
        if !gone.is_empty() && (is_complete || gone.len() > ADDRESSES_MAX) {
            self.offered.retain(|addr| places.contains(addr));
            self.context.send(Command::Withdrawn { seeds: gone }).await;
        }
    }

    /// Queries the discovery. It is the user's code, so a panic in it counts as a failed query.
    async fn ask(&self) -> Result<Vec<JoinSeed>, DiscoveryError> {
        let unavailable = |reason: String| DiscoveryError::Unavailable { what: self.what(), reason };
        let finding = AssertUnwindSafe(async { self.discovery.find().await }).catch_unwind();
        match tokio::time::timeout(FIND_TIMEOUT, finding).await {
            Ok(Ok(found)) => found,
            Ok(Err(_panic)) => Err(unavailable("it panicked".to_owned())),
            Err(_elapsed) => Err(unavailable(format!("no answer within {FIND_TIMEOUT:?}"))),
        }
    }

    fn what(&self) -> String {
        self.status.lock().what.clone()
    }

    fn note_failure(&self, error: &DiscoveryError) {
        let words = display_chain(error);
        let mut status = self.status.lock();
        status.failures += 1;
        let is_news = status.last_error.as_ref() != Some(&words);
        status.last_error = Some(words.clone());
        drop(status);
        if is_news {
            tracing::warn!(error = %words, "discovery failed; retrying");
        }
    }
}
