//! Sequence numbers, each given out only once: the leader assigns them, and saves each one to a shared store.
//!
//! The leader keeps the last number in memory. It can be paused after it has checked its term and before its write
//! arrives, for long enough that another node takes over and gives the same number. No check before or after the write
//! helps, because the late write would still set the store back. So each access carries the [token](Term::token) of its
//! term, and the store refuses a token lower than the highest that it has seen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager::{Channel, Cluster, LeadError, Roster, Term, TypedRequest};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::Failure;

const NAME: &str = "sequences";
const TIMEOUT: Duration = Duration::from_secs(2);

/// The store has seen a higher token: another node has taken over.
#[derive(Debug, Clone, Copy)]
pub struct Fenced;

/// What outlives the members: the last number of each key. Each call compares its token with the highest so far, and
/// records it, in one step with the access. `docs/guide/fencing-sql.md` has the SQL for that, and its timeouts.
pub trait Store: Send + Sync {
    /// The last number that was assigned; initially 0. It fences too, or a late write could follow it.
    fn load<'a>(&'a self, token: u64, key: &'a str) -> BoxFuture<'a, Result<u64, Fenced>>;
    /// Saves a number before it is assigned.
    fn save<'a>(&'a self, token: u64, key: &'a str, number: u64) -> BoxFuture<'a, Result<(), Fenced>>;
}

/// Asks for the next number of a key. The reply is `None` if the member that is asked does not lead.
#[derive(Debug, Serialize, Deserialize)]
struct Next(String);

impl TypedRequest for Next {
    const CHANNEL: Channel = Channel(5);
    type Reply = Option<u64>;
}

/// The last number of each key that this member has assigned in the term with this token.
#[derive(Default)]
struct Known {
    token: u64,
    numbers: BTreeMap<String, u64>,
}

/// One voter's part of the system. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Sequences {
    cluster: Cluster,
}

impl Sequences {
    /// Starts answering requests for numbers.
    ///
    /// # Errors
    /// The node already has a handler on this channel.
    pub fn start(cluster: Cluster, store: Arc<dyn Store>) -> Result<Self, Failure> {
        let known = Arc::new(Mutex::new(Known::default()));
        cluster.router().answer(move |context, Next(key)| {
            let (cluster, known, store) = (Cluster::of(&context), Arc::clone(&known), Arc::clone(&store));
            async move {
                // One number at a time, so that the writes arrive in order.
                let mut known = known.lock().await;
                let Some(term) = cluster.and_then(|cluster| cluster.term_of(NAME)) else { return Ok(None) };
                Ok(known.next(&term, &*store, key).await.ok())
            }
        })?;
        Ok(Self { cluster })
    }

    /// Offers to lead, for as long as the node runs, and returns why it no longer does.
    pub async fn campaign(&self, roster: &Roster) -> LeadError {
        let Err(error) =
            self.cluster.lead(NAME, roster, |_term| std::future::pending::<std::convert::Infallible>()).await;
        error
    }

    /// The next number of a key. `None` if there is no leader, or it cannot be reached. Numbers may be skipped.
    pub async fn next(&self, key: &str) -> Option<u64> {
        let leader = self.cluster.leader_of(NAME)?;
        self.cluster.ask(&leader.node, &Next(key.to_owned()), TIMEOUT).await.ok().flatten()
    }
}

impl Known {
    async fn next(&mut self, term: &Term, store: &dyn Store, key: String) -> Result<u64, Fenced> {
        if self.token != term.token() {
            // Another node may have led in between.
            *self = Self { token: term.token(), numbers: BTreeMap::new() };
        }
        let number = 1 + match self.numbers.get(&key) {
            Some(last) => *last,
            None => store.load(self.token, &key).await?,
        };
        // Before the write, which may take effect even if this future is dropped.
        self.numbers.insert(key.clone(), number);
        store.save(self.token, &key, number).await?;
        Ok(number)
    }
}
