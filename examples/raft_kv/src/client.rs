//! A client of the store. It connects to any node, and its changes are applied once however often they are sent.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cluster_manager::pool::{ConnectionManager, ManagedConnection};
use cluster_manager::{ItemReceiver, NodeId, Request, Retry};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::Failure;
use crate::change::{Change, Outcome, Ticket, Write};
use crate::protocol::{Answer, Asked, Operation, Refusal, Replied, Status, Watched};
use crate::store::Seen;

/// The longest duration of one attempt. A node that takes longer may be isolated from others that could answer.
const ATTEMPT: Duration = Duration::from_secs(2);

/// The delay between two attempts is a quarter of the time that the operation has taken, within these limits: a
/// handover takes milliseconds, an election after a timeout a second.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// A leader that has not answered for this long may no longer lead.
const SUSPICIOUS: Duration = Duration::from_millis(50);

/// The interval between two questions for the leader.
const LOOK: Duration = Duration::from_millis(20);

/// How long a node may take to say which one leads.
const LOOK_AT_MOST: Duration = Duration::from_millis(250);

const STATUS: Asked = Asked { operation: Operation::Status, forwarded: false };

/// The operation did not succeed in time.
#[derive(Debug, thiserror::Error)]
#[error("timed out after {timeout:?}: {last}")]
pub struct GivenUp {
    /// How long the client has tried.
    pub timeout: Duration,
    /// Why the last attempt failed.
    pub last: String,
    /// Whether a change may have been applied, or may still be.
    pub maybe_done: bool,
}

/// A client of the store. It can ask any node, because each knows the leader.
pub struct Client {
    connections: ConnectionManager,
    /// Draws the random numbers that identify clients in tickets.
    draw: Box<dyn Fn() -> u64 + Send + Sync>,
    /// Unused tickets. Locked only to take a ticket or to return it.
    free: Mutex<Vec<Ticket>>,
    timeout: Duration,
    /// The leader, as last reported by a node.
    leader: Mutex<Option<NodeId>>,
    /// Not a `watch`, which wakes its waiters in a random order: a simulated run would not repeat.
    leader_changed: Notify,
    /// Held by the task that looks for the new leader, on behalf of all others.
    looks: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Client {
    /// A client that tries each operation for up to `timeout`. `draw` must return numbers that no other client draws,
    /// such as random ones.
    #[must_use]
    pub fn new(
        connections: ConnectionManager,
        timeout: Duration,
        draw: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self {
            connections,
            draw: Box::new(draw),
            free: Mutex::new(Vec::new()),
            timeout,
            leader: Mutex::default(),
            leader_changed: Notify::new(),
            looks: tokio::sync::Mutex::default(),
        }
    }

    /// The current value of a key (linearizable).
    ///
    /// # Errors
    /// No node could answer in time.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn get(&self, key: impl Into<String>) -> Result<Option<Bytes>, GivenUp> {
        match self.ask(Operation::Get(key.into())).await? {
            Answer::Value(value) => Ok(value),
            other => Err(self.nonsense(&other)),
        }
    }

    /// The value of a key at any one node: fast, but possibly outdated.
    ///
    /// # Errors
    /// No node answered in time.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn peek(&self, key: impl Into<String>) -> Result<Option<Bytes>, GivenUp> {
        match self.ask(Operation::Peek(key.into())).await? {
            Answer::Value(value) => Ok(value),
            other => Err(self.nonsense(&other)),
        }
    }

    /// Makes a change at least once: it is sent again if its fate is unknown, and may then be applied twice. The store
    /// does not record which client made it.
    ///
    /// # Errors
    /// As [`change`](Self::change).
    ///
    /// # Cancel safety
    /// As [`change`](Self::change).
    pub async fn change_at_least_once(&self, change: Change) -> Result<Outcome, GivenUp> {
        match self.ask(Operation::Write(Write { ticket: Ticket::default(), change })).await? {
            Answer::Outcome(outcome) => Ok(outcome),
            other => Err(self.nonsense(&other)),
        }
    }

    /// Makes a change, once, however often it has to be sent.
    ///
    /// # Errors
    /// No node confirmed the change in time. It may have been applied: see [`GivenUp::maybe_done`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied.
    pub async fn change(&self, change: Change) -> Result<Outcome, GivenUp> {
        let free = self.free.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut ticket = free.unwrap_or_else(|| Ticket { client: (self.draw)(), number: 0 });
        ticket.number += 1;
        let answer = self.ask(Operation::Write(Write { ticket, change })).await?;
        // Not reached if the change was given up: it may still arrive, so its ticket must not be used again.
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(ticket);
        match answer {
            Answer::Outcome(outcome) => Ok(outcome),
            other => Err(self.nonsense(&other)),
        }
    }

    /// Receives every change to keys with this prefix from now on, as one node applies them. The stream ends with an
    /// error when that node stops or the client is too slow; changes until the next call of [`watch`](Self::watch) are
    /// missed.
    ///
    /// # Errors
    /// No node could be reached.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn watch(&self, prefix: impl Into<String>) -> Result<ItemReceiver<Seen>, Failure> {
        let (mut asked, seen) = self.connections.open_call::<Watched>(None, Retry::WhenUnsent, ATTEMPT).await?;
        asked.send(&prefix.into()).await?;
        asked.finish();
        Ok(seen)
    }

    /// The state of any one node.
    ///
    /// # Errors
    /// No node answered in time.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn status(&self) -> Result<Status, GivenUp> {
        match self.ask(Operation::Status).await? {
            Answer::Status(status) => Ok(status),
            other => Err(self.nonsense(&other)),
        }
    }

    fn nonsense(&self, answer: &Answer) -> GivenUp {
        GivenUp { timeout: self.timeout, last: format!("unexpected answer: {answer:?}"), maybe_done: true }
    }

    /// Sends one request. An error includes whether the operation may have been carried out.
    async fn attempt(
        &self,
        connection: &ManagedConnection,
        mut request: Request,
        timeout: Duration,
    ) -> Result<Answer, (String, bool)> {
        request.timeout = timeout;
        let reply = connection.call(request).await;
        let reply = reply.map_err(|error| {
            // If it led, the next attempt goes to any node, which knows better.
            self.leader().take_if(|known| known == connection.node());
            (error.to_string(), true)
        })?;
        let Replied { outcome, leader } = reply.read::<Asked>().map_err(|error| (error.to_string(), true))?;
        if let Some(leader) = leader.and_then(|leader| leader.node())
            && self.leader().replace(leader.clone()) != Some(leader)
        {
            self.leader_changed.notify_waiters();
        }
        outcome.map_err(|refusal: Refusal| (refusal.to_string(), true))
    }

    fn leader(&self) -> MutexGuard<'_, Option<NodeId>> {
        self.leader.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes when another node leads. A dead leader cannot announce that, so after a while this asks the other
    /// nodes.
    async fn replaced(&self, leader: &NodeId) {
        let told = async {
            loop {
                let changed = self.leader_changed.notified();
                if self.leader().as_ref().is_some_and(|now| now != leader) {
                    return;
                }
                changed.await;
            }
        };
        let look = async {
            tokio::time::sleep(SUSPICIOUS).await;
            // One task asks for all that wait.
            let _looks = self.looks.lock().await;
            loop {
                // The leader itself is not asked: it may be dead.
                let other = self.connections.get_connection().await.ok().filter(|other| other.node() != leader);
                if let (Some(other), Ok(request)) = (other, Request::of(&STATUS, LOOK_AT_MOST)) {
                    let _noted = self.attempt(&other, request, LOOK_AT_MOST).await;
                }
                tokio::time::sleep(LOOK).await;
            }
        };
        tokio::select! {
            biased;
            () = told => {}
            () = look => {}
        }
    }

    /// Sends the operation until a node answers it.
    ///
    /// # Errors
    /// No node answered in time.
    ///
    /// # Cancel safety
    /// If the future is dropped, a change may still be applied.
    pub async fn ask(&self, operation: Operation) -> Result<Answer, GivenUp> {
        let began = Instant::now();
        let ends = began + self.timeout;
        let asked = Asked { operation, forwarded: false };
        let given_up = |last, maybe_done| GivenUp { timeout: self.timeout, last, maybe_done };
        let request = Request::of(&asked, ATTEMPT).map_err(|error| given_up(error.to_string(), false))?;
        let mut maybe_done = false;
        loop {
            let attempt_ends = ends.min(Instant::now() + ATTEMPT);
            let attempt = async {
                // Operations that any node can answer need not go to the leader.
                let leader = self.leader().clone().filter(|_| asked.operation.is_for_the_leader());
                let connection = match &leader {
                    Some(leader) => timeout_at(attempt_ends, self.connections.get_connection_preferring(leader)).await,
                    None => timeout_at(attempt_ends, self.connections.get_connection()).await,
                };
                let connection = connection.map_err(|_late| ("no node answers".to_owned(), false))?;
                let connection = connection.map_err(|error| (error.to_string(), false))?;
                // The request ends by its own timeout, which makes the client avoid the node. Dropping it would not.
                let answer = self.attempt(&connection, request.clone(), attempt_ends - Instant::now());
                tokio::select! {
                    biased;
                    answer = answer => answer,
                    () = self.replaced(connection.node()), if leader.as_ref() == Some(connection.node()) => {
                        Err((format!("{} is no longer the leader", connection.node()), true))
                    }
                }
            };
            let (last, maybe) = match attempt.await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            maybe_done |= maybe;
            let pause = (began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX);
            if Instant::now() + pause >= ends {
                return Err(given_up(last, maybe_done));
            }
            tokio::time::sleep(pause).await;
        }
    }
}
