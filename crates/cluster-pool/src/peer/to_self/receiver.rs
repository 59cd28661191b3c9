//! The receiving side of a node's calls to itself: the queued items, and the loops that run their handlers.

use std::sync::Arc;

use bytes::Bytes;
use cluster_transport::{CloseCode, Spawner, Task};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Flow, Opened, STREAMS_MAX};
use crate::flow::finisher::Finisher;
use crate::flow::handler_lock::HandlerLock;
use crate::flow::key_order::Position;
use crate::flow::limiter::Permit;
use crate::flow::start_limit::StartLimit;
use crate::handler::context::Context;
use crate::handler::placement::{has_threads, in_task};
use crate::message::{KEYED_LANE, NotSent, Outcome, OutcomeSender, Received};
use crate::router::{Answer, Intake, Router};

/// A message, or a request with a key, on its way to its handler.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) context: Context,
    pub(super) item: Item,
    pub(super) expires_at: Option<Instant>,
    pub(super) lane: usize,
    /// Shared with a request's handler, which may outlive its caller.
    pub(super) held: Arc<Held>,
    /// Cancelled if it is a request whose caller has withdrawn it.
    pub(super) withdrawn: Option<CancellationToken>,
}

/// What an item holds until it is handled.
#[derive(Debug)]
pub(super) struct Held {
    /// Holds back the later items of its flow.
    pub(super) position: Position<Flow>,
    /// Its bytes in its key and its lane, or in the reserve.
    pub(super) permits: Vec<Permit>,
    /// Holds back `flushed`.
    pub(super) _unhandled: Position<()>,
}

/// Passes abandoned handlers to the future of `Own::new`.
#[derive(Debug)]
pub(super) struct Abandoned(pub(super) mpsc::Sender<Task>);

impl Spawner for Abandoned {
    fn spawn(&self, handler: Task) {
        // This fails only if the node has ended.
        drop(self.0.try_send(handler));
    }
}

/// The body, and where its result goes.
#[derive(Debug)]
pub(super) enum Item {
    Message(Received, OutcomeSender),
    Request(Bytes, oneshot::Sender<Answer>),
}

/// What handles the queued items.
pub(super) struct Receiver {
    pub(super) router: Router,
    pub(super) start_limit: StartLimit,
    pub(super) handler_lock: Arc<HandlerLock>,
    pub(super) finisher: Finisher,
}

impl Queued {
    async fn handle_unless_withdrawn(self, receiver: &Receiver) {
        let withdrawn = self.withdrawn.clone();
        let handled = self.handle(receiver);
        let Some(withdrawn) = withdrawn else { return handled.await };
        tokio::select! {
            biased;
            () = withdrawn.cancelled() => {}
            () = handled => {}
        }
    }

    /// Waits until the item is the next of its flow, runs its handler, and reports the result.
    async fn handle(self, Receiver { router, start_limit, handler_lock, finisher }: &Receiver) {
        let position = &self.held.position;
        let mut guard = None;
        let is_next = async {
            position.first().await;
            if self.lane != KEYED_LANE {
                // The context keeps a weak reference to the guard. It is the current context while the handler is
                // polled, so `current_lock` finds the guard there, but not in a task that the handler spawns.
                self.context.note_lock(guard.insert(Box::pin(handler_lock.take(self.lane, position.number())).await));
            }
        };
        let is_in_time = match self.expires_at {
            Some(at) => tokio::time::timeout_at(at, is_next).await.is_ok() && Instant::now() < at,
            None => {
                is_next.await;
                true
            }
        };
        // The handlers are boxed, so that the items which wait stay small. A caller may have gone.
        match self.item {
            Item::Message(_, outcome) if !is_in_time => return outcome.resolve(Outcome::NotSent(NotSent::Expired)),
            Item::Request(_, caller) if !is_in_time => return drop(caller.send(Answer::Late)),
            Item::Message(received, mut outcome) => {
                let life = received.life;
                outcome.detail = Box::pin(router.handle_message(&self.context, received, Some(start_limit))).await;
                let code = outcome.detail.as_ref().map_or(CloseCode::DONE, |detail| detail.0);
                outcome.resolve(Outcome::of(code, life));
            }
            Item::Request(body, caller) => {
                let cancel_on_drop = self.withdrawn.is_some();
                let intake = Intake {
                    queued: Instant::now(),
                    start_limit: Some(start_limit),
                    finisher,
                    cancel_on_drop,
                    has_key: true,
                    unhandled: None,
                };
                let answer = Box::pin(router.handle_request(&self.context, body, intake, Arc::clone(&self.held))).await;
                drop(caller.send(answer));
            }
        }
        drop(guard);
        // Tells the limiters that the queue moves, so that they do not shed the senders which wait. An item that has
        // expired above frees its room too, but does not count as progress.
        self.held.permits.iter().for_each(Permit::note_success);
    }
}

/// Handles the queued items, until no more can be sent.
pub(super) async fn serve_messages(receiver: Receiver, mut queued: mpsc::Receiver<Queued>) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = running.next() => tokio::task::coop::consume_budget().await,
            Some(next) = queued.recv() => running.push(next.handle_unless_withdrawn(&receiver)),
            else => return,
        }
    }
}

/// Runs the handlers whose callers have gone, until no more can come.
pub(super) async fn finish_abandoned(mut abandoned: mpsc::Receiver<Task>) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = running.next() => tokio::task::coop::consume_budget().await,
            next = abandoned.recv() => match next {
                Some(handler) => running.push(handler),
                None => return,
            },
        }
    }
}

/// Passes each stream to its handler, until no more can be opened.
pub(super) async fn serve_streams(router: Router, mut opened: mpsc::Receiver<Opened>) {
    let mut served = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = served.next() => {}
            next = opened.recv(), if served.len() < STREAMS_MAX => {
                let Some((context, stream, open)) = next else { return };
                let router = router.clone();
                let handling = Box::pin(async move {
                    router.handle_stream(&context, stream).await;
                    drop(open);
                });
                served.push(async {
                    // With several threads, each handler gets a task, so that a busy one does not hold up the others.
                    if has_threads() { in_task(None, None, handling).await.unwrap_or_default() } else { handling.await }
                });
            }
        }
    }
}
