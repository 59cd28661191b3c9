//! The nemesis: a program that observes the nodes while they run and injects the faults that hurt most.
//!
//! Its acts are recorded as a schedule with times. A failed seed is replayed and shrunk from that schedule, without the
//! nemesis.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use cluster_types::internal::sync::Mutex;
use cluster_types::{Rng, Seed};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::SimNode;
use crate::host::Values;
use crate::program::node::{Live, shared};
use crate::program::system::Ending;
use crate::scenario::Act;
use crate::trace::Trace;
use crate::world::stack::StackWorld;

/// An act that a nemesis requests, and the channel for the result.
pub(super) struct Request {
    pub(super) act: Act,
    pub(super) answer: oneshot::Sender<Result<(), String>>,
}

/// The handle through which a nemesis acts on the world. Cheap to clone; all clones act on the same world.
#[derive(Clone)]
pub struct Nemesis {
    requests: Arc<Mutex<VecDeque<Request>>>,
    live: Live,
    shared: Values,
    trace: Trace,
    seed: Seed,
    origin: Instant,
    size: usize,
}

impl fmt::Debug for Nemesis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Nemesis").field("size", &self.size).finish_non_exhaustive()
    }
}

impl Nemesis {
    pub(super) fn new(world: &StackWorld, seed: Seed, size: usize) -> Self {
        let (live, shared, trace) = (world.live().clone(), world.shared().clone(), world.trace().clone());
        Self { requests: Arc::default(), live, shared, trace, seed, origin: world.origin(), size }
    }

    /// The nodes that are running now, with the values their systems [expose](SimNode::expose).
    #[must_use]
    pub fn nodes(&self) -> Vec<SimNode> {
        self.live.nodes()
    }

    /// The number of machines in the schedule, whether they are running or not.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Random numbers that repeat with the seed. Each purpose has a sequence of its own.
    #[must_use]
    pub fn rng(&self, purpose: &str) -> Rng {
        self.seed.derive(purpose, 0).stream()
    }

    /// The value that [`Simulation::sharing`](super::Simulation::sharing) made for this world.
    ///
    /// # Panics
    /// This world shares no value of this type.
    #[must_use]
    pub fn shared<T: Any + Send + Sync>(&self) -> Arc<T> {
        shared(&self.shared)
    }

    /// Writes a line to the trace.
    pub fn note(&self, text: &str) {
        self.trace.note_text(self.now(), &format!("the nemesis: {text}"));
    }

    /// Time since the world began.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Waits in virtual time.
    pub async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }

    /// Applies an act to the world and returns when it is done. No virtual time passes. Other acts than those below
    /// are skipped if the node that they need is not running, and the trace says so.
    ///
    /// # Errors
    /// The act starts a node that is running, or crashes, pauses or shuts down one that is not, or names a node that
    /// was never started. The error says so in words, and nothing is done.
    ///
    /// # Cancel safety
    /// Once polled, the act is carried out even if this future is dropped.
    pub async fn act(&self, act: Act) -> Result<(), String> {
        let (answer, answered) = oneshot::channel();
        self.requests.lock().push_back(Request { act, answer });
        answered.await.unwrap_or_else(|_gone| Err("the world has ended".to_owned()))
    }

    /// Cuts one node off from all others, in both directions.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn isolate(&self, node: usize) -> Result<(), String> {
        let others = (0..self.size).filter(|other| *other != node).collect();
        self.act(Act::Split(vec![node], others)).await
    }

    /// Cuts the paths between two groups of nodes.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn split(&self, left: &[usize], right: &[usize]) -> Result<(), String> {
        self.act(Act::Split(left.to_vec(), right.to_vec())).await
    }

    /// Heals every path.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn heal(&self) -> Result<(), String> {
        self.act(Act::Heal).await
    }

    /// Crashes a node's machine. Data that its disk had not synced may be lost.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn crash(&self, node: usize) -> Result<(), String> {
        self.act(Act::Crash(node)).await
    }

    /// Boots a machine again. Its node joins through the node with the next number.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn start(&self, node: usize) -> Result<(), String> {
        self.act(start_again(node, self.size)).await
    }

    /// Pauses a node's process, as SIGSTOP does.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn pause(&self, node: usize) -> Result<(), String> {
        self.act(Act::Pause(node)).await
    }

    /// Waits until a process is at a [pause point](SimNode::pause_point), pauses it there, and returns its number.
    /// Resume it before calling this again.
    ///
    /// # Errors
    /// As for [`act`](Self::act).
    pub async fn pause_at_point(&self) -> Result<usize, String> {
        let there = || self.nodes().into_iter().find(SimNode::is_at_pause_point).map(|node| node.index());
        loop {
            if let Some(node) = there() {
                self.pause(node).await?;
                // An act takes effect with the next step of the world, and the process may have gone on by then.
                if there() == Some(node) {
                    return Ok(node);
                }
                self.resume(node).await?;
            }
            self.sleep(crate::program::node::PAUSE_POINT / 3).await;
        }
    }

    /// Resumes a paused process.
    ///
    /// # Errors
    /// Like [`act`](Self::act).
    pub async fn resume(&self, node: usize) -> Result<(), String> {
        self.act(Act::Resume(node)).await
    }
}

/// The act that boots a machine again and lets its node join through the node with the next number.
pub(super) fn start_again(node: usize, size: usize) -> Act {
    // A cluster of one has no other node to join through.
    Act::Start { node, seeds: if size > 1 { vec![node.saturating_add(1) % size] } else { Vec::new() } }
}

/// A running nemesis.
pub(super) struct NemesisRun {
    hands: Nemesis,
    /// `None` once the program has ended.
    run: Option<Ending>,
    error: Option<String>,
}

impl NemesisRun {
    pub(super) const fn new(hands: Nemesis, run: Ending) -> Self {
        Self { hands, run: Some(run), error: None }
    }

    /// The error with which the program ended, if any.
    pub(super) fn take_error(&mut self) -> Option<String> {
        self.error.take()
    }

    /// Lets time pass until `then`, or until the nemesis requests an act.
    pub(super) async fn until(&mut self, then: Instant) -> Option<Request> {
        let mut over = pin!(tokio::time::sleep_until(then));
        poll_fn(|cx| {
            if let Some(run) = &mut self.run
                && let Poll::Ready(error) = run.as_mut().poll(cx)
            {
                self.error = error;
                self.run = None;
            }
            match self.hands.requests.lock().pop_front() {
                Some(request) => Poll::Ready(Some(request)),
                None => over.as_mut().poll(cx).map(|()| None),
            }
        })
        .await
    }
}
